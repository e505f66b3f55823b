//! The member notices when one task of `apply` is blocked, whatever the others do.

use std::fs;
use std::time::Duration;

use consortium_api::JobReport;
use consortium_testing::until_within;
use serde_json::Value;

use super::{Rig, SHORT_EXPIRY, Session, solo_with};

const LOCK: &str = "BEGIN; LOCK consortium.position IN EXCLUSIVE MODE";

/// Returns the last report of the job for `database`, or an empty one.
fn report(rig: &Rig, database: &str) -> JobReport {
    let file = fs::read(rig.path(&format!("bob/databases/apply-{database}.json")));
    let file: Value = serde_json::from_slice(&file.unwrap_or_default()).unwrap_or_default();
    serde_json::from_value(file["job"].clone()).unwrap_or_default()
}

fn await_health(rig: &mut Rig, database: &str) {
    rig.until("confirmed progress", |rig| {
        let job = report(rig, database);
        job.gauges.get("unconfirmed_tasks") == Some(&0)
            && job.gauges["waits"] == 0
            && job.problem.is_none()
    });
}

/// Restarts the blocked job for `database`, and checks that its stall continues.
fn restart(rig: &mut Rig, database: &str) {
    let before = report(rig, database);
    rig.restart(&format!("{database}-apply"));
    rig.until("a report of the new process", |rig| {
        report(rig, database).gauges["unconfirmed_tasks"] > 0
    });

    let after = report(rig, database);
    assert!(after.stalled_seconds >= before.stalled_seconds, "{after:?}");
    assert_eq!(after.problem, before.problem);
}

#[test]
fn a_stall_of_a_remote_job_outlasts_its_reconnections_and_its_restart() {
    let Some(mut rig) = solo_with(&[], SHORT_EXPIRY) else {
        return;
    };
    let url = rig.bob.url("bob");
    let api = format!("--api={}", rig.url_of("bob"));
    rig.start(
        "bob-apply",
        &[
            "apply",
            &url,
            &api,
            "--genesis=genesis.json",
            "--key=erp",
            "--spaces=t/",
        ],
    );
    await_health(&mut rig, "bob");

    let lock = Session::open_at(&rig.bob, "bob", LOCK);
    rig.cli("submit put t/1 1");
    rig.until("a stall", |rig| {
        let job = report(rig, "bob");
        job.gauges["waits"] == 1 && job.stalled_seconds >= 5
    });
    restart(&mut rig, "bob");

    drop(lock);
    await_health(&mut rig, "bob");
    rig.shows("SELECT key FROM ledger.t", "t/1");
}

#[test]
#[ignore = "long: a stall causes a warning only after two minutes"]
fn a_lock_a_revoked_right_and_a_blocked_outbox_cause_warnings_on_an_idle_ledger() {
    let Some(mut rig) = solo_with(&[], SHORT_EXPIRY) else {
        return;
    };
    let jobs = [
        ("idle", &["--outbox", "--forgettable", "--key=shop"][..]),
        ("locked", &[]),
        ("revoked", &["--spaces=t/", "--forgettable"]),
        ("blocked", &["--outbox", "--key=erp"]),
    ];
    for (name, options) in jobs {
        rig.local(&format!("CREATE ROLE {name} LOGIN"));
        rig.local(&format!("CREATE DATABASE {name} OWNER {name}"));
        let url = rig.bob.url(name).replace("postgres@", &format!("{name}@"));
        rig.apply_as(&format!("{name}-apply"), &url, options);
        await_health(&mut rig, name);
    }

    let lock = Session::open_at(&rig.bob, "locked", LOCK);
    rig.bob
        .sql("revoked", "REVOKE SELECT ON consortium.wanted FROM revoked");
    // Only the sender loses its session, so the copies and the checks keep working.
    rig.local("ALTER ROLE blocked CONNECTION LIMIT 1");
    rig.local(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE usename = 'blocked' AND query LIKE '%wanted, LATERAL%'",
    );

    for (name, cause) in [
        ("locked", "copying the changes"),
        ("revoked", "permission denied"),
        ("blocked", "sending the requests"),
    ] {
        let problem = until_within(Duration::from_mins(5), name, || report(&rig, name).problem);
        assert!(problem.contains(cause), "{problem}");
    }
    assert_eq!(report(&rig, "idle").problem, None);
    restart(&mut rig, "locked");
    rig.warns("apply locked needs attention");

    drop(lock);
    rig.bob
        .sql("revoked", "GRANT SELECT ON consortium.wanted TO revoked");
    rig.local("ALTER ROLE blocked CONNECTION LIMIT -1");
    for (name, _) in jobs {
        await_health(&mut rig, name);
    }
}
