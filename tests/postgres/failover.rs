//! `share` and `apply` continue after failovers and lost connections, unless rows would be undone.

use std::fs;
use std::path::Path;
use std::process::Command;

use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::postgres::{LIMIT, Server, run};
use super::{Rig, assert_says, source_of};

/// Starts a standby that streams from `primary` through the physical slot `name`.
fn standby_of(primary: &Server, name: &str) -> Server {
    let mut standby = Server::without_cluster().expect("PostgreSQL is installed");
    standby.follow(primary, name);
    standby
}

/// Starts both commands with two databases that are reached through `hosts`.
fn start_both(rig: &mut Rig, hosts: &str, more: &[&str]) {
    let [alice, bob] = ["alice", "bob"].map(|name| {
        format!("host={hosts} user=postgres dbname={name} target_session_attrs=read-write")
    });
    rig.start(
        "share",
        &[&["share", &alice, "--dir=alice", "--tables=t"], more].concat(),
    );
    rig.apply_as("apply", &bob, &[]);
}

/// Waits until `table` in the database `bob` on alice's server has `rows`.
fn copy_has(rig: &mut Rig, table: &str, rows: &str) {
    let has = format!("(SELECT string_agg(t::text, '' ORDER BY id) FROM {table} t) = '{rows}'");
    rig.until(rows, |rig| rig.alice.comes_true("bob", &has, 1));
}

#[test]
fn a_switchover_needs_nobody_but_a_failover_that_lost_shared_rows_does() {
    let Some(mut rig) = source_of(&["alice", "bob"]) else {
        return;
    };
    rig.alter(
        "CREATE DATABASE bob; CREATE TABLE t (id int PRIMARY KEY, price int, cost int);
        INSERT INTO t VALUES (1, 10, 777)",
    );
    let standby = standby_of(&rig.alice, "second");
    let hosts = format!(
        "{},{}",
        standby.socket().display(),
        rig.alice.socket().display()
    );
    let (options, copy) = (["--for=bob", "--columns=id,price"], "alice_for_bob.t");
    start_both(&mut rig, &hosts, &options);
    copy_has(&mut rig, copy, "(1,10)");
    let has_failover_slots = rig.alter("SELECT :SERVER_VERSION_NUM >= 170000") == "t";
    if has_failover_slots {
        standby.sql(
            "alice",
            "ALTER SYSTEM SET sync_replication_slots = on; SELECT pg_reload_conf()",
        );
        let is_ready = "EXISTS (SELECT FROM pg_replication_slots WHERE synced AND NOT temporary)";
        rig.until("a copy of the slot", |rig| {
            rig.alter("SELECT pg_log_standby_snapshot(); UPDATE t SET id = id");
            standby.comes_true("alice", is_ready, 1)
        });
    }
    rig.alter("ALTER TABLE t RENAME price TO list; ALTER TABLE t RENAME cost TO price");
    rig.holds("EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'second' AND active)");
    rig.alice.stop("INT");
    rig.wait_for_log("share", "is a standby");
    standby.sql(
        "alice",
        "SELECT pg_promote(); INSERT INTO t VALUES (2, 20, 777)",
    );
    rig.alice = standby;
    copy_has(&mut rig, copy, "(1,10)(2,20)");
    let how = if has_failover_slots {
        "from its copy of the slot"
    } else {
        "without its replication slot"
    };
    assert_says(&rig.log("share"), how);

    // This standby is promoted before it has the third row, as a restored backup would be.
    let behind = standby_of(&rig.alice, "third");
    behind.sql("alice", "SELECT pg_promote(); SELECT pg_switch_wal()");
    rig.alter("INSERT INTO t VALUES (3, 30, 777)");
    copy_has(&mut rig, copy, "(1,10)(2,20)(3,30)");
    rig.alice = behind;
    let host = rig.alice.socket().display().to_string();
    start_both(&mut rig, &host, &options);
    assert_says(
        &rig.stopped("share"),
        "the ledger has changes that this database lacks",
    );
    copy_has(&mut rig, copy, "(1,10)(2,20)(3,30)");
    start_both(&mut rig, &host, &[&options[..], &["--again"]].concat());
    copy_has(&mut rig, copy, "(1,10)(2,20)");
}

