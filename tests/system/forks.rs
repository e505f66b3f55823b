//! Forges a second history with old copies of three members' directories, and checks whom `verify`
//! names for it.

use std::fs;
use std::process::Command;

use consortium::blocks::evidence::Evidence;
use consortium::committee::Certificate;
use serde_json::{Value, json};

use crate::support::{Dev, Place, Running, code, err};

const VERIFY: &str = "verify --genesis ledger/genesis.json";

/// Runs `verify` with `options`, checks its exit code, and returns its report.
#[track_caller]
fn verify(place: &Place, options: &str, want: i32) -> Value {
    let output = place.run(&format!("{VERIFY} -o json {options}"));
    assert_eq!(code(&output), want, "{options}: {}", err(&output));
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

fn certificate(place: &Place, proof: &str) -> Certificate {
    let text = place.read(proof);
    let proof: Value = serde_json::from_str(&text).expect("JSON");
    serde_json::from_str(&proof["certificate"].to_string()).expect("a certificate")
}

/// Starts three members in `dir`, which must then all sign, and saves the proof `VALUE.proof`.
fn write(place: &Place, dir: &str, members: [u8; 3], value: &str) -> [Running; 3] {
    let dirs = members.map(|number| format!("{dir}/member-{number}"));
    let running = dirs.each_ref().map(|dir| place.start(dir));
    let apis = dirs.map(|dir| place.url(&dir));

    let line = format!(
        "submit --api {} --genesis ledger/genesis.json --proof {value}.proof put invoice {value}",
        apis.join(",")
    );
    // A client remembers the heights that it has seen, so each side gets its own home.
    let mut submit = place.program(&line);
    let output = submit.env("CONSORTIUM_HOME", place.path(value)).output();
    let output = output.expect("the program runs");
    assert_eq!(code(&output), 0, "{}", err(&output));
    running
}

/// Writes `paid.proof` and `cancelled.proof` for the same height. Only the first has the signature
/// of `member-0`. The archive `early` ends below that height, and `backup` has the first block.
fn fork(place: &Place) {
    let done = |line: &str| place.done(line);
    let dev = Dev::with_members(place, 4, &[]);
    done("submit --dir ledger --proof due.proof put invoice due");
    place.agree("--dir ledger", 4);
    done("archive early --dir ledger/member-0");
    dev.0.end("TERM");

    let paths = ["ledger", "copies"].map(|name| place.path(name));
    let copied = Command::new("cp").arg("-a").args(paths).status();
    assert!(copied.expect("cp runs").success());

    let real = write(place, "ledger", [0, 1, 2], "paid");
    place.until("an archive with the real block", || {
        done("archive backup --dir ledger/member-0");
        let line = format!("{VERIFY} --proof paid.proof --archive backup");
        place.run(&line).status.success().then_some(())
    });
    drop(real);

    write(place, "copies", [1, 2, 3], "cancelled");
}

#[test]
fn old_copies_of_a_quorum_forge_a_proof_that_names_only_those_that_signed_both() {
    let place = Place::new();
    fork(&place);
    verify(&place, "--proof cancelled.proof", 0);

    for other in ["--proof paid.proof", "--archive backup"] {
        let options = format!("--proof cancelled.proof {other}");
        let report = verify(&place, &options, 4);
        assert_eq!(report["ok"], false);
        assert_eq!(report["statement"], Value::Null, "neither side is proved");
        let fork = &report["comparison"];
        assert_eq!(fork["result"], "fork", "{report}");

        let file = fork["evidence_file"].as_str().expect("a file");
        let judged = verify(&place, &format!("--evidence {file}"), 0);
        for accused in [&fork["signers"], &judged["evidence"]] {
            let accused = accused.as_array().expect("a list").iter();
            let named = Vec::from_iter(accused.map(|one| json!([one["name"], one["proved"]])));
            let want = [json!(["member-1", true]), json!(["member-2", true])];
            assert_eq!(named, want, "{report}");
        }

        // A repeated command finds its own file, and never replaces another one.
        assert_eq!(verify(&place, &options, 4)["comparison"], *fork);
        place.write(file, "mine");
        let blocked = verify(&place, &options, 4);
        assert_eq!(blocked["comparison"]["evidence_file"], Value::Null);
        assert_eq!(fs::read(place.path(file)).expect("it is there"), b"mine");
        fs::remove_file(place.path(file)).expect("removed");
    }

    for (options, exit, result) in [
        ("--proof paid.proof --proof paid.proof", 0, "same_history"),
        ("--proof due.proof --archive backup", 0, "same_history"),
        ("--proof cancelled.proof --archive early", 1, "unknown"),
    ] {
        let report = verify(&place, options, exit);
        assert_eq!(report["comparison"]["result"], result, "{report}");
        assert_eq!(report["ok"], exit == 0);
    }
    let too_many = "--proof paid.proof --proof due.proof --archive backup";
    verify(&place, too_many, 2);

    // The correct member's vote also differs from the forged certificate.
    let real = certificate(&place, "paid.proof");
    let forged = certificate(&place, "cancelled.proof");
    let mut seats = real.signers.iter();
    let seat = seats.find(|seat| !forged.signers.contains(*seat));
    let vote = seat.and_then(|seat| real.vote_of(seat)).expect("its vote");
    let evidence = hex::encode(Evidence::Header(vote, forged).to_bytes());
    place.write("accusation", evidence);

    let accused = &verify(&place, "--evidence accusation", 0)["evidence"][0];
    assert_eq!(accused["name"], "member-0");
    assert_eq!(accused["proved"], false);
    let text = place.done(&format!("{VERIFY} --evidence accusation"));
    let reservation = "not proved: member-0 is at fault only if the chain has not forked";
    assert!(text.contains(reservation), "{text}");
}
