//! What a person reads of the built program while one member is frozen or lies.
//!
//! Source: `docs/reference/command-line.md`, 'What holds for every verb'.
//! In: words, signals. Out: outputs. Holds: what is read with a member less is
//! what is read with all.
//! Elsewhere: who is asked when, on a paused clock (`client::hedge`, `client::tail`).

use std::process::Output;

use crate::support::{Dev, Frozen, Place, assert_error, code, err, out};
use serde_json::Value;

mod trust;

#[test]
fn a_frozen_member_changes_nothing_for_a_reader() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &[]);
    for number in 0..3 {
        let key = format!("key-{number}");
        place.done(&format!("submit --dir ledger put {key} value"));
    }
    place.agree("--dir ledger", 4);
    let verbs = [
        "get key-0",
        "get key-0 --certified",
        "get absent",
        "block 1",
        "block 1000000",
        "tail",
        "tail --from 0",
        "member list",
        "checkpoint list",
        "faults",
        "status",
        "verify --views --genesis ledger/genesis.json",
    ];
    let read = |line: &str| place.run(&format!("--dir ledger {line}"));
    let well = verbs.map(read);
    let _frozen = Frozen::new(Dev::members(&place)[0]);
    for (words, whole) in verbs.iter().zip(&well) {
        let output = read(words);
        assert_eq!(code(&output), code(whole), "{words:?}: {}", err(&output));
        // Of a block each member names the signers whose votes it heard first.
        if words.starts_with("get") || words.starts_with("tail") {
            assert_eq!(out(&output), out(whole), "{words:?}");
        }
    }
}