#[test]
#[ignore = "long: further faults of the database"]
fn a_restored_snapshot_is_noticed_after_its_wal_has_grown_again() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    rig.share(&["--tables=t"]);
    rig.shares("t");
    let [data, snapshot] = ["data", "snapshot"].map(|it| rig.alice.socket().join(it));
    rig.alice.stop("INT");
    run(Command::new("cp").arg("-a").args([&data, &snapshot])).expect("a copy");
    rig.alice.start();
    rig.alter("INSERT INTO t VALUES (2)");
    rig.shares("t");
    // A crash also moves the slot back, but loses nothing.
    rig.restart_source("QUIT");
    rig.alter("INSERT INTO t VALUES (3)");
    rig.shares("t");

    rig.kill("share");
    rig.alice.stop("QUIT");
    fs::remove_dir_all(&data).expect("the directory is ours");
    fs::rename(snapshot, data).expect("the directory is ours");
    rig.alice.start();
    rig.alter("INSERT INTO t VALUES (4); SELECT pg_switch_wal(); INSERT INTO t VALUES (5)");
    rig.share_stops(
        &["--tables=t"],
        "the ledger has changes that this database lacks",
    );
    rig.share(&["--tables=t", "--again"]);
    rig.shares("t");
}

/// Forwards connections from a socket in `directory` to `server`. Whenever the returned channel is
/// signalled, the current connections stop forwarding, but stay open at both ends.
fn relay(runtime: &Runtime, directory: &Path, server: &Server) -> watch::Sender<()> {
    let _context = runtime.enter();
    let name = format!(".s.PGSQL.{}", server.port);
    let listener = UnixListener::bind(directory.join(&name)).expect("a socket");
    let (target, silence) = (server.socket().join(name), watch::Sender::new(()));
    let signals = silence.clone();
    runtime.spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = UnixStream::connect(&target).await.expect("a server");
            let mut signal = signals.subscribe();
            tokio::spawn(async move {
                tokio::select! {
                    _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                    _ = signal.changed() => std::future::pending().await,
                }
            });
        }
    });
    silence
}

#[test]
#[ignore = "long: further faults of the database"]
fn cancelled_queries_and_silent_connections_pass_and_a_slow_statement_is_left_alone() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter("CREATE DATABASE bob; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    let (runtime, directory) = (Runtime::new().expect("a runtime"), rig.path(""));
    let silence = relay(&runtime, &directory, &rig.alice);
    start_both(&mut rig, &directory.display().to_string(), &[]);
    copy_has(&mut rig, "alice.t", "(1)");
    rig.alice.sql(
        "bob",
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN PERFORM pg_sleep(6); RETURN NULL; END $$;
        CREATE TRIGGER slow AFTER INSERT ON alice.\"t/rows\" FOR EACH ROW WHEN (new.id = 2)
            EXECUTE FUNCTION slow()",
    );
    rig.alter("INSERT INTO t VALUES (2)");
    let sleeps = "EXISTS (SELECT FROM pg_stat_activity
        WHERE wait_event = 'PgSleep' AND application_name = 'consortium')";
    assert!(rig.alice.comes_true("bob", sleeps, LIMIT.as_secs()));
    rig.alter(
        "SELECT pg_cancel_backend(pid) FROM pg_stat_activity
        WHERE application_name = 'consortium'",
    );
    rig.wait_for_log("share", "canceling statement");
    copy_has(&mut rig, "alice.t", "(1)(2)");

    silence.send_replace(());
    rig.alter("INSERT INTO t VALUES (3)");
    copy_has(&mut rig, "alice.t", "(1)(2)(3)");
}
