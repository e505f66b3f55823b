//! How the copies follow migrations of the source's tables without an operator.

use std::process::Stdio;

use serde_json::{Value, json};

use super::destination::{delete, put, schema};
use super::source::Session;
use super::{Rig, alone, assert_says, destination_of};

const CREATE: &str = "CREATE TABLE @ (id int PRIMARY KEY, a int, b varchar(9), c boolean);
    INSERT INTO @ VALUES (1, 10, 'one', true), (2, 20, '2', NULL);";

/// Migrations of a table `@`, each in two steps.
const MIGRATIONS: [[&str; 2]; 12] = [
    [
        "ALTER TABLE @ ADD d date",
        "ALTER TABLE @ ADD e text DEFAULT 'filled'",
    ],
    [
        "ALTER TABLE @ RENAME a TO d; ALTER TABLE @ RENAME id TO key",
        "UPDATE @ SET d = 0",
    ],
    [
        "ALTER TABLE @ RENAME a TO x; ALTER TABLE @ RENAME b TO a; ALTER TABLE @ RENAME x TO b",
        "INSERT INTO @ VALUES (3, 30, 'x')",
    ],
    [
        "ALTER TABLE @ DROP c",
        "ALTER TABLE @ ADD c int; INSERT INTO @ VALUES (3, 3, 3, 3)",
    ],
    [
        "ALTER TABLE @ ALTER b TYPE varchar(99), ALTER id TYPE bigint",
        "INSERT INTO @ VALUES (9876543210, 1, 'much longer than before')",
    ],
    [
        "ALTER TABLE @ ALTER c TYPE text",
        "ALTER TABLE @ ALTER c TYPE boolean USING c::boolean",
    ],
    [
        "ALTER TABLE @ ALTER a TYPE numeric(6,2)",
        "ALTER TABLE @ ALTER a TYPE int",
    ],
    [
        "ALTER TABLE @ ALTER b TYPE int USING length(b)",
        "ALTER TABLE @ ALTER a TYPE money",
    ],
    [
        "ALTER TABLE @ DROP CONSTRAINT @_pkey, ADD PRIMARY KEY (b, a)",
        "ALTER TABLE @ ALTER id DROP NOT NULL; INSERT INTO @ VALUES (NULL, 3, 'x')",
    ],
    [
        "ALTER TABLE @ ALTER id TYPE date USING date '2026-01-01' + id",
        "DELETE FROM @ WHERE a = 10",
    ],
    [
        "ALTER TABLE @ DROP CONSTRAINT @_pkey; INSERT INTO @ TABLE @",
        "ALTER TABLE @ ALTER a TYPE numeric(6,2); ALTER TABLE @ RENAME b TO d",
    ],
    ["ALTER TABLE @ DROP id", "ALTER TABLE @ ADD PRIMARY KEY (b)"],
];

fn for_all_tables(statements: impl Fn(usize) -> &'static str) -> String {
    let each = |n| statements(n).replace('@', &format!("t{n}")) + ";";
    (0..MIGRATIONS.len()).map(each).collect()
}

/// Waits until `copy` has the rows, column names and column order of alice's `table`.
fn same_as_source(rig: &mut Rig, table: &str, copy: &str) {
    let all = "SELECT string_agg(row_to_json(t)::text, '' ORDER BY t::text) FROM";
    let want = rig.alter(&format!("{all} {table} t"));
    rig.arrives(&format!("({all} {copy} t) = $rows${want}$rows$"));
}

