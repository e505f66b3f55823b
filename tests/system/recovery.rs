//! Members that lost what they promised: an older copy of a folder, and a second copy.
//!
//! Source: `docs/reference/command-line.md`. In: copied folders.
//! Out: states, sentences, histories. Holds: a member that does not know what it signed signs
//! nothing any more, and the others go on. Elsewhere: crashes that lose nothing (`chaos.rs`).

use std::fs;
use std::path::Path;

use crate::support::{Place, Running};
use serde_json::Value;

const NAMES: [&str; 4] = ["alpha", "beta", "gamma", "delta"];

/// Four founders on free ports, all running.
fn four(place: &Place) -> Vec<Running> {
    place.done(&[
        "dev",
        "--no-start",
        "--dir",
        ".",
        "--names",
        &NAMES.join(","),
    ]);
    NAMES.iter().map(|name| place.start(name)).collect()
}

fn put(place: &Place, dir: &str, key: &str) {
    place.done(&format!("submit --dir {dir} put {key} value"));
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    let mode = fs::metadata(from).expect("is there").permissions();
    for entry in fs::read_dir(from).expect("a folder") {
        let entry = entry.expect("an entry");
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type().expect("a kind").is_dir() {
            copy(&from, &to)
        } else {
            fs::copy(from, to).expect("copied");
        }
    }
    fs::set_permissions(to, mode).expect("ours");
}

fn member(place: &Place, dir: &str) -> Value {
    place.json(&format!("status --dir {dir}"))["members"][0].clone()
}

#[test]
fn an_older_copy_of_a_member_is_found_out_and_the_others_go_on() {
    let place = Place::new();
    let mut running = four(&place);
    put(&place, "alpha", "first");
    place.agree("--dir delta", 1);
    // The copy is whole: settings, keys and data of one moment.
    assert_eq!(running.pop().expect("delta").end("INT"), Some(0));
    copy(&place.path("delta"), &place.path("backup"));
    running.push(place.start("delta"));
    for key in ["second", "third", "fourth"] {
        put(&place, "delta", key);
    }
    assert_eq!(running.pop().expect("delta").end("INT"), Some(0));
    fs::remove_dir_all(place.path("delta")).expect("ours");
    copy(&place.path("backup"), &place.path("delta"));

    running.push(place.start("delta"));
    let note = place.until("the rollback is found", || {
        let delta = member(&place, "delta");
        let note = delta["note"].as_str().map(str::to_owned);
        note.filter(|_| delta["state"] == "wiped")
    });
    for said in [
        "rolled back",
        "of ours",
        "missing from our log",
        "rejoin with a fresh key",
    ] {
        assert!(note.contains(said), "'{said}' is not in: {note}");
    }
    // The others need nobody else, and it follows them.
    put(&place, "alpha", "fifth");
    place.until("it follows", || {
        let got = place.run("get fifth --dir delta");
        (got.stdout == b"value\n").then_some(())
    });
    // By now nobody holds anything that its log lacks: its own verdict counts.
    assert_eq!(running.pop().expect("delta").end("INT"), Some(0));
    running.push(place.start("delta"));
    place.until("the verdict stands", || {
        (member(&place, "delta")["state"] == "wiped").then_some(())
    });
    put(&place, "beta", "sixth");
    let faults = place.json("faults --dir alpha");
    assert_eq!(
        faults["members"][0]["faults"],
        Value::Array(Vec::new()),
        "it did no harm"
    );
}

#[test]
#[ignore = "long: the network's tests also run a copy of a member"]
fn a_copy_that_runs_beside_its_member_is_warned_of_and_keeps_nobody_from_voting() {
    let place = Place::new();
    let mut running = four(&place);
    put(&place, "alpha", "first");
    assert_eq!(running.pop().expect("delta").end("INT"), Some(0));
    copy(&place.path("delta"), &place.path("a copy"));
    let settings = place.path("a copy/member.toml");
    let text = fs::read_to_string(&settings).expect("is there");
    let listens = |line: &&str| !line.starts_with("listen_");
    let mut lines = vec![
        "listen_p2p = \"127.0.0.1:0\"",
        "listen_api = \"127.0.0.1:0\"",
    ];
    lines.extend(text.lines().filter(listens));
    fs::write(&settings, lines.join("\n")).expect("written");
    running.push(place.start("delta"));
    running.push(place.launch("a copy", &[]));
    let places = place.until("it says where it listens", || {
        let talk = fs::read_to_string(place.log_file("a copy")).expect("its log");
        let line = talk.lines().find(|line| line.contains("members at "));
        line.map(str::to_owned)
    });
    assert!(
        !places.contains(":0 ") && !places.ends_with(":0"),
        "{places}"
    );

    let told = place.until("the member hears of its twin", || {
        let delta = member(&place, "delta");
        let told = delta["warnings"][0].as_str().map(str::to_owned);
        told.inspect(|_| assert!(delta["note"].is_null(), "it takes part: {delta}"))
    });
    assert!(told.contains("another machine is running"), "{told}");
    assert!(
        told.contains("consortium rejoin --dir delta --api URL"),
        "{told}"
    );
    for verb in ["faults", "status"] {
        let table = place.done(&[verb, "--dir", "delta"]);
        assert!(
            table.contains("\ndelta: another machine is running"),
            "{table}"
        );
    }
}
