//! What reaches the ledger when the source's tables are altered, created and dropped.
//!
//! Each test alters many tables at once and then waits for all of them, because `share` looks at
//! the catalog only once a second.

use std::fs::File;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::postgres::run;
use super::source::Session;
use super::{assert_says, source_of};

const CREATE: &str = "CREATE TABLE @ (id int PRIMARY KEY, a int, b varchar(9));
    INSERT INTO @ VALUES (1, 10, 'one'), (2, 20, '2');";

/// Migrations of a table `@`, each with whether it, or its confirmation, may start a comparison.
const MIGRATIONS: [(&str, bool); 23] = [
    ("ALTER TABLE @ ADD c date", true),
    (
        "ALTER TABLE @ RENAME a TO c; ALTER TABLE @ RENAME id TO key",
        false,
    ),
    ("ALTER TABLE @ DROP a", false),
    ("ALTER TABLE @ DROP b, ADD b int", true),
    (
        "ALTER TABLE @ ALTER b TYPE text, ALTER a SET DEFAULT 5, ALTER a SET NOT NULL",
        false,
    ),
    (
        "CREATE INDEX ON @ (a); GRANT SELECT ON @ TO PUBLIC; VACUUM FULL @",
        false,
    ),
    (
        "ALTER TABLE @ RENAME b TO c; INSERT INTO @ VALUES (3, 30, 'x');
         ALTER TABLE @ RENAME c TO b; INSERT INTO @ VALUES (4)",
        false,
    ),
    (
        "BEGIN; ALTER TABLE @ ADD c text; UPDATE @ SET c = a; ALTER TABLE @ DROP a;
         ALTER TABLE @ RENAME c TO a; COMMIT",
        true,
    ),
    (
        "ALTER TABLE @ RENAME a TO c; ALTER TABLE @ RENAME b TO a; ALTER TABLE @ RENAME c TO b;
         INSERT INTO @ VALUES (3, 30, 'x')",
        false,
    ),
    ("ALTER TABLE @ ADD c text DEFAULT 'filled'", true),
    (
        "ALTER TABLE @ ADD c int DEFAULT 1; INSERT INTO @ VALUES (3); VACUUM FULL @",
        true,
    ),
    ("ALTER TABLE @ ADD c serial", true),
    ("ALTER TABLE @ ALTER a TYPE int USING a + 1", true),
    ("ALTER TABLE @ ALTER id TYPE bigint USING id + 1", true),
    (
        "ALTER TABLE @ ALTER b TYPE int USING length(b); INSERT INTO @ VALUES (3, 3, 3)",
        true,
    ),
    (
        "BEGIN; UPDATE @ SET b = 'lost'; ALTER TABLE @ DROP b, ADD b varchar(9);
         INSERT INTO @ VALUES (3, 30, 'new'); COMMIT",
        true,
    ),
    (
        "ALTER TABLE @ DROP CONSTRAINT @_pkey, ADD PRIMARY KEY (b, a); UPDATE @ SET id = 7",
        true,
    ),
    (
        "ALTER TABLE @ ALTER id TYPE date USING date '2026-01-01' + id; DELETE FROM @ WHERE a = 10",
        true,
    ),
    (
        "ALTER TABLE @ DROP CONSTRAINT @_pkey; INSERT INTO @ TABLE @",
        true,
    ),
    (
        "BEGIN; DROP TABLE @; CREATE TABLE @ (b text, id int PRIMARY KEY); COMMIT",
        true,
    ),
    ("REINDEX TABLE CONCURRENTLY @", false),
    (
        "BEGIN; ALTER TABLE @ DROP CONSTRAINT @_pkey, ADD PRIMARY KEY (id, a);
         INSERT INTO @ VALUES (1, 11); DELETE FROM @ WHERE a = 11;
         ALTER TABLE @ DROP CONSTRAINT @_pkey, ADD PRIMARY KEY (id); COMMIT",
        true,
    ),
    ("TRUNCATE @; INSERT INTO @ VALUES (3)", false),
];