#[test]
fn migrations_reach_the_copy_and_a_newcomer_with_history() {
    let Some(mut rig) = alone() else { return };
    rig.alter(&for_all_tables(|_| CREATE));
    rig.share(&["--schema", "public"]);
    rig.apply(&[]);
    rig.equal("t0");
    for step in [0, 1] {
        rig.alter(&for_all_tables(|n| MIGRATIONS[n][step]));
        // The other tables follow without a restart of `share`.
        let (adding, others): (Vec<_>, Vec<_>) = (0..MIGRATIONS.len()).partition(|n| {
            let migration = MIGRATIONS[*n][step];
            migration.starts_with("ALTER TABLE @ ADD") && !migration.contains("KEY")
        });
        for n in others {
            same_as_source(&mut rig, &format!("t{n}"), &format!("alice.t{n}"));
        }
        rig.confirm_all();
        for n in adding {
            same_as_source(&mut rig, &format!("t{n}"), &format!("alice.t{n}"));
        }
    }
    assert_eq!(rig.check().1, Some(0));
    assert!(!rig.log("apply").contains("paused"), "{}", rig.log("apply"));
    let dropped = "SELECT key, value FROM consortium.dropped_values WHERE name = 't3'";
    assert_eq!(rig.local(dropped), "1|t");

    rig.kill("apply");
    rig.local("DROP SCHEMA alice, consortium CASCADE");
    rig.apply(&["--history"]);
    for n in 0..MIGRATIONS.len() {
        same_as_source(&mut rig, &format!("t{n}"), &format!("alice.t{n}"));
        let as_of = format!("consortium.as_of(null::alice.t{n}, 'infinity'::timestamptz)");
        same_as_source(&mut rig, &format!("t{n}"), &as_of);
    }
    // A renamed column has its old values, a new column has none, and an old value that does not
    // fit the current type is null.
    let first = "(SELECT min(height) FROM consortium.history WHERE name = '@')";
    for (table, rows) in [
        ("t1", "(1,10,one,t)(2,20,2,)"),
        ("t3", "(1,10,one,)(2,20,2,)"),
        ("t7", "(1,$10.00,,t)(2,$20.00,2,)"),
    ] {
        let first = first.replace('@', table);
        rig.copy_is(
            &format!("consortium.as_of(null::alice.{table}, {first})"),
            rows,
        );
    }
}

#[test]
#[ignore = "long: further changes that a copy follows"]
fn a_check_starts_again_if_a_copy_is_migrated_after_its_snapshot() {
    let Some(mut rig) = alone() else { return };
    // The check reads the tables in the order of their names.
    rig.alter(
        "CREATE TABLE early (id int PRIMARY KEY); INSERT INTO early VALUES (1);
        CREATE TABLE gate (id int PRIMARY KEY);
        CREATE TABLE late (id int, a int, b int); INSERT INTO late VALUES (1, 2, 3), (4, 5, 6)",
    );
    rig.share(&["--schema", "public"]);
    rig.apply(&[]);
    let all_current = "(SELECT count(*) FROM consortium.tables WHERE state = 'current') = 3";
    rig.arrives(all_current);
    // An operator's own column must not look like a migration, even if its type is a domain.
    rig.local("CREATE DOMAIN remark AS text; ALTER TABLE alice.\"gate/rows\" ADD note remark");

    for (migration, has_arrived) in [
        // This drops the column by which a copy without a key finds its rows.
        (
            "ALTER TABLE late ADD PRIMARY KEY (id)",
            r#"NOT EXISTS (SELECT FROM pg_attribute
                WHERE attrelid = 'alice."late/rows"'::regclass AND attname = 'consortium/key')"#,
        ),
        // This rewrites the copy, which then looks empty in an older snapshot.
        (
            "ALTER TABLE late ALTER a TYPE bigint",
            "EXISTS (SELECT FROM pg_attribute
                WHERE attrelid = 'alice.late'::regclass AND atttypid = 'bigint'::regtype)",
        ),
        // The old names now refer to other columns. The check has finished with `early`, and must
        // not delay its migration.
        (
            "BEGIN; ALTER TABLE late RENAME a TO x; ALTER TABLE late RENAME b TO a;
            ALTER TABLE late RENAME x TO b; ALTER TABLE early RENAME id TO c; COMMIT",
            "(SELECT min(a) = 3 AND min(c) = 1 FROM alice.late, alice.early)",
        ),
    ] {
        let mut gate = Session::open_at(&rig.bob, "bob", "BEGIN; LOCK alice.\"gate/rows\"");
        let mut command = rig.check_command();
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let check = command.spawn().expect("the check starts");
        rig.arrives(
            "EXISTS (SELECT FROM pg_locks WHERE relation = 'alice.\"gate/rows\"'::regclass
                AND mode = 'AccessShareLock' AND NOT granted)",
        );
        rig.alter(migration);
        rig.arrives(&format!("{has_arrived} AND {all_current}"));
        gate.run("COMMIT");

        let output = check.wait_with_output().expect("the check ends");
        assert_eq!(output.status.code(), Some(0), "{migration}: {output:?}");
        assert_says(&String::from_utf8_lossy(&output.stderr), "starts again");
        let checked: Value = serde_json::from_slice(&output.stdout).expect("a report");
        assert_eq!(checked[2]["rows"], 2, "{migration}");
    }
}

