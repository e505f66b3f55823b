//! `share` and the owner's other sessions do not wait for each other.

use super::source::Session;
use super::{assert_says, source_of};

/// Whether `share` holds or awaits a lock on a user's table, or has an open snapshot.
const IS_IN_THE_WAY: &str = "EXISTS (SELECT FROM pg_stat_activity a
    WHERE application_name = 'consortium' AND (state = 'idle in transaction'
        OR EXISTS (SELECT FROM pg_locks l WHERE l.pid = a.pid AND relation >= 16384)))";

#[test]
#[ignore = "long: further loads beside share"]
fn locks_and_open_transactions_delay_only_the_comparison_of_their_own_table() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter(
        "CREATE TABLE locked (id int PRIMARY KEY, a int DEFAULT 0) PARTITION BY LIST (id);
        CREATE TABLE part PARTITION OF locked DEFAULT; INSERT INTO locked VALUES (1);
        CREATE TABLE free (id int PRIMARY KEY, a int DEFAULT 0); INSERT INTO free VALUES (1);
        CREATE SCHEMA later; CREATE TABLE later.written (id int PRIMARY KEY)",
    );
    rig.share_until_ready(&["--schema", "public"]);
    rig.kill("share");
    let _elsewhere = Session::open(&rig, "postgres", "BEGIN; CREATE TABLE batch ()");
    // The stream will omit this row, because its table is not published yet.
    let mut writer = Session::open(&rig, "alice", "BEGIN; INSERT INTO later.written VALUES (1)");
    let rewrite = |table: &str| format!("ALTER TABLE {table} ALTER a TYPE int USING a + 1;");
    rig.alter(&(rewrite("locked") + &rewrite("free")));
    let mut migration = Session::open(&rig, "alice", "BEGIN; ALTER TABLE locked RENAME a TO b");
    let choice = ["--schema", "public", "--tables", "later.written"];
    rig.share(&choice);
    rig.shares("free");
    rig.status_says("the comparison of written is waiting for the open transaction");
    rig.alter("INSERT INTO free VALUES (2)");
    rig.shares("free");
    migration.run("COMMIT");
    writer.run("COMMIT");
    rig.shares("locked");
    rig.shares_as("written", "TABLE later.written");

    // A comparison yields to a migration that is still waiting for its lock.
    rig.kill("share");
    rig.alter(&rewrite("free"));
    let mut reader = Session::open(&rig, "alice", "BEGIN; TABLE free");
    migration.send("ALTER TABLE free RENAME a TO b");
    rig.holds("EXISTS (SELECT FROM pg_locks WHERE NOT granted)");
    rig.share(&choice);
    rig.status_says("the comparison of free is waiting for a lock");
    rig.holds(&format!("NOT {IS_IN_THE_WAY}"));
    reader.run("COMMIT");
    migration.run("");
    rig.shares("free");
}

#[test]
#[ignore = "long: further loads beside share"]
fn an_absent_ledger_delays_no_migration_no_update_and_no_shutdown() {
    let Some(mut rig) = source_of(&["alice", "bob"]) else {
        return;
    };
    rig.alter("CREATE TABLE t (id int PRIMARY KEY, a int); INSERT INTO t VALUES (0)");
    rig.share_until_ready(&["--tables", "t"]);
    // Without these members, the ledger has no quorum.
    let mut absent = Vec::new();
    for member in rig.members_among(&["bob", "carol"]) {
        absent.push((member, rig.kill(member)));
    }
    // More transactions than `share` keeps in flight, so that it stops reading the stream.
    let insert = |id| format!("INSERT INTO t VALUES ({id});");
    rig.alter(&(1..600).map(insert).collect::<String>());
    rig.alter("ALTER TABLE t ALTER a TYPE int USING 1; ALTER TABLE t DROP CONSTRAINT t_pkey");
    rig.until("an update of a table that lost its key", |rig| {
        let update = "UPDATE t SET a = 2 WHERE id = 0";
        rig.alice.try_sql("alice", update).is_ok()
    });
    rig.alter("ALTER TABLE t ADD PRIMARY KEY (id)");
    rig.holds(&format!("NOT {IS_IN_THE_WAY}"));
    rig.restart_source("INT");
    for (member, words) in absent {
        rig.resume(member, &words);
    }
    rig.shares("t");
}

