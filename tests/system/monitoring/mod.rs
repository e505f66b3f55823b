//! What an operator learns about the other members from one member, and the files in
//! `deploy/monitoring`. All commands here are given only Alice's directory, except for the other
//! members' votes and consents.

mod pending;
mod problems;
mod prometheus;

use std::fs;
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, SystemTime};

use consortium::blocks::time;
use serde_json::{Value, json};

use self::prometheus::{Prometheus, read_shipped, shipped};
use crate::browser::has_browser;
use crate::node::{has, run};
use crate::support::{Frozen, Place, code, curl, err};

const ALICE: &str = "ledger/alice";

fn found_ledger() -> Place {
    let place = Place::new();
    place.found("--names alice,bob,carol,dave");
    place
}

/// Runs a command line against Alice's member, and returns its exit code and its output.
fn ask(place: &Place, line: &str) -> (i32, String) {
    let words: Vec<&str> = line.split(' ').chain(["--dir", ALICE]).collect();
    let output = place.run(&words);
    (
        code(&output),
        String::from_utf8(output.stdout).expect("text"),
    )
}

/// Waits until Alice's report satisfies `is_expected`, and returns it.
fn until_health(place: &Place, what: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    place.until(what, || {
        let (_, text) = ask(place, "status --check -o json");
        let verdict: Value = serde_json::from_str(&text).expect("JSON");
        Some(verdict["health"].clone()).filter(&is_expected)
    })
}

/// Waits until `status --check` exits with `exit_code`, and its output contains `line`.
fn until_check(place: &Place, exit_code: i32, line: &str) {
    place.until(line, || {
        let (code, text) = ask(place, "status --check");
        (code == exit_code && text.contains(line)).then_some(())
    });
}

fn unix_seconds() -> u64 {
    let since_epoch = SystemTime::UNIX_EPOCH.elapsed();
    since_epoch.expect("a time after 1970").as_secs()
}

fn has_prometheus(program: &str) -> bool {
    has(&[program, "--version"], "the monitoring files", program)
}

