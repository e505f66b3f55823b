//! A member repairs its snapshots, and reports background work that fails.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use crate::support::{Place, code};

const DIR: &str = "ledger/member-0";
const MARK: &str = "a value that never changes";

fn run(place: &Place, line: &str) -> (i32, String) {
    let words: Vec<&str> = line.split(' ').chain(["--dir", DIR]).collect();
    let output = place.run(&words);
    (
        code(&output),
        String::from_utf8_lossy(&output.stdout).into(),
    )
}

/// Adds blocks, and so snapshots, until `is_done` returns true.
fn write_until(place: &Place, what: &str, is_done: impl Fn() -> bool) {
    place.until(what, || {
        for _ in 0..4 {
            assert_eq!(run(place, "submit put today 1").0, 0);
        }
        is_done().then_some(())
    });
}

fn files(place: &Place, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(place.path(DIR).join("data/snapshots")).expect("a directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths
        .filter(|it| it.extension().is_some_and(|it| it == extension))
        .collect()
}

#[test]
fn a_damaged_segment_is_replaced_and_a_failing_snapshot_is_reported() {
    let place = Place::new();
    let init = "dev --no-start --members 1 --dir ledger --checkpoint-blocks 8 --segment-bytes 4096";
    place.done(init);
    let _member = place.start(DIR);
    // The values on both sides keep the marked one out of the segments that change.
    for (key, text) in [("a", "before "), ("b", MARK), ("c", "after ")] {
        place.done(&["submit", "--dir", DIR, "put", key, &text.repeat(4000)]);
    }
    let verifies = || run(&place, "checkpoint verify --genesis ledger/genesis.json").0 == 0;
    write_until(&place, "a checkpoint", || {
        !files(&place, "checkpoint").is_empty() && verifies()
    });

    for pack in files(&place, "pack") {
        let bytes = fs::read(&pack).expect("a pack");
        let file = fs::File::options().write(true).open(pack).expect("a pack");
        for at in (0..bytes.len()).filter(|at| bytes[*at..].starts_with(MARK.as_bytes())) {
            file.write_all_at(b"A", at as u64).expect("written");
        }
    }
    write_until(&place, "the damage to be found and repaired", || {
        let log = fs::read_to_string(place.log_file(DIR)).expect("a log");
        log.contains("a snapshot is damaged") && verifies()
    });

    // A directory in place of its temporary file makes a snapshot fail, even for root.
    let drafts = (0..2000).map(|height| format!("{DIR}/data/snapshots/{height:020}.snapshot.tmp"));
    let drafts = drafts.map(|name| place.path(&name));
    let drafts: Vec<_> = drafts.filter(|it| fs::create_dir(it).is_ok()).collect();
    let is_reported = || {
        let (exit, text) = run(&place, "status --check");
        exit != 0 && text.contains("cannot take a snapshot")
    };
    write_until(&place, "the failure to be reported", is_reported);
    for draft in drafts {
        fs::remove_dir(draft).expect("removed");
    }
    write_until(&place, "the next snapshot to succeed", || !is_reported());
}