#[test]
fn share_is_no_synchronous_standby_and_a_failed_first_run_leaves_nothing() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter("CREATE TABLE t (id text PRIMARY KEY); INSERT INTO t VALUES ('first')");
    let lock = "BEGIN; LOCK t IN SHARE UPDATE EXCLUSIVE MODE";
    let mut holder = Session::open(&rig, "alice", lock);
    rig.share(&["--tables", "t"]);
    rig.wait_for_log("share", "public.t is waiting to be published");
    let name = rig.alter("SELECT max(pubname) FROM pg_publication");
    rig.alter(&format!("DROP PUBLICATION {name}"));
    assert_says(&rig.stopped("share"), "was dropped");
    let made = "SELECT (SELECT count(*) FROM pg_publication), count(*) FROM pg_replication_slots";
    assert_eq!(rig.alter(made), "0|0");
    holder.run("COMMIT");
    rig.share(&["--tables", "t"]);
    rig.shares("t");

    // With this default, `share` waits only for the commits that themselves wait.
    rig.alter("ALTER ROLE postgres SET synchronous_commit = local");
    rig.restart("share");
    rig.alter("ALTER SYSTEM SET synchronous_standby_names = '*'; SELECT pg_reload_conf()");
    rig.wait_for_log("share", "does not act as a synchronous standby");
    let before = rig.alter("SELECT pg_current_wal_lsn()");
    rig.alter("SET synchronous_commit = local; INSERT INTO t VALUES ('local')");
    rig.shares("t");
    let mut writer = Session::open(&rig, "alice", "SET synchronous_commit = on");
    writer.send("INSERT INTO t VALUES ('unreplicated')");
    rig.status_says("is waiting for a synchronous standby");
    // The slot still advances, and that does not release the commit.
    rig.restart("share");
    rig.holds(&format!(
        "(SELECT confirmed_flush_lsn > '{before}' FROM pg_replication_slots)"
    ));
    rig.wait_for_log("share", "is waiting for a synchronous standby");
    rig.holds("EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')");
    assert_eq!(rig.stored("table/t/").len(), 2);

    // A cancelled wait makes the row visible, although no standby has it.
    rig.kill("share");
    rig.alter(
        "ALTER ROLE postgres RESET synchronous_commit;
        SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'",
    );
    rig.holds("'unreplicated' IN (TABLE t)");
    rig.share(&["--tables", "t"]);
    rig.wait_for_log("share", "is waiting for a synchronous standby");
    assert_eq!(rig.stored("table/t/").len(), 2);
    rig.alter("ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf()");
    rig.shares("t");
}

#[test]
#[ignore = "long: further loads beside share"]
fn tables_are_copied_and_checked_while_their_rows_keep_changing() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter(
        "CREATE TABLE other (id int PRIMARY KEY); CREATE SCHEMA busy;
        CREATE TABLE busy.doc (id int PRIMARY KEY, n int, body text);
        ALTER TABLE busy.doc ALTER body SET STORAGE EXTERNAL;
        INSERT INTO busy.doc SELECT id, 0, repeat(id || '-', 1 + (id <= 5)::int * 1500)
            FROM generate_series(1, 600) id;
        CREATE TABLE busy.log AS SELECT 'equal' AS line FROM generate_series(1, 300)",
    );
    rig.share_until_ready(&["--tables", "other"]);
    let mut load = Session::open(&rig, "alice", "SET application_name = load");
    load.send(
        "DO $$ BEGIN FOR i IN 1..1000000 LOOP
            EXIT WHEN EXISTS (SELECT FROM other);
            UPDATE busy.doc SET n = n + 1, id = CASE WHEN i % 7 = 0 THEN -id ELSE id END
                WHERE abs(id) IN (1 + i % 5, 21 + i % 580);
            INSERT INTO busy.log VALUES ('equal'); COMMIT; PERFORM pg_sleep(0.2);
        END LOOP; END $$",
    );
    rig.share(&["--tables", "other,busy.doc,busy.log"]);
    rig.wait_for_log("share", "alice shares: doc, log, other");
    let (checked, code) = rig.check_source();
    assert_eq!(code, Some(0), "{checked}");
    rig.alter("INSERT INTO other VALUES (1)");
    load.run("");
    rig.shares_as("doc", "TABLE busy.doc");
    rig.shares_as("log", "TABLE busy.log");
    assert!(!rig.log("share").contains("repaired"));
}