#[test]
#[ignore = "long: further kinds of migration"]
fn every_migration_arrives_and_only_one_that_changes_values_starts_a_comparison() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    // Each migration runs once while `share` is running, and once while it is stopped.
    let script = |prefix: &str, statements: fn(usize) -> &'static str| -> String {
        let each = |n| statements(n).replace('@', &format!("{prefix}{n}")) + ";";
        (0..MIGRATIONS.len()).map(each).collect()
    };
    rig.alter(&(script("live", |_| CREATE) + &script("late", |_| CREATE)));
    rig.share_until_ready(&["--schema", "public"]);
    rig.kill("share");
    rig.alter(&script("late", |n| MIGRATIONS[n].0));
    rig.share_until_ready(&["--schema", "public"]);
    rig.alter(&script("live", |n| MIGRATIONS[n].0));
    let adds_data = |migration: &str| {
        let words = ["ADD b", "ADD c", "CREATE TABLE"];
        words.iter().any(|words| migration.contains(words))
    };
    for is_confirmed in [false, true] {
        if is_confirmed {
            rig.confirm_all();
        }
        for (n, (migration, may_compare)) in MIGRATIONS.into_iter().enumerate().rev() {
            if adds_data(migration) != is_confirmed {
                continue;
            }
            for table in [format!("late{n}"), format!("live{n}")] {
                rig.shares(&table);
                assert!(may_compare || rig.comparisons(&table) == 1, "{migration}");
            }
        }
    }
    assert_eq!(rig.check_source().1, Some(0));

    // A renamed column keeps its field, so its rows are not written again.
    assert_eq!(rig.stored("table/live1/1")[0]["version"], 1);
    let row = rig.done(&["row", "alice.live1", "1", "--dir", rig.reader()]);
    assert_eq!(row, r#"{"key":"1","c":"10","b":"one"}"#);
    let prefix = "_tables/alice/table/late8/3";
    let tail = ["tail", "--from", "0", "--format", "cloudevents", "--rows"];
    let event = rig.done(&[&tail[..], &["--prefix", prefix, "--dir", rig.reader()]].concat());
    let event: Value = serde_json::from_str(&event).expect("one event");
    assert_eq!(
        event["data"]["after"],
        json!({"id": "3", "b": "30", "a": "x"})
    );
}

