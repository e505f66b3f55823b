//! What a person reads of the built program while one member is frozen, ends, or has no block yet.
//!
//! Source: `docs/reference/command-line.md`, 'What holds for every verb'.
//! In: words, signals. Out: outputs. Holds: what is read with a member less is
//! what is read with all.
//! Elsewhere: who is asked when, on a paused clock (`client::hedge`, `client::tail`).

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Output, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;

use crate::support::{Dev, Frozen, Place, Running, assert_error, code, err, signal};
use serde_json::Value;

mod liar;
mod trust;

/// Lines that wait to be read; then the program waits.
const LINES_MAX: usize = 64;

fn out(output: &Output) -> &str {
    str::from_utf8(&output.stdout).expect("text")
}

#[test]
fn a_frozen_member_changes_nothing_for_a_reader() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &[]);
    for number in 0..3 {
        let key = format!("key-{number}");
        place.done(&["submit", "--dir", "ledger", "put", &key, "value"]);
    }
    place.agree(&["--dir", "ledger"], 4);
    let verbs: [&[&str]; 12] = [
        &["get", "key-0"],
        &["get", "key-0", "--certified"],
        &["get", "absent"],
        &["block", "1"],
        &["block", "1000000"],
        &["tail"],
        &["tail", "--from", "0"],
        &["member", "list"],
        &["checkpoint", "list"],
        &["faults"],
        &["status"],
        &["verify", "--views", "--genesis", "ledger/genesis.json"],
    ];
    let read = |words: &[&str]| place.run(&[&["--dir", "ledger"], words].concat());
    let well = verbs.map(read);
    let _frozen = Frozen::new(Dev::members(&place)[0]);
    for (words, whole) in verbs.iter().zip(&well) {
        let output = read(words);
        assert_eq!(code(&output), code(whole), "{words:?}: {}", err(&output));
        // Of a block each member names the signers whose votes it heard first.
        if matches!(words[0], "get" | "tail") {
            assert_eq!(out(&output), out(whole), "{words:?}");
        }
    }
}

/// The lines of a program that runs on.
fn lines(place: &Place, words: &[&str]) -> (Running, Receiver<Value>) {
    let started = place.program(words).stdout(Stdio::piped()).spawn();
    let mut child = started.expect("it starts");
    let output = BufReader::new(child.stdout.take().expect("piped"));
    let (tell, told) = sync_channel(LINES_MAX);
    thread::spawn(move || {
        for line in output.lines().map_while(Result::ok) {
            let line = serde_json::from_str(&line).expect("one object a line");
            if tell.send(line).is_err() {
                return;
            }
        }
    });
    (Running(child), told)
}

#[test]
#[ignore = "long: repeats a unit test of `Tail` with real members"]
fn tail_follow_goes_on_without_the_member_that_it_reads() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &[]);
    let follow = [
        "tail", "--follow", "--from", "0", "-o", "json", "--dir", "ledger",
    ];
    let (mut tail, events) = lines(&place, &follow);
    let mut count = 0;
    let mut comes = || {
        let key = format!("key-{count}");
        place.done(&["submit", "--dir", "ledger", "put", &key, "value"]);
        let event = events.recv_timeout(Duration::from_secs(60));
        let event = event.unwrap_or_else(|_| panic!("event {count} does not come"));
        assert_eq!(event["sequence"], count, "no gap, no repeat");
        assert_eq!(event["operation"]["put"]["key"], key);
        count += 1;
    };
    comes();
    let ids = Dev::members(&place);
    let frozen = Frozen::new(ids[0]);
    comes();
    drop(frozen);
    let mut again = Vec::new();
    for (number, id) in ids.into_iter().enumerate() {
        signal("KILL", id);
        comes();
        again.push(place.start(&format!("ledger/member-{number}")));
        place.agree(&["--dir", "ledger"], 4);
    }
    comes();
    assert!(
        tail.0.try_wait().expect("a process").is_none(),
        "it goes on"
    );
}

/// Reads `key` certified from the member in `dir`, and checks the proof offline.
fn certified(place: &Place, key: &str, (dir, genesis): (&str, &str)) -> Output {
    let proof = format!("{dir}.{key}.proof").replace('/', "-");
    let output = place.run(&["get", key, "--certified", "--proof", &proof, "--dir", dir]);
    assert!(place.path(&proof).exists(), "{key}: {}", err(&output));
    place.done(&["verify", "--genesis", genesis, "--proof", &proof]);
    output
}

#[test]
fn certified_reads_need_no_write_before_them() {
    let place = Place::new();
    place.found(&["--members", "1"]);
    let (old, new) = ("ledger/member-0", "new-0");
    let member = place.start(old);
    let absent = certified(&place, "order", (old, "ledger/genesis.json"));
    assert_eq!(code(&absent), 1);
    assert_error(&err(&absent), "absent: 'order' is proved absent");
    place.done(&["submit", "--dir", old, "put", "order", "paid"]);
    assert_eq!(member.end("TERM"), Some(0));
    let member = place.start(old);
    let present = certified(&place, "order", (old, "ledger/genesis.json"));
    assert_eq!(present.stdout, b"paid\n", "after a restart");
    assert_eq!(member.end("TERM"), Some(0));

    let founder = place.done(&["key", "generate", "--dir", new]);
    fs::write(place.path("new-0.json"), founder).expect("written");
    let restore = ["restore", "--dir", old, "--out", "next.json"];
    place.done(&[&restore[..], &["--founder", "new-0.json"]].concat());
    for (from, to) in [
        ("next.json", "genesis.json"),
        ("next.state", "genesis.state"),
    ] {
        fs::copy(place.path(from), place.path(new).join(to)).expect("copied");
    }
    let _successor = place.start(new);
    let present = certified(&place, "order", (new, "next.json"));
    assert_eq!(
        present.stdout, b"paid\n",
        "of the old ledger, proved by the new one"
    );
}