#[test]
#[ignore = "long: further objects of the application"]
fn views_on_a_copy_survive_with_their_privileges_and_other_obstacles_are_named() {
    let Some(mut rig) = alone() else { return };
    rig.alter(&CREATE.replace('@', "t"));
    rig.share(&["--tables", "t"]);
    rig.local("CREATE ROLE copier LOGIN; GRANT CREATE ON DATABASE bob TO copier");
    let url = rig.bob.url("bob") + "&user=copier";
    rig.apply_as("apply", &url, &[]);
    rig.equal("t");
    rig.local(
        "CREATE ROLE analyst; CREATE ROLE guest; CREATE ROLE reporter ROLE copier;
        GRANT CREATE ON SCHEMA public TO analyst, reporter;
        GRANT SELECT ON alice.t TO analyst, reporter;
        CREATE VIEW inner_view WITH (security_barrier) AS SELECT id, a, b, c FROM alice.t;
        ALTER VIEW inner_view OWNER TO analyst; GRANT SELECT (id) ON inner_view TO guest;
        CREATE VIEW outer_view AS SELECT v.a, t.b FROM inner_view v JOIN alice.t USING (id);
        ALTER VIEW outer_view OWNER TO reporter; GRANT SELECT ON inner_view TO reporter;
        GRANT SELECT ON outer_view TO guest WITH GRANT OPTION;
        COMMENT ON VIEW outer_view IS 'a view'; COMMENT ON COLUMN outer_view.a IS 'a column';
        CREATE INDEX ON alice.\"t/rows\" (a);
        ALTER DEFAULT PRIVILEGES FOR ROLE copier GRANT SELECT ON TABLES TO PUBLIC",
    );
    let properties = "SELECT relname, attname, relowner, reloptions, attacl,
            ARRAY(SELECT unnest(coalesce(relacl, acldefault('r', relowner)))::text ORDER BY 1),
            obj_description(c.oid), col_description(c.oid, attnum)
        FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
        WHERE relname IN ('inner_view', 'outer_view') ORDER BY 1, 2";
    let before = rig.local(properties);
    rig.alter("ALTER TABLE t ALTER a TYPE numeric(6,2), DROP c; ALTER TABLE t RENAME b TO name");
    rig.pauses("alice", "must be a member of the role that owns the view");
    rig.local("GRANT analyst TO copier");
    rig.copy_is("outer_view", "(10.00,one)(20.00,2)");
    assert_eq!(rig.local(properties), before);
    rig.wait_for_log("apply", "stays in the copy as \"c (dropped 4)\"");
    assert_eq!(rig.local("SELECT c FROM inner_view WHERE id = 1"), "t");

    rig.local(
        "CREATE MATERIALIZED VIEW totals AS SELECT sum(a) FROM alice.t;
        CREATE VIEW doubled AS SELECT a * 2 FROM alice.t; ALTER VIEW doubled OWNER TO analyst",
    );
    rig.alter("ALTER TABLE t ALTER a TYPE text");
    rig.pauses("alice", "materialized view public.totals");
    rig.local("DROP MATERIALIZED VIEW totals");
    rig.pauses("alice", "the view public.doubled cannot be recreated");
    rig.alter("UPDATE t SET a = 'text' WHERE id = 1");
    rig.copy_is("outer_view", "(10.00,one)(20.00,2)");
    rig.local("DROP VIEW doubled");
    rig.copy_is("outer_view", "(20.00,2)(text,one)");
    assert_eq!(rig.check().1, Some(0));
}

