//! An archive whose checkpoints and books have outlived its blocks.

use std::fs;

use crate::support::{Dev, Place, code};

const ARCHIVE: &str = "archive kept --dir ledger/member-0";
const OFFLINE: &str = "--genesis ledger/genesis.json --archive kept";

#[test]
fn an_archive_that_has_lost_its_blocks_fails_verification_but_can_be_restored() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 1, &[]);
    for line in [
        "space create paid/ --writers everybody --as member-0",
        "submit put paid/1 yes",
        "space close paid/ --archive kept",
        "checkpoint now",
    ] {
        place.done(&format!("{line} --dir ledger/member-0"));
    }
    let done = place.until("an archived checkpoint", || {
        let done = place.json(ARCHIVE);
        done["checkpoints"][0].is_u64().then_some(done)
    });

    let verify = || code(&place.run(&format!("verify {OFFLINE}")));
    let chain = done["chain"].as_str().unwrap();
    fs::remove_dir_all(place.path("kept").join(chain)).unwrap();
    fs::remove_dir_all(place.path(&format!("kept/{chain}.v2/tails"))).ok();
    assert_eq!(verify(), 4);
    place.done(&format!("restore {OFFLINE} --dir successor"));

    place.done(ARCHIVE);
    assert_eq!(verify(), 0);
}
