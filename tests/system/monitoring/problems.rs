//! A problem appears wherever problems are shown.

use std::fs;

use serde_json::Value;

use super::{ALICE, ask, until_check, until_health};
use crate::browser::has_browser;
use crate::node::run;
use crate::support::{Place, curl};

const FULL: &str = "the disk of this member's data is nearly full";

fn get_json(url: &str) -> Value {
    serde_json::from_str(&curl(url)).expect("JSON")
}

/// Returns the problem of the given kind in a response that has `findings`.
fn finding<'a>(response: &'a Value, kind: &str) -> Option<&'a Value> {
    let findings = response["findings"].as_array()?;
    findings.iter().find(|finding| finding["kind"] == kind)
}

#[test]
fn a_nearly_full_disk_appears_wherever_problems_are_shown() {
    let place = Place::new();
    place.found("--names alice");
    let path = place.path(ALICE).join("member.toml");
    let settings = fs::read_to_string(&path).expect("the settings");
    let settings = format!("disk_free_min_mib = {}\n{settings}", u32::MAX);
    fs::write(path, settings).expect("writable");

    let member = place.start(ALICE);
    let url = place.url(ALICE);
    until_health(&place, "the member is ready", |it| it["ready"] == true);

    for route in ["v1/health", "readyz?verbose"] {
        let response = get_json(&format!("{url}/{route}"));
        let disk = finding(&response, "disk").expect(route);
        assert_eq!(disk["level"], "warning", "{route}");
        assert!(disk["failed_check"].is_null(), "{disk}");
    }
    let status = get_json(&format!("{url}/v1/status"));
    assert!(status["warnings"].to_string().contains(FULL), "{status}");

    let metrics = curl(&format!("{url}/metrics"));
    for line in [
        "consortium_problems{kind=\"disk\",level=\"warning\"} 1",
        "consortium_problems{kind=\"halted\",level=\"critical\"} 0",
        "consortium_warnings{kind=\"disk\"} 1",
    ] {
        assert!(metrics.lines().any(|it| it == line), "{line}: {metrics}");
    }

    until_check(&place, 1, FULL);
    place.until("the problem with its next step", || {
        let (_, text) = ask(&place, "status");
        (text.contains(FULL) && text.contains("are free. Free some space")).then_some(())
    });

    if has_browser("the page of a member whose disk is nearly full") {
        let env = ["env", &format!("MEMBER_URL={url}")];
        run(&env, "tests/browser/full-disk.mjs");
    }

    // A full disk is a likely reason for a member to have stopped.
    member.kill();
    until_check(&place, 2, FULL);
}