#[test]
#[ignore = "long: the test of a frozen partner also has one that is down"]
fn one_member_tells_which_partner_is_down_and_since_when() {
    if !has_prometheus("prometheus") {
        return;
    }
    let (place, started) = (found_ledger(), unix_seconds());
    assert_eq!(ask(&place, "certificate create --host 127.0.0.1").0, 0);
    let (_, token) = ask(&place, "token add prometheus --may monitor --for 1year");
    place.write("prometheus.token", &token);
    fs::copy(place.path("ledger/alice/api.crt"), place.path("api.crt")).expect("a certificate");
    let settings = place.json(&format!("config print --dir {ALICE}"));
    let address = settings["listen_api"].as_str().expect("an address");
    let [_alice, _bob, _carol, dave] =
        ["alice", "bob", "carol", "dave"].map(|name| place.start(&format!("ledger/{name}")));
    let prometheus = Prometheus::start(&place, address);

    until_check(&place, 0, "OK: the ledger survives 1 more failure");
    assert_eq!(ask(&place, "submit put greeting hello").0, 0);
    let healthy = until_health(
        &place,
        "all members report that they are current",
        |health| {
            let is_current = |member: &Value| {
                let has_clock = member["clock_ahead_ms"].is_i64();
                member["lag"] == 0 && member["version"].is_string() && has_clock
            };
            let members = health["members"].as_array();
            members.is_some_and(|all| all.iter().all(is_current))
        },
    );
    assert!(healthy["counters"]["commit_latency"]["count"].as_u64() >= Some(1));
    let partner = &healthy["members"][3];
    assert_eq!(partner["version"], env!("CARGO_PKG_VERSION"));
    let id = partner["id"].as_str().expect("an id");
    place.done(&format!("member weight {id} 2 --dir ledger/bob"));

    dave.kill();
    let health = until_health(&place, "Dave is down, and a ballot waits", |health| {
        health["members"][3]["reachable"] == false && health["waiting"]["ballots"][0].is_string()
    });
    assert_eq!(health["committee"]["failures_survivable"], 0);
    assert_eq!(health["members"][3]["since_is_exact"], true);
    let since = health["members"][3]["unreachable_since"].as_str();
    let since = since.expect("a time");
    let since_seconds = time::read(since).expect("a valid time") / 1_000_000;
    assert!(
        (started..=unix_seconds()).contains(&since_seconds),
        "{since}"
    );

    // The command line.
    let line = format!("dave has been unreachable since {since};");
    until_check(&place, 1, &line);
    place.until("Dave's row", || {
        let (_, text) = ask(&place, "status");
        let row = text.lines().find(|line| line.starts_with("dave "))?;
        let cells: Vec<&str> = row.split_whitespace().collect();
        assert_eq!(cells[..3], ["dave", "unreachable", since], "{text}");
        assert!(cells[3].ends_with('*'), "a claim is marked: {text}");
        Some(())
    });

    // The alert.
    let utc = since.replace('T', " ").replace('Z', " +0000 UTC");
    let summary = json!(format!(
        "dave has been unreachable from {address} since {utc}."
    ));
    place.until("the alert fires", || {
        let rules = prometheus.rules();
        let mut alerts = rules
            .iter()
            .flat_map(|rule| rule["alerts"].as_array())
            .flatten();
        let alert = alerts.find(|alert| alert["annotations"]["summary"] == summary)?;
        assert_eq!(alert["labels"]["alertname"], "ConsortiumMemberUnreachable");
        (alert["state"] == "firing").then_some(())
    });
    let _jobs = add_jobs(&place);
    check_rules(&place, &prometheus);
    check_dashboard(&place, &prometheus, address);
    // A scrape that times out leaves no series until the next one.
    let ballots = "consortium_ballots_open == 1 and consortium_ballots_waiting == 1";
    place.until(ballots, || prometheus.query(ballots).pop());

    // The web page.
    if has_browser("the page of a member whose partner is down") {
        let env = [
            "env",
            &format!("MEMBER_URL=https://{address}"),
            &format!("CERTIFICATE_FILE={}", place.path("api.crt").display()),
            &format!("TOKEN_FILE={}", place.path("prometheus.token").display()),
            &format!("DOWN_SINCE={since}"),
        ];
        run(&env, "tests/browser/partner-down.mjs");
    }
}

/// Runs `archive`, and leaves the reports of other jobs. Their own tests check
/// that they report these gauges. The reports stay current until the result is dropped.
fn add_jobs(place: &Place) -> SyncSender<()> {
    place.done(&format!("archive archive --dir {ALICE}"));
    let jobs = [
        (
            "share",
            json!({"retained_wal_bytes": 0, "table_problems": 0}),
        ),
        ("deliver", json!({"blocked_seconds": 0})),
        ("apply", json!({"paused_members": 0})),
        (
            "archive",
            json!({"stamp_deadline_timestamp_seconds": u64::MAX}),
        ),
    ];
    let files = jobs.map(|(command, gauges)| {
        let job = json!({
            "command": command, "state": "running", "is_measured": true, "gauges": gauges,
        });
        let path = place.path(&format!("{ALICE}/databases/{command}-erp.json"));
        let file = fs::File::create(path).expect("writable");
        serde_json::to_writer(&file, &json!({"job": job})).expect("writable");
        file
    });
    let (running, stopped) = sync_channel(0);
    std::thread::spawn(move || {
        while stopped.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
            for file in &files {
                file.set_modified(SystemTime::now()).expect("writable");
            }
        }
    });
    running
}

/// Checks that every rule can be evaluated, and that the metrics that it names exist.
fn check_rules(place: &Place, prometheus: &Prometheus) {
    for rule in prometheus.rules() {
        assert_ne!(rule["health"], "err", "{rule}");
        let query = rule["query"].as_str().expect("an expression");
        let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for name in words.filter(|word| word.starts_with("consortium_")) {
            place.until(name, || prometheus.query(name).pop());
        }
    }
}

