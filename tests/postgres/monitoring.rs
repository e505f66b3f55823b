//! A member notices when its own `share` or `apply` stops, wherever that runs.

use std::process::Command;
use std::time::SystemTime;

use consortium_api::{JobReport, JobState, SignedJobReport};

use super::postgres::run;
use super::{Rig, assert_says, pair};

pub(crate) fn curl(arguments: &[&str]) -> String {
    run(Command::new("curl").arg("-s").args(arguments)).unwrap_or_default()
}

#[test]
fn a_dead_job_is_reported_until_its_own_company_retires_it() {
    let Some(mut rig) = pair() else { return };
    rig.alter("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    rig.share(&["--tables=mistyped"]);
    rig.stopped("share");
    rig.check_says("alice", "OK");

    let consent = rig.done(&["client", "consent", "alice/erp", "erp", "--dir=alice"]);
    rig.done(&["client", "add", "erp", &consent, "--dir=alice"]);
    let ([_, api, genesis], source) = (rig.apply_without_member("bob"), rig.alice.url("alice"));
    let share = ["share", &source, &api, &genesis, "--key=erp", "--tables=t"];
    let url = api.trim_start_matches("--api=");
    let metrics = || curl(&[&format!("{url}/metrics")]);
    let healthy = r#"consortium_job_healthy{command="share",id="share-alice"}"#;
    rig.start("share", &share);
    rig.wait_for_log("share", "alice shares");
    rig.apply(&[]);
    rig.arrives("(SELECT heard_at IS NOT NULL FROM consortium.tables)");
    let heard_at = rig.local("SELECT heard_at FROM consortium.tables");
    rig.alter("INSERT INTO t VALUES (2)");
    rig.arrives(&format!(
        "(SELECT heard_at > '{heard_at}' FROM consortium.tables)"
    ));
    rig.until("a report", |_| {
        metrics().contains("consortium_share_retained_wal_bytes{")
    });
    assert_says(&metrics(), &format!("{healthy} 1"));

    // A table that cannot be shared must not keep the alert about a dead job firing.
    rig.alter("CREATE TABLE child () INHERITS (t)");
    rig.check_says("alice", "does not share all selected tables");
    assert_says(&metrics(), &format!("{healthy} 1"));

    // A commit that hangs is lag, although `apply` has read every event.
    rig.local(
        "CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_sleep(3600); END';
        CREATE TRIGGER hang AFTER INSERT ON alice.\"t/rows\" FOR EACH ROW EXECUTE FUNCTION hang()",
    );
    rig.alter("INSERT INTO t VALUES (3)");
    rig.arrives(
        "EXISTS (SELECT FROM pg_stat_activity
            WHERE wait_event = 'PgSleep' AND application_name = 'consortium')",
    );
    rig.kill("share");
    rig.until("the lag of apply", |rig| {
        let file = std::fs::read(rig.path("bob/databases/apply-bob.json")).expect("a report");
        let file: serde_json::Value = serde_json::from_slice(&file).expect("JSON");
        // A working process commits its position within five seconds.
        file["job"]["lag_seconds"].as_u64() >= Some(7)
    });
    rig.kill("apply");
    rig.restart("alice");
    rig.check_says("alice", "WARNING: share alice is not running");
    rig.check_says("bob", "status --retire apply-bob");
    foreign_and_replayed_reports_are_rejected(&rig, url);
    assert_says(&metrics(), &format!("{healthy} 0"));
    assert!(!metrics().contains("consortium_share_lag_rows"));

    rig.done(&[&share[..], &["--end"]].concat());
    rig.done(&["status", "--retire=apply-bob", "--dir=bob"]);
    rig.check_says("alice", "OK");
    rig.check_says("bob", "OK");
}

fn foreign_and_replayed_reports_are_rejected(rig: &Rig, url: &str) {
    let genesis = consortium_datadir::member_dir::read_genesis(&rig.path("genesis.json"));
    let chain = genesis.expect("a genesis file").chain();
    let [alice, bob] = ["alice", "bob"]
        .map(|it| consortium_datadir::keys::identity(&rig.path(it)).expect("a key"));
    let now_us = SystemTime::UNIX_EPOCH
        .elapsed()
        .expect("a time")
        .as_micros() as u64;
    for (signer, claimed, state, time_us, response) in [
        (&bob, &bob, JobState::Retired, now_us, "only this member"),
        (
            &bob,
            &alice,
            JobState::Retired,
            now_us,
            "signature is invalid",
        ),
        (&alice, &alice, JobState::Running, 1, "clocks"),
        (&alice, &alice, JobState::Stopped, now_us, "{}"),
        (&alice, &alice, JobState::Running, now_us - 1, "not newer"),
    ] {
        let mut report = JobReport::default();
        (report.command, report.name) = ("share".into(), "alice".into());
        (report.state, report.time_us) = (state, time_us);
        let mut signed = SignedJobReport::new(&report, &chain, signer);
        signed.key = claimed.public();
        let body = serde_json::json!(signed).to_string();
        assert_says(
            &curl(&["--json", &body, &format!("{url}/v1/jobs")]),
            response,
        );
    }
}
