//! A ledger that lost more members than it bears, and its successor, of the built program.
//!
//! Source: `docs/operate/recover.md`. In: folders that go for good.
//! Out: what the members say, a ledger that goes on with everything that was put.
//! Holds: every value that was acknowledged is read from the successor.
//! The state file is tested in `datadir::predecessor_state`, and returning members in `views.rs`.

mod answers;
mod business;

use std::fs;

use crate::rotating::Ledger;
use crate::support::{Running, code, err};
use serde_json::Value;

/// What members say of their view, once they all say it.
fn condition(ledger: &Ledger, wanted: &str) -> Value {
    ledger.place.until(wanted, || {
        let status = ledger.done("status");
        let members = status["members"].as_array().expect("a list").clone();
        let says = |member: &Value| member["views"]["condition"] == wanted;
        members.iter().all(says).then_some(status)
    })
}

#[test]
#[ignore = "long: waits until two ledgers have stalled"]
fn a_view_whose_keys_are_gone_is_dead_and_one_that_is_out_of_reach_has_stalled() {
    let mut ledger = Ledger::start(0);
    ledger.write(3);
    for name in ["ledger/member-2", "ledger/member-3"] {
        ledger.stop(name).kill();
    }
    let status = condition(&ledger, "stalled");
    let reason = status["reason"].as_str().expect("a reason");
    assert!(
        reason.starts_with("no quorum: 2 of 4 seats reachable, 3 needed"),
        "{reason}"
    );
    // They lost their disks, and fresh keys get no seat any more.
    for name in ["ledger/member-2", "ledger/member-3"] {
        fs::remove_dir_all(ledger.place.path(&format!("{name}/data"))).expect("wiped");
        let words = [
            "rejoin",
            "--dir",
            name,
            "--api",
            &ledger.apis(),
            "--timeout",
            "1",
        ];
        assert_ne!(code(&ledger.place.run(&words)), 0, "nobody orders it");
        let started = ledger.place.start(name);
        ledger.running.push((name.into(), started));
    }
    let status = condition(&ledger, "dead");
    let reason = status["reason"].as_str().expect("a reason");
    assert!(
        reason.contains("2 of 4 seats have lost their keys"),
        "{reason}"
    );
    assert!(reason.contains("consortium restore"), "{reason}");
    let lost = status["committee"].as_array().expect("seats").iter();
    assert_eq!(lost.filter(|seat| seat["lost"] == true).count(), 2);
    let vacant = status["members"].as_array().expect("a list").iter();
    let notes = vacant.filter_map(|member| member["note"].as_str());
    assert_eq!(
        notes
            .filter(|note| note.starts_with("seated without a key"))
            .count(),
        2
    );
}

/// The folders of four founders of a successor, and their public files.
fn founders(ledger: &Ledger) -> Vec<String> {
    let made = (0..4).map(|number| {
        let dir = format!("new-{number}");
        let file = ledger.place.done(&format!("key generate --dir {dir}"));
        ledger.place.write(&format!("{dir}.json"), file);
        ledger.place.open_api(&dir);
        format!("{dir}.json")
    });
    made.collect()
}

/// What must not make a successor.
fn misuse(ledger: &Ledger, files: &[&str]) {
    let from = ["restore", "--dir", "ledger/member-0", "--out", "next.json"];
    ledger
        .place
        .fails(&from, 2, "missing_argument: key generate");
    let with = [&from[..], &["--founder"], files].concat();
    let running = ledger.place.start("ledger/member-0");
    ledger.place.fails(&with, 1, "member_running");
    running.kill();
    let old = ledger.place.done("key show --dir ledger/member-0");
    ledger.place.write("old.json", old);
    let again = [&from[..], &["--founder", "old.json"]].concat();
    ledger.place.fails(&again, 1, "key_used");
    let flip = |bytes: &mut Vec<u8>| {
        let middle = bytes.iter().position(|byte| *byte != 0).expect("records") + 600;
        bytes[middle] ^= 1;
    };
    let path = ledger.place.path("ledger/member-0/data/log/00000001.log");
    crate::support::with_changed(&path, flip, || ledger.place.fails(&with, 4, "data_damaged"));
    assert!(!ledger.place.path("next.json").exists() && !ledger.place.path("next.state").exists());
}

/// The successor verifies, alone and with what it goes on from.
fn verified(ledger: &Ledger, door: &str, old: &Value) {
    let genesis = ["verify", "--genesis", "next.json"];
    let link = ["--predecessor", "ledger/genesis.json"];
    let replayed = ["--predecessor-dir", "ledger/member-0"];
    let verify = |more: &[&[&str]]| ledger.place.json(&[&genesis[..], &more.concat()].concat());
    let report = verify(&[&["--dir", "new-3"], &link, &replayed]);
    assert_eq!(
        (&report["ok"], &report["successor_of"]["followed"]),
        (&true.into(), &"replayed".into())
    );
    assert_eq!(report["successor_of"]["chain"], old["chain"]);
    assert_eq!(report["successor_of"]["height"], old["height"]);
    let report = verify(&[&["--views", "--api", door], &link]);
    assert_eq!(report["successor_of"]["followed"], "document");
    let report = verify(&[&["--dir", "new-0"]]);
    assert_eq!(report["successor_of"]["followed"], "named");
    // Another ledger is not what it goes on from, and neither is another folder.
    ledger.place.done("init --members 1 --dir other");
    let other = [&genesis[..], &["--predecessor", "other/genesis.json"]].concat();
    ledger
        .place
        .fails(&other, 4, "verification_failed: the successor names");
    let healthy = [&other[..], &["--dir", "new-3"]].concat();
    ledger.place.fails(
        &healthy,
        4,
        "verification_failed: next: check the --predecessor options",
    );
    let state = ledger.place.path("new-3/genesis.state");
    crate::support::with_changed(
        &state,
        |bytes| {
            // The byte is in the name of the first transaction, which follows the ids.
            let head = b"consortium state 1";
            let start = bytes.windows(head.len()).position(|it| it == head);
            bytes[start.expect("a state file") + 60] ^= 1;
        },
        || {
            ledger.place.fails(
                "verify --genesis next.json --dir new-3",
                1,
                "predecessor_state: the genesis file requires",
            );
        },
    );
}