#[test]
fn a_table_that_is_no_longer_shared_keeps_its_rows_unless_asked_and_can_return() {
    let Some(mut rig) = alone() else { return };
    rig.alter(&(CREATE.replace('@', "t") + "CREATE PUBLICATION chosen FOR TABLE t"));
    rig.share(&["--publication", "chosen"]);
    rig.apply(&[]);
    rig.equal("t");
    rig.alter("ALTER PUBLICATION chosen DROP TABLE t");
    rig.copy_becomes("alice.t", "no longer shared");
    rig.wait_for_log("apply", "alice.t is no longer shared");
    rig.equal("t");
    let (checked, code) = rig.check();
    assert_eq!(
        (&checked[0]["state"], code),
        (&json!("no longer shared"), Some(0))
    );

    rig.apply(&["--drop-removed"]);
    rig.arrives("to_regclass('alice.t') IS NULL");
    // Only the difference is shared, so the other row has to come from the ledger.
    rig.alter("DELETE FROM t WHERE id = 1; ALTER PUBLICATION chosen ADD TABLE t");
    rig.equal("t");
    rig.alter("ALTER TABLE t DROP b");
    rig.equal("t");
    rig.copy_is("consortium.dropped_values", "");
    rig.copy_becomes("alice.t", "current");
}

#[test]
fn large_rows_and_tables_without_a_key_arrive_by_stream_and_by_reload() {
    let Some(mut rig) = alone() else { return };
    rig.alter(
        "CREATE TABLE scan (id int PRIMARY KEY, body bytea, note text);
        CREATE TABLE log (at int, page xml); ALTER TABLE log REPLICA IDENTITY FULL",
    );
    rig.share(&["--tables", "scan,log"]);
    rig.apply(&["--history"]);
    rig.equal("scan");
    rig.alter(
        "INSERT INTO scan SELECT n, decode(repeat('00ff', 150000), 'hex'), repeat('é', 1000)
            FROM generate_series(1, 2) n;
        UPDATE scan SET note = 'changed' WHERE id = 1;
        INSERT INTO log VALUES (1, NULL), (1, NULL), (2, E'\\n\\n<a/>')",
    );
    for arguments in [&["--history"][..], &["--history", "--again"]] {
        rig.apply(arguments);
        rig.wait_for_log("apply", "applies the shared tables");
        rig.equal("scan");
        rig.equal("log");
        assert_eq!(rig.check().1, Some(0));
    }
    rig.copy_is("consortium.pieces", "");
    let note = "SELECT note FROM consortium.as_of(null::alice.scan, now()) WHERE id = 1";
    assert_eq!(rig.local(note), "changed");
    rig.rejects("DELETE FROM alice.log", "read-only");
    rig.alter("TRUNCATE log; INSERT INTO log VALUES (1, NULL)");
    rig.equal("log");
}

#[test]
#[ignore = "long: further changes that a copy follows"]
fn a_row_of_8_mib_reaches_the_copy() {
    let Some(mut rig) = alone() else { return };
    rig.alter("CREATE TABLE scan (id int PRIMARY KEY, body bytea, note text)");
    rig.share(&["--tables", "scan"]);
    rig.apply(&[]);
    rig.copy_becomes("alice.scan", "current");
    let digest = rig.alter(
        "INSERT INTO scan SELECT 1, string_agg(sha256(int4send(n)), ''),
            string_agg(repeat(md5(n::text), 7), '') FROM generate_series(1, 1 << 15) n
        RETURNING (length(body) + length(note), md5(scan::text))",
    );
    assert_says(&digest, &format!("({},", 8 << 20));
    let copied = "(SELECT length(body) + length(note), md5(scan::text) FROM alice.scan)";
    rig.copy_is(copied, &digest);
}

