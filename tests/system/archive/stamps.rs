//! Time stamps from `openssl ts` on the loopback address. See `docs/operate/time-stamps.md`.

use std::fs;
use std::process::Stdio;
use std::sync::Arc;

use consortium_timestamps::testing::{Authority, Profile};
use serde_json::Value;

use crate::support::{Dev, Place, Running, code, err, with_changed};

const ARCHIVE: &str = "archive kept --dir ledger/member-0";
const VERIFY: &str = "verify --genesis ledger/genesis.json --archive kept";

/// Runs a command line, and returns its exit code, its JSON output and its messages.
fn run(place: &Place, line: &str) -> (i32, Value, String) {
    let words = Vec::from_iter(line.split_whitespace().chain(["-o", "json"]));
    let output = place.run(&words);
    let document = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (code(&output), document, err(&output))
}

/// Returns the options with which `archive` uses `authority`, whose root becomes `root.pem`.
fn options(place: &Place, authority: &Arc<Authority>) -> String {
    fs::copy(authority.path("root.pem"), place.path("root.pem")).expect("copied");
    let url = authority.serve();
    format!("--timestamp-url {url} --timestamp-ca root.pem")
}

fn is_warned(place: &Place) -> bool {
    let (_, status, _) = run(place, "status --check --dir ledger/member-0");
    let problems = status["problems"].to_string();
    problems.contains("is overdue with a time stamp")
}

#[test]
fn a_proof_is_dated_only_by_a_timely_stamp_of_a_named_authority() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 1, &[]);
    let authority = Authority::new(Profile::default());
    let stamping = format!("{ARCHIVE} {}", options(&place, &authority));
    let stranger = Authority::new(Profile::default());
    fs::copy(stranger.path("root.pem"), place.path("stranger.pem")).unwrap();

    let submit = "--dir ledger submit --proof paid.proof put order/17 paid";
    assert_eq!(run(&place, submit).0, 0);
    let check = |more: &str, want_code: i32, want_status: &str| {
        let (exit, report, messages) = run(&place, &format!("{VERIFY} --proof paid.proof {more}"));
        let stamp = report["time_stamp"].clone();
        assert_eq!(exit, want_code, "{more}: {messages}");
        assert_eq!(stamp["status"], want_status, "{more}: {report}");
        let has_time = ["stamped", "late"].contains(&want_status);
        assert_eq!(stamp["existed_by"].is_string(), has_time, "{report}");
        stamp
    };

    // An authority that is down does not stop the archive, but the member warns.
    authority.set_down(true);
    let (exit, done, messages) = run(&place, &stamping);
    assert!(exit == 0 && done["height"].as_u64() > Some(0), "{messages}");
    assert!(
        messages.contains("cannot obtain a time stamp"),
        "{messages}"
    );
    place.until("a warning", || is_warned(&place).then_some(()));
    check("", 0, "none");
    check("--timestamp-ca root.pem", 0, "pending");

    authority.set_down(false);
    let (_, done, messages) = run(&place, &stamping);
    assert!(done["time_stamp"]["object"].is_string(), "{messages}");
    place.until("no warning", || (!is_warned(&place)).then_some(()));
    let claimed = check("", 0, "unchecked");
    let summary = claimed["summary"].as_str().unwrap();
    assert!(summary.contains("existed by") && summary.contains("not proved"));
    check("--timestamp-ca stranger.pem", 0, "pending");
    check("--timestamp-ca root.pem --timestamp-within 0s", 4, "late");
    let stamp = check("--timestamp-ca root.pem", 0, "stamped");

    // This is the command in the manual.
    let statement = place.path("kept").join(stamp["object"].as_str().unwrap());
    authority.openssl(&format!(
        "ts -verify -data {} -in {} -CAfile root.pem",
        statement.display(),
        statement.with_extension("tsr").display()
    ));

    let (exit, report, messages) = run(&place, &format!("{VERIFY} --timestamp-ca root.pem"));
    assert_eq!(exit, 0, "{messages}");
    assert_eq!(report["time_stamps"]["trusted"], 1, "{report}");
    with_changed(
        &statement,
        |bytes: &mut Vec<u8>| bytes.push(b'\n'),
        || {
            let (exit, report, _) = run(&place, VERIFY);
            assert_eq!((exit, &report["faults"][0]["file"]), (4, &stamp["object"]));
        },
    );
}

#[test]
fn a_continuous_archive_stamps_by_itself() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 1, &[]);
    let authority = Authority::new(Profile::default());
    let options = options(&place, &authority);
    let only_address = options.strip_suffix(" --timestamp-ca root.pem").unwrap();
    let line = format!("{ARCHIVE} --follow {only_address}");
    assert_eq!(run(&place, "--dir ledger submit put greeting hello").0, 0);

    let mut command = place.program(&line);
    let _follower = Running(command.stdout(Stdio::null()).spawn().unwrap());
    place.until("a stamp", || {
        let (_, report, _) = run(&place, &format!("{VERIFY} --timestamp-ca root.pem"));
        (report["time_stamps"]["trusted"] == 1).then_some(())
    });
}

#[test]
fn a_member_warns_before_its_stamps_lapse_until_stamping_is_turned_off() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 1, &[]);
    let authority = Authority::new(Profile {
        issuer_days: 3,
        ..Profile::default()
    });
    assert_eq!(run(&place, "--dir ledger submit put order/17 paid").0, 0);

    for (options, warning) in [
        (options(&place, &authority).as_str(), Some("lapse")),
        ("", Some("--timestamp-url")),
        ("--timestamp-url off", None),
    ] {
        let (exit, _, messages) = run(&place, &format!("{ARCHIVE} {options}"));
        assert_eq!(exit, 0, "{messages}");
        assert!(messages.contains(warning.unwrap_or_default()), "{messages}");
        place.until(options, || {
            (is_warned(&place) == warning.is_some()).then_some(())
        });
    }
}