/// Each founder gets the document and the state; without the state it does not start.
fn hand_out(ledger: &Ledger) {
    for number in 0..4 {
        let document = ledger.place.path(&format!("new-{number}/genesis.json"));
        fs::copy(ledger.place.path("next.json"), &document).expect("copied");
        if number == 0 {
            ledger.place.fails(
                "start --dir new-0",
                1,
                "predecessor_state: genesis.state is missing",
            );
        }
        let state = document.with_extension("state");
        fs::copy(ledger.place.path("next.state"), state).expect("copied");
    }
}

fn start(ledger: &Ledger) -> Vec<(String, Running)> {
    let names = (0..4).map(|number| format!("new-{number}"));
    names
        .map(|name| (name.clone(), ledger.place.start(&name)))
        .collect()
}

/// A ledger of four that has rotated and lost two of its folders.
fn lost(put: &[&str]) -> Ledger {
    let mut ledger = Ledger::start(16);
    ledger.write(24);
    ledger.done(put);
    ledger.settle();
    let view = ledger.done("member list")["view"].as_u64();
    assert!(view >= Some(1), "it has rotated before it dies");
    for (_, member) in std::mem::take(&mut ledger.running) {
        member.kill();
    }
    for lost in ["ledger/member-2", "ledger/member-3"] {
        fs::remove_dir_all(ledger.place.path(lost)).expect("lost for good");
    }
    ledger
}

#[test]
fn a_successor_goes_on_with_the_state_of_a_ledger_that_lost_two_of_four() {
    let put = [
        "submit", "--key", "payer", "--id", "order-17", "put", "order", "paid",
    ];
    let mut ledger = lost(&put);
    let files = founders(&ledger);
    let files: Vec<&str> = files.iter().map(String::as_str).collect();
    misuse(&ledger, &files);
    let from = [
        "restore",
        "--dir",
        "ledger/member-0",
        "--out",
        "next.json",
        "--founder",
    ];
    let words = [&from[..], &files].concat();
    let made = ledger.place.json(&words);
    ledger.place.fails(&words, 1, "file_exists");
    let old = made["successor_of"].clone();
    assert_eq!(made["members"].as_array().map(Vec::len), Some(4));

    hand_out(&ledger);
    ledger.running = start(&ledger);
    ledger.settle();
    assert_eq!(ledger.place.done("get order --dir new-1"), "paid\n");
    // What was used before executes nothing here.
    let again = ledger
        .place
        .run(&[&put[..], &["--api", &ledger.apis()]].concat());
    assert_eq!(code(&again), 0, "{}", err(&again));
    let said = String::from_utf8_lossy(&again.stdout);
    assert!(said.contains("has already succeeded"), "{said}");
    ledger.write(20);
    ledger.settle();
    let certified = ledger.place.done("get k0 --certified --dir new-2");
    assert_eq!(
        certified, "value\n",
        "of the old ledger, proved by the new one"
    );

    // All of it is there after a start from the tables, and after one without them.
    for (_, member) in std::mem::take(&mut ledger.running) {
        assert_eq!(member.end("TERM"), Some(0));
    }
    fs::remove_dir_all(ledger.place.path("new-1/data/tables")).expect("removed");
    ledger.running = start(&ledger);
    ledger.settle();
    ledger.write(2);
    ledger.settle();
    let door = ledger.api("new-0");
    let last = std::mem::take(&mut ledger.running);
    for (name, member) in last {
        if name != "new-0" {
            assert_eq!(member.end("TERM"), Some(0));
        } else {
            ledger.running.push((name, member));
        }
    }
    verified(&ledger, &door, &old);
    read_from_the_archive(&ledger);
}

/// The successor's archive has the inherited history, and its proofs say that it is inherited.
fn read_from_the_archive(ledger: &Ledger) {
    let run = |line: &str| {
        let output = ledger.place.run(line);
        assert_eq!(code(&output), 0, "{line}: {}", err(&output));
        String::from_utf8_lossy(&output.stdout).into_owned() + &err(&output)
    };
    run("archive backup --dir new-0");
    let offline = "--genesis next.json --archive backup";
    run(&format!("history order --proof order.proof {offline}"));
    let said = run("verify --genesis next.json --proof order.proof");
    assert!(said.contains(r#"wrote the value "paid""#), "{said}");
    assert!(said.contains("continues an earlier one"), "{said}");
    let said = run(&format!("tail --from 0 {offline}"));
    assert!(said.contains("whose transactions are not shown"), "{said}");
}
