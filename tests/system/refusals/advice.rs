//! Provokes errors, runs the commands in their advice through a shell, and checks that this helps.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::{Dev, Place, Running, code, err, signal};

/// The space checks that every path in the advice is quoted.
const LEDGER: &str = "my ledger";

fn dev(place: &Place, names: &str) -> Dev {
    Dev::run(place.program(&["dev", "--dir", LEDGER, "--names", names]))
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').chain(["--dir", LEDGER]).collect()
}

/// Runs a command that must fail, and returns the commands in its advice.
fn advice(place: &Place, words: &[&str]) -> Vec<String> {
    let output = place.run(words);
    let said = err(&output);
    assert_ne!(code(&output), 0, "{words:?}: {said}");
    let (_, next) = said.rsplit_once("\n  next: ").expect(&said);
    let (next, _json) = next.split_once("\n{").expect(&said);
    let commands = next.split('`').skip(1).step_by(2);
    let commands: Vec<String> = commands.map(str::to_owned).collect();
    assert!(!commands.is_empty(), "{words:?}: {said}");
    commands
}

fn shell(place: &Place, command: &str) -> Command {
    let program = Path::new(env!("CARGO_BIN_EXE_consortium"));
    let programs = program.parent().expect("a directory").display();
    let mut shell = place.other(Path::new("/bin/sh"), &["-c", &format!("exec {command}")]);
    shell.env("PATH", format!("{programs}:/usr/bin:/bin"));
    shell
}

fn follow(place: &Place, command: &str) {
    let output = shell(place, command).output().expect("a shell");
    assert_eq!(code(&output), 0, "{command}: {}", err(&output));
}

#[test]
fn the_commands_in_advice_run_as_printed() {
    let place = Place::new();
    let _dev = dev(&place, "alice");
    place.done(&words("space create a/ --writers alice"));

    let unknown = "0".repeat(64);
    for line in [
        "space create a/b/ --writers alice",
        "space create b/ --writers alcie",
        "space create b/ --writers alice --key stranger",
        "space remove b/",
        "space remove b/ --vote",
        "forget a/1",
        "history nothing",
        "client revoke nobody",
        "row alice.invoice 1",
        &format!("ballot approve {unknown}"),
        &format!("member remove {unknown}"),
        &format!("member remove {unknown} --gone"),
        "dev",
    ] {
        for command in advice(&place, &words(line)) {
            follow(&place, &command);
        }
    }

    let write = words("submit put a/1 v");
    for command in advice(&place, &write) {
        follow(&place, &command);
    }
    place.done(&write);
}

#[test]
fn the_advice_for_a_stopped_ledger_starts_it() {
    let place = Place::new();
    assert_eq!(dev(&place, "alice").0.end("TERM"), Some(0));
    let member = format!("{LEDGER}/alice");
    for dir in [LEDGER, &member] {
        let status = ["status", "--dir", dir];
        let start = shell(&place, &advice(&place, &status)[0])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let running = Running(start.expect("a shell"));
        place.until("it responds", || {
            place.run(&status).status.success().then_some(())
        });
        assert_eq!(running.end("TERM"), Some(0));
    }
}

#[test]
fn the_advice_for_a_lost_key_or_lost_data_brings_the_member_back() {
    let place = Place::new();
    let _dev = dev(&place, "alice,bob,carol,dave");
    let dir = format!("{LEDGER}/dave");
    let file = |name: &str| place.path(&format!("{dir}/{name}"));
    let dave = || place.json(&words("status"))["members"][3].clone();
    let harms: [&dyn Fn(); 3] = [
        &|| fs::remove_file(file("consensus.key")).expect("removed"),
        &|| fs::remove_dir_all(file("data")).expect("removed"),
        &|| fs::write(file("data/STORE"), "damaged").expect("written"),
    ];
    place.done(&words("submit put k v"));
    let cluster = || fs::read(place.path(&format!("{LEDGER}/cluster.json"))).expect("a file");
    let pid = || {
        let cluster: serde_json::Value = serde_json::from_slice(&cluster()).expect("JSON");
        cluster["members"][3]["pid"].as_u64()
    };
    signal("TERM", pid().expect("it runs").try_into().expect("a pid"));
    place.until("dave has stopped", || pid().is_none().then_some(()));
    for harm in harms {
        harm();
        let commands = advice(&place, &["start", "--dir", &dir]);
        let [rejoin] = &commands[..] else {
            panic!("one command: {commands:?}");
        };
        let log = fs::File::create(place.log_file(&dir)).expect("a file");
        let started = shell(&place, rejoin)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        let member = Running(started.expect("a shell"));
        place.until("dave votes again", || {
            let views = &dave()["views"];
            (views["seated"] == true && views["has_key"] == true).then_some(())
        });
        assert_eq!(member.end("TERM"), Some(0));
    }
}