/// Checks that every query of the dashboard returns data.
fn check_dashboard(place: &Place, prometheus: &Prometheus, instance: &str) {
    let dashboard: Value = serde_json::from_str(&read_shipped("dashboard.json")).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("a list");
    assert!(!panels.is_empty());
    for panel in panels {
        for target in panel["targets"].as_array().expect("a list") {
            let query = target["expr"].as_str().expect("an expression");
            let query = query.replace("$instance", instance);
            let query = query.replace("$__rate_interval", "1m");
            place.until(&query, || prometheus.query(&query).pop());
        }
    }
}

#[test]
fn a_frozen_partner_and_one_that_was_down_before_our_start_are_both_noticed() {
    let place = found_ledger();
    until_check(&place, 2, "CRITICAL: the member at ");
    let unknown = place.run("status --check --dir nowhere");
    assert_eq!(code(&unknown), 3, "{}", err(&unknown));

    let [_alice, _bob, carol] =
        ["alice", "bob", "carol"].map(|name| place.start(&format!("ledger/{name}")));
    let has_carol = |health: &Value| health["members"][2]["state"] == "up";
    until_health(&place, "Carol is up", has_carol);
    let frozen = Frozen::new(carol.0.id());
    until_check(&place, 2, "CRITICAL: alice reaches no quorum");
    let health = until_health(&place, "two partners are down", |health| {
        [2, 3].map(|it| &health["members"][it]["state"]) == ["unreachable"; 2]
    });
    let [carol, dave] = [2, 3].map(|it| &health["members"][it]);
    assert_eq!(carol["since_is_exact"], true, "{carol}");
    assert_eq!(dave["since_is_exact"], false, "{dave}");
    assert!(
        dave["height"].is_null() && dave["version"].is_null(),
        "{dave}"
    );

    drop(frozen);
    until_health(&place, "Carol is back", has_carol);
    until_check(&place, 1, " or earlier;");
}

#[test]
fn a_waiting_decision_is_supported_only_once_more_than_f_members_approve() {
    let place = Place::new();
    place.found("--names alice,bob,carol,dave --format 6");
    let _members = ["alice", "bob", "carol"].map(|name| place.start(&format!("ledger/{name}")));
    let until_counts = |ballots: u8, upgrades: u8, supported: u8| {
        let lines = [
            format!("consortium_ballots_waiting {ballots}"),
            format!("consortium_upgrades_waiting {upgrades}"),
            format!("consortium_decisions_supported {supported}"),
        ];
        place.until(&lines.join(", "), || {
            let text = curl(&format!("{}/metrics", place.url(ALICE)));
            let has = |line: &String| text.lines().any(|it| it == line);
            lines.iter().all(has).then_some(())
        });
    };
    let vote = |dir: &str| place.done(&format!("member weight dave 2 --dir {dir}"));
    let consent = |dir: &str| place.done(&format!("upgrade consent --dir {dir}"));

    vote("ledger/bob");
    consent("ledger/bob");
    until_counts(1, 1, 0);
    vote("ledger/carol");
    consent("ledger/carol");
    until_counts(1, 1, 2);
    consent(ALICE);
    until_counts(1, 0, 1);
}

#[test]
fn every_alert_rule_passes_its_tests_and_has_a_runbook_entry() {
    let (rules, tests) = (read_shipped("alerts.yml"), read_shipped("alerts.test.yml"));
    let runbook = include_str!("../../../docs/operate/alerts.md");
    let headings = runbook.lines().filter_map(|line| line.strip_prefix("## "));
    let names = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "));
    let names: Vec<&str> = names.collect();
    assert_eq!(names, headings.collect::<Vec<_>>());
    for name in names {
        // The tests compare the annotations, so this also checks the link in the rule.
        let link = format!("runbook: docs/operate/alerts.md#{}\n", name.to_lowercase());
        assert!(tests.contains(&link), "{name} never fires in a test");
    }
    if has_prometheus("promtool") {
        let mut promtool = Command::new("promtool");
        let output = promtool
            .args(["test", "rules"])
            .args(["alerts.test.yml", "desk-alerts.test.yml"].map(shipped))
            .output();
        let output = output.expect("promtool runs");
        assert!(output.status.success(), "{output:?}");
    }
}