#[test]
fn changes_that_bypass_the_stream_are_shared() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    let tables = ["parted", "returns", "deep", "composite", "grown", "muted"];
    rig.alter(
        "CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF parted FOR VALUES FROM (0) TO (10);
        INSERT INTO parted VALUES (1), (2);
        CREATE TABLE returns (id int PRIMARY KEY); CREATE TABLE muted (id int PRIMARY KEY);
        CREATE TYPE mood AS ENUM ('calm'); CREATE DOMAIN moods AS mood[];
        CREATE TYPE diary AS (moods moods);
        CREATE TABLE deep (id int PRIMARY KEY, a diary[]);
        INSERT INTO deep VALUES (1, ARRAY[ROW('{calm}')::diary]);
        CREATE TYPE pair AS (x int); CREATE TABLE composite (id int PRIMARY KEY, a pair);
        INSERT INTO composite VALUES (1, ROW(1));
        CREATE TYPE size AS ENUM ('s'); CREATE TABLE grown (id int PRIMARY KEY, a size);
        CREATE PUBLICATION chosen FOR TABLE parted, returns, deep, composite, grown, muted
            WITH (publish_via_partition_root)",
    );
    rig.share_until_ready(&["--publication", "chosen"]);
    rig.alter(
        "BEGIN; ALTER TABLE parted DETACH PARTITION low; UPDATE low SET id = 3 WHERE id = 1;
        ALTER TABLE parted ATTACH PARTITION low FOR VALUES FROM (0) TO (10);
        ALTER PUBLICATION chosen DROP TABLE returns; INSERT INTO returns VALUES (1);
        ALTER PUBLICATION chosen ADD TABLE returns;
        ALTER TYPE mood RENAME VALUE 'calm' TO 'quiet'; ALTER TYPE pair ADD ATTRIBUTE y int;
        ALTER TYPE size ADD VALUE 'm'; COMMIT; INSERT INTO grown VALUES (1, 'm')",
    );
    tables.into_iter().for_each(|table| rig.shares(table));
    assert_eq!(rig.comparisons("grown"), 1, "a new label changes no value");
    rig.alter(
        "BEGIN; ALTER PUBLICATION chosen SET (publish = 'update'); INSERT INTO muted VALUES (1);
        ALTER PUBLICATION chosen SET (publish = 'insert, update, delete, truncate'); COMMIT",
    );
    rig.shares("muted");

    for (id, skip) in [
        (
            2,
            "pg_replication_slot_advance(slot_name, pg_current_wal_lsn())",
        ),
        (
            3,
            "pg_drop_replication_slot(slot_name), \
             pg_create_logical_replication_slot(slot_name, 'pgoutput')",
        ),
    ] {
        rig.kill("share");
        rig.holds("NOT (SELECT active FROM pg_replication_slots)");
        rig.alter(&format!(
            "INSERT INTO muted VALUES ({id}); SELECT {skip} FROM pg_replication_slots"
        ));
        rig.share(&["--publication", "chosen"]);
        rig.shares("muted");
        assert_says(&rig.log("share"), "slot is ahead of the ledger");
    }
}

#[test]
#[ignore = "long: further kinds of migration"]
fn changes_that_leave_no_trace_in_the_catalog_or_overtake_a_writer_are_shared() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter(
        "CREATE TABLE hourly (id int PRIMARY KEY) PARTITION BY LIST (id);
        CREATE TABLE steady PARTITION OF hourly FOR VALUES IN (1);
        CREATE TABLE visitor (id int PRIMARY KEY); CREATE TABLE log AS VALUES (1), (2);
        CREATE TYPE mood AS ENUM ('calm'); CREATE TABLE diary (id int PRIMARY KEY, a mood);
        CREATE TABLE plain (id int PRIMARY KEY); CREATE TYPE size AS ENUM ('s')",
    );
    rig.share_until_ready(&["--schema", "public", "--compare-every", "0"]);
    rig.alter("INSERT INTO hourly VALUES (1)");
    rig.shares("hourly");
    assert_eq!(rig.comparisons("hourly"), 1, "the partition is known");

    // The stream has the label that the row had when it was written.
    let mut writer = Session::open(&rig, "alice", "BEGIN; INSERT INTO diary VALUES (1, 'calm')");
    rig.alter("ALTER TYPE mood RENAME VALUE 'calm' TO 'quiet'");
    rig.until("a comparison", |rig| rig.comparisons("diary") == 2);
    writer.run("COMMIT");
    rig.shares("diary");

    // The crash discards the statistics that show the deletion from the table without a key.
    rig.kill("share");
    rig.alter(
        "ALTER TABLE hourly ATTACH PARTITION visitor FOR VALUES IN (2);
        INSERT INTO hourly VALUES (2); ALTER TABLE hourly DETACH PARTITION visitor;
        ALTER TABLE plain ADD a size; INSERT INTO plain VALUES (1, 's');
        ALTER TYPE size RENAME VALUE 's' TO 'small';
        DELETE FROM log WHERE column1 = 1; INSERT INTO diary VALUES (2)",
    );
    rig.restart_source("KILL");
    rig.share(&["--schema", "public", "--compare-every", "0"]);
    for table in ["diary", "hourly", "visitor", "log"] {
        rig.shares(table);
    }
    rig.confirm(&["the column \"a\" of public.plain"]);
    rig.shares("plain");
}