#[test]
#[ignore = "long: further changes that a copy follows"]
fn a_copy_keeps_its_old_values_until_all_have_been_converted() {
    let Some(mut rig) = destination_of(&["carol"]) else {
        return;
    };
    let with = |kind| schema(&[("id", "integer"), ("a", kind)]);
    let row = |id: &str, a: &str| put(&format!("table/t/{id}"), json!({"id": id, "a": a}));
    let mut converting = with("numeric(6,2)");
    converting["converting"] = json!(["a"]);
    rig.create_space("carol");
    let schemas = [
        put("schema/t", with("integer")),
        put("schema/u", with("text")),
    ];
    rig.writes(
        "carol",
        &[&schemas[..], &[row("1", "10"), row("2", "20")]].concat(),
    );
    rig.apply(&[]);
    rig.copy_is("carol.t", "(1,10)(2,20)");
    rig.writes("carol", &[put("schema/t", converting), row("1", "10.00")]);
    rig.writes("carol", &[put("table/u/1", json!({"id": "1"}))]);
    rig.copy_is("carol.u", "(1,)");
    rig.copy_becomes("carol.t", "converting");
    rig.copy_is("carol.t", "(1,10)(2,20)");

    // The owner claims to have finished, but one row still has the text of an integer.
    rig.writes("carol", &[put("schema/t", with("numeric(6,2)"))]);
    rig.pauses("carol", "the value '20' in the column a of the row 2");
    rig.writes("carol", &[row("2", "20.00")]);
    rig.copy_is("carol.t", "(1,10.00)(2,20.00)");

    // The last values of a dropped column are saved even if they never reached the copy.
    let dropped = put("schema/t", schema(&[("id", "integer")]));
    rig.writes("carol", &[row("2", "2.22"), row("3", "3.33"), dropped]);
    rig.copy_is(
        "(SELECT key, value FROM consortium.dropped_values)",
        "(1,10.00)(2,2.22)(3,3.33)",
    );
}

#[test]
#[ignore = "long: further changes that a copy follows"]
fn migrations_that_the_first_release_of_share_wrote_are_followed() {
    let Some(mut rig) = destination_of(&["carol"]) else {
        return;
    };
    let first = schema(&[("id", "integer"), ("status", "text")]);
    let row = json!({"id": "1", "status": "due"});
    rig.create_space("carol");
    rig.writes("carol", &[put("schema/t", &first), put("table/t/1", &row)]);
    rig.apply(&["--history"]);
    rig.copy_is("carol.t", "(1,due)");
    // A rename that is undone before the rows have been compared.
    let renamed = schema(&[("id", "integer"), ("state", "text")]);
    rig.writes("carol", &[put("schema/t", renamed)]);
    rig.copy_is("carol.t", "(1,)");
    rig.writes("carol", &[put("schema/t", &first)]);
    rig.copy_is("carol.t", "(1,due)");
    // A new key, whose rows replace the old ones only in a later transaction.
    let mut rekeyed = first.clone();
    rekeyed["key"] = json!(["status"]);
    rig.writes("carol", &[put("schema/t", rekeyed)]);
    rig.writes("carol", &[delete("table/t/1"), put("table/t/due", &row)]);
    rig.writes(
        "carol",
        &[put("table/t/paid", json!({"id": "1", "status": "paid"}))],
    );
    rig.copy_is("carol.t", "(1,due)(1,paid)");
    // A new key in a transaction that deletes or replaces every row.
    let replaced = put("table/t/due", json!({"id": "due"}));
    let rekeyed = put("schema/t", schema(&[("id", "text"), ("status", "text")]));
    rig.writes("carol", &[rekeyed, replaced, delete("table/t/paid")]);
    rig.copy_is("carol.t", "(due,)");
}