#[test]
fn check_and_the_background_comparison_find_differences_of_unknown_cause() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter(&(CREATE.replace('@', "t") + "CREATE TABLE log AS VALUES (1), (1)"));
    rig.share_until_ready(&["--tables", "t,log", "--compare-every", "0"]);
    assert_eq!(rig.check_source().1, Some(0));
    let key = |key: &str| format!("_tables/alice/table/{key}");
    let damage = json!({"transact": {"do": [
        {"del": {"key": key("t/1")}},
        {"put": {"key": key("t/2"), "value": r#"{"id":"2"}"#}},
        {"put": {"key": key("t/3"), "value": r#"{"id":"3"}"#}},
        {"del": {"key": rig.stored("table/log/")[0]["key"]}},
    ]}});
    rig.done(&[
        "submit",
        "--dir",
        "alice",
        "--as",
        "alice",
        &damage.to_string(),
    ]);
    let (checked, code) = rig.check_source();
    let want = json!({"1": "not on the ledger", "2": "changed", "3": "not in the source"});
    assert_eq!((&checked[1]["differences"], code), (&want, Some(4)));
    assert_eq!(checked[0]["differences_count"], 1);

    rig.share(&["--tables", "t,log", "--compare-every", "1ms"]);
    rig.wait_for_log("share", "repaired 3 rows of t");
    rig.shares("t");
    rig.shares("log");
    assert_eq!(rig.comparisons("t"), 1, "readers are not told to wait");
}

#[test]
#[ignore = "long: further kinds of migration"]
fn check_waits_for_a_migration_that_share_has_not_published_yet() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter(&(CREATE.replace('@', "t") + &CREATE.replace('@', "gone")));
    rig.share_until_ready(&["--tables", "t,gone", "--compare-every", "0"]);

    let share = rig.id("share").to_string();
    let signal = |name: &str| run(Command::new("kill").args([name, &share])).expect("a signal");
    let url = rig.alice.url("alice");
    for migration in [
        "ALTER TABLE t ADD c int DEFAULT 7; DROP TABLE gone",
        // This changes the rows, but neither the name nor the type of a column.
        "ALTER TABLE t ALTER a TYPE int USING a + 1",
    ] {
        signal("-STOP");
        rig.alter(migration);
        let log = File::create(rig.path("check.log")).expect("a file");
        let mut check = rig.command(&["share", &url, "--dir", "alice", "--check"]);
        let check = check.stdout(Stdio::null()).stderr(log).spawn();
        let mut check = check.expect("it starts");
        rig.until("a check that waits or ends", |rig| {
            rig.log("check").contains("waiting for share")
                || check.try_wait().expect("we own it").is_some()
        });

        signal("-CONT");
        let status = check.wait().expect("it ends");
        assert_eq!(status.code(), Some(0), "{migration}: {}", rig.log("check"));
    }
}

#[test]
#[ignore = "long: further kinds of migration"]
fn ordinary_schemas_are_shared_unchanged_and_tables_come_and_go() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter(
        "CREATE SCHEMA eu; CREATE TABLE eu.orders (id int PRIMARY KEY, price money, scan oid);
        CREATE SCHEMA us; CREATE TABLE us.orders (id int PRIMARY KEY, kind regclass);
        INSERT INTO eu.orders VALUES (1, -1234.5, 7); INSERT INTO us.orders VALUES (1, 'pg_class');
        CREATE TABLE coded (code text NOT NULL UNIQUE, a int); INSERT INTO coded VALUES ('a', 1);
        CREATE TABLE log (line text); INSERT INTO log VALUES ('x'), ('x'), (NULL);
        CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE us.child () INHERITS (parent);
        CREATE UNLOGGED TABLE scratch (id int PRIMARY KEY)",
    );
    let choice = ["--schema", "public,eu", "--tables", "us.orders"];
    rig.share(&choice);
    for table in ["eu.orders", "us.orders", "coded", "log"] {
        rig.shares(table);
    }
    rig.status_says("select them too: us.child");
    rig.status_says("public.scratch is not shared");
    assert_says(
        &rig.log("share"),
        r#"REPLICA IDENTITY USING INDEX "coded_code_key""#,
    );
    let row = rig.done(&["row", "alice.eu.orders", "1", "--dir", rig.reader()]);
    assert_eq!(row, r#"{"id":"1","price":"-$1,234.50","scan":"7"}"#);

    // Being shared does not stop the owner from updating tables without a replica identity.
    rig.alter(
        "INSERT INTO log VALUES ('x'), ('y'); DELETE FROM log WHERE line IS NULL;
        INSERT INTO coded VALUES ('b', 2); UPDATE coded SET code = 'c' WHERE code = 'a';
        CREATE TABLE eu.fresh (id int PRIMARY KEY); INSERT INTO eu.fresh VALUES (1);
        ALTER TABLE scratch SET LOGGED; ALTER TABLE parent RENAME TO mother; DROP TABLE us.orders",
    );
    for table in ["coded", "log", "scratch", "mother"] {
        rig.shares(table);
    }
    assert_eq!(rig.ends("parent"), "it was renamed to public.mother");
    assert_eq!(rig.ends("us.orders"), "it was dropped");

    rig.confirm(&["the table eu.fresh"]);
    rig.shares_as("fresh", "TABLE eu.fresh");
    rig.alter("CREATE TABLE us.orders (id int PRIMARY KEY); INSERT INTO us.orders VALUES (2)");
    rig.shares("us.orders");
    rig.share(&["--all-tables"]);
    rig.confirm(&["the table us.child"]);
    rig.shares_as("child", "TABLE us.child");
    assert_eq!(rig.check_source().1, Some(0));
}

#[test]
#[ignore = "long: further kinds of migration"]
fn a_large_row_is_split_without_doubling_bytea_and_its_pieces_go_with_it() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter(
        "CREATE TABLE t (id int PRIMARY KEY, state text, scan bytea);
        INSERT INTO t VALUES (1, 'copied', decode(repeat('00ff', 100000), 'hex'))",
    );
    rig.share_until_ready(&["--tables", "t"]);
    assert_eq!(rig.stored("piece/").len(), 2);
    // The stream omits the unchanged long value, so it is read from the pieces.
    rig.alter("UPDATE t SET state = 'moved', id = 2");
    rig.until("the moved row", |rig| !rig.stored("table/t/2").is_empty());
    let row = rig.done(&["row", "alice.t", "2", "--proof", "p", "--dir", rig.reader()]);
    let scan = format!("\\x{}", "00ff".repeat(100_000));
    let want = json!({"id": "2", "state": "moved", "scan": scan});
    assert!(serde_json::from_str::<Value>(&row).is_ok_and(|row| row == want));
    let verify = [
        "verify",
        "--genesis",
        "genesis.json",
        "--proof",
        "p",
        "-o",
        "json",
    ];
    let report: Value = serde_json::from_str(&rig.done(&verify)).expect("a report");
    let disclosed = report["disclosed"].as_str().expect("the row");
    assert!(serde_json::from_str::<Value>(disclosed).is_ok_and(|row| row == want));
    assert_eq!(rig.check_source().1, Some(0));

    rig.share(&["--tables", "t"]);
    rig.alter("UPDATE t SET scan = ''");
    rig.shares("t");
    assert_eq!(
        (rig.stored("piece/").len(), rig.stored("large/").len()),
        (0, 0)
    );
    let tail = ["tail", "--from", "0", "--format", "cloudevents", "--rows"];
    let events = rig.done(&[&tail[..], &["--dir", rig.reader()]].concat());
    let last = serde_json::from_str::<Value>(events.lines().last().expect("events"));
    assert!(last.is_ok_and(|event| event["data"]["before"] == want));
}
