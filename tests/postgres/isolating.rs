//! One member's invalid data or name affects only the copies of that member's tables.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use consortium::tables::{LargeRow, Row, Schema, TABLES_EVER_MAX};
use serde_json::json;

use super::destination::{delete, keyless_schema, position, put, schema};
use super::postgres::run;
use super::source::Session;
use super::{Rig, alone, assert_says, destination_of};

/// Creates the spaces of alice and carol, and alice's table `t`.
fn two_members() -> Option<Rig> {
    two_members_among(&["alice", "carol"])
}

fn two_members_among(needed: &[&str]) -> Option<Rig> {
    let rig = destination_of(needed)?;
    rig.create_space("alice");
    rig.create_space("carol");
    rig.writes("alice", &[put("schema/t", schema(&[("id", "integer")]))]);
    Some(rig)
}

/// Checks that a new row of alice reaches its copy.
fn alice_continues(rig: &mut Rig, id: usize) {
    let row = json!({"id": id.to_string()});
    rig.writes("alice", &[put(&format!("table/t/{id}"), row)]);
    rig.arrives(&format!("EXISTS (SELECT FROM alice.t WHERE id = {id})"));
}

fn metrics(rig: &Rig) -> String {
    let said = rig.log("apply");
    let after = said.split("metrics at http://").nth(1).expect("an address");
    let address = after.split('/').next().expect("an address");
    let mut stream = TcpStream::connect(address).expect("it listens");
    let request = b"GET /metrics HTTP/1.0\r\n\r\n";
    stream.write_all(request).expect("it reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("it responds");
    response
}

#[test]
fn a_bad_row_pauses_only_its_owner_until_it_is_corrected() {
    // Bob is a member, because his `status` must report the pause.
    let Some(mut rig) = two_members_among(&["alice", "bob", "carol"]) else {
        return;
    };
    let columns = schema(&[
        ("id", "integer"),
        ("at", "timestamp with time zone"),
        ("price", "numeric(9,2)"),
        ("code", "character varying(3)"),
    ]);
    rig.writes("carol", &[put("schema/t", columns)]);
    rig.apply(&["--history", "--metrics", "127.0.0.1:0"]);
    let head = json!({"": {"id": 1, "pieces": 2, "digest": "0"}}).to_string();
    let bad_rows = [
        (
            r#"{"id":"1","at":"now"}"#,
            "the value 'now' in the column at",
        ),
        (r#"{"id":"1","price":"0.004"}"#, "the value '0.004'"),
        (r#"{"id":"1","code":"long"}"#, "the value 'long'"),
        (r#"{"id":"1","price":"x"}"#, "invalid input syntax"),
        (r#"{"id":"2"}"#, "do not match its key"),
        (r#"{"id":"1","other":"\u0000"}"#, "not a JSON object"),
        (&head[..], "a piece of the row is missing"),
    ];
    for (n, (row, why)) in bad_rows.into_iter().enumerate() {
        rig.writes("carol", &[put("table/t/1", row)]);
        rig.pauses("carol", why);
        alice_continues(&mut rig, n);
    }
    assert_says(&metrics(&rig), "consortium_apply_paused_members 1");
    rig.until("a line in status", |rig| {
        let status = rig.done(&["status", "--dir", "bob"]);
        status.contains("the tables of carol are paused")
    });
    rig.writes("carol", &[put("table/t/2", json!({"id": "2"}))]);
    rig.writes("carol", &[put("table/t/\0", "[")]);
    rig.restart("apply");
    alice_continues(&mut rig, 100);
    rig.copy_is("carol.t", "");
    assert_eq!(rig.check().1, Some(1));

    let corrected = put("table/t/1", json!({"id": "1", "price": "0.01"}));
    rig.writes("carol", &[corrected, delete("table/t/\0")]);
    rig.copy_is("carol.t", "(1,,0.01,)(2,,,)");
    rig.wait_for_log("apply", "the tables of carol have resumed");
    rig.copy_is("consortium.backlog", "");
    assert_eq!(rig.check().1, Some(0));
    // The history has every version, and no invalid one makes `as_of` fail or depend on the time.
    let history = "SELECT count(*), count(at) FROM consortium.history h
        LEFT JOIN LATERAL consortium.as_of(null::carol.t, h.height) t ON t.id = 1
        WHERE owner = 'carol' AND key = '1'";
    assert_eq!(rig.local(history), "8|0");
}

#[test]
#[ignore = "long: further faults of one owner"]
fn invalid_definitions_pause_only_their_owner_in_a_reload_and_in_the_stream() {
    let Some(mut rig) = two_members() else { return };
    rig.local("CREATE TABLE own (id int)");
    let with = |name, kind| put("schema/t", schema(&[(name, kind)]));
    let injection = with("id", "integer); DROP TABLE public.own; --");
    rig.writes("carol", &[injection, put("table/a\n/1", "{}")]);
    rig.apply(&[]);
    rig.pauses("carol", "is not one that can be shared");
    for (n, (write, why)) in [
        (with("ctid", "integer"), "conflicts with a system column"),
        (with("id", "json"), "no default operator class"),
        (
            put("position", "{"),
            "the position on the ledger is invalid",
        ),
    ]
    .into_iter()
    .enumerate()
    {
        rig.writes("carol", &[write]);
        rig.pauses("carol", why);
        alice_continues(&mut rig, n);
    }
    let totals = json!({"rows": 0, "bytes": 0, "held": 0});
    let position = json!({"source": "\0", "run": 1, "step": 1, "lsn": 1, "totals": totals});
    let row = put("table/t/1", json!({"id": "1"}));
    rig.writes(
        "carol",
        &[put("position", position), delete("schema/t"), row],
    );
    rig.pauses("carol", "carol.t");
    rig.writes("carol", &[with("id", "integer"), put("table/u/1", "{}")]);
    rig.pauses("carol", "carol.u: it has rows but no schema");
    rig.writes("carol", &[delete("table/u/1")]);
    rig.copy_is("carol.t", "(1)");
    rig.copy_is("own", "");
    assert_eq!(rig.check().1, Some(0));

    let tail = ["tail", "--from", "0", "--format", "cloudevents", "--rows"];
    let events = rig.done(
        &[
            &tail[..],
            &["--prefix", "_tables/alice/", "--dir", rig.reader()],
        ]
        .concat(),
    );
    assert_eq!(events.lines().count(), 3, "carol's schema ends no feed");
    let forged = json!({"put": {"key": "_tables/alice/table/t/9", "value": "{}"}});
    let forged = json!({"transact": {"do": [forged]}}).to_string();
    let submit = ["submit", "--dir", "carol", "--as", "carol", &forged];
    assert!(run(&mut rig.command(&submit)).is_err());

    rig.writes("carol", &[put("table/t/2", "[")]);
    rig.apply(&["--except", "carol"]);
    alice_continues(&mut rig, 100);
    rig.copy_becomes("carol.t", "excluded");
    assert_eq!(rig.check().1, Some(0));
}

#[test]
#[ignore = "long: further faults of one owner"]
fn small_operations_of_a_member_cannot_fill_the_disk_or_prevent_a_check() {
    let Some(mut rig) = two_members() else { return };
    rig.writes("carol", &[put("position", position(true))]);
    rig.apply(&[]);
    alice_continues(&mut rig, 1);
    let (checked, code) = rig.check();
    let found = json!([checked[0]["rows"], checked[1]["paused"], code]);
    assert_eq!(
        found,
        json!([1, "the last changes of carol are incomplete", 1])
    );

    // Values that are dropped again and again are saved once.
    let wide = schema(&[("id", "integer"), ("a", "integer")]);
    let narrow = put("schema/t", schema(&[("id", "integer")]));
    let row = |a: &str| put("table/t/1", json!({"id": "1", "a": a}));
    rig.writes(
        "carol",
        &[put("position", position(false)), row("7"), narrow.clone()],
    );
    for _ in 0..2 {
        rig.writes("carol", &[put("schema/t", &wide)]);
        rig.copy_is("carol.t", "(1,7)");
        rig.writes("carol", std::slice::from_ref(&narrow));
        rig.copy_is("carol.t", "(1)");
    }
    rig.copy_is("(SELECT value FROM consortium.dropped_values)", "(7)");

    // A long invalid value is not written to the server's log.
    rig.writes("carol", &[put("schema/t", &wide), row(&"x".repeat(50_000))]);
    rig.pauses("carol", "in the column a of the row 1");
    let log = fs::read_to_string(rig.bob.socket().join("log")).expect("the server has a log");
    assert!(!log.contains(&"x".repeat(200)));

    // Reloading a table stores a large row once, however many rows claim its pieces.
    let keyless = keyless_schema("a");
    let read = Schema::read(keyless.to_string().as_bytes()).expect("a valid schema");
    let (head, pieces) = LargeRow::split(&Row::new(&read, [Some("long")]), 7, 99).expect("a row");
    let head = String::from_utf8(head.to_json()).expect("JSON");
    let piece = put("piece/7/0", str::from_utf8(&pieces[0]).expect("ASCII"));
    let table = put("schema/u", keyless);
    rig.writes("carol", &[row("7"), table, piece, put("table/u/1", &head)]);
    rig.copy_is("carol.u", "(long)");
    rig.local("DROP TABLE carol.\"u/rows\" CASCADE");
    rig.writes("carol", &[put("table/u/2", &head)]);
    rig.pauses("carol", "its pieces belong to another row");

    let tables = Vec::from_iter((0..TABLES_EVER_MAX).map(|n| put(&format!("schema/t{n}"), "")));
    for tables in tables.chunks(256) {
        rig.writes("carol", tables);
    }
    rig.pauses("carol", "more than 1024 tables");
    let count = "SELECT count(*) FROM consortium.copies WHERE owner = 'carol'";
    assert_eq!(rig.local(count), "1024");
    alice_continues(&mut rig, 2);
}

#[test]
#[ignore = "long: further faults of one owner"]
fn a_lock_or_a_constraint_on_one_copy_does_not_stall_the_others() {
    let Some(mut rig) = two_members() else { return };
    let with = |name| put("schema/t", schema(&[("id", "integer"), (name, "text")]));
    rig.writes("carol", &[with("a")]);
    rig.apply(&[]);
    rig.copy_is("carol.t", "");
    let mut reader = Session::open_at(&rig.bob, "bob", "BEGIN; TABLE carol.t");
    rig.writes("carol", &[with("b")]);
    rig.pauses("carol", "lock timeout");
    alice_continues(&mut rig, 1);
    reader.run("COMMIT");
    rig.copy_is("(SELECT b FROM carol.t)", "");

    rig.local("ALTER TABLE carol.\"t/rows\" ADD CONSTRAINT own UNIQUE (b) INITIALLY DEFERRED");
    let row = |id: &str| put(&format!("table/t/{id}"), json!({"id": id, "b": "same"}));
    rig.writes("carol", &[row("1"), row("2")]);
    rig.pauses("carol", "constraint \"own\"");
    alice_continues(&mut rig, 2);
    rig.local("ALTER TABLE carol.\"t/rows\" DROP CONSTRAINT own");
    rig.copy_is("carol.t", "(1,same)(2,same)");
}

#[test]
#[ignore = "long: further faults of one owner"]
fn a_members_schema_hides_no_local_table_and_can_be_given_another_name() {
    let Some(mut rig) = two_members() else { return };
    rig.local("CREATE SCHEMA carol");
    let table = put("schema/t", schema(&[("id", "integer")]));
    rig.writes("carol", &[table, put("table/t/1", json!({"id": "1"}))]);
    rig.apply(&["--history"]);
    rig.pauses("carol", "it exists and was not created for that member");
    rig.local("BEGIN; CREATE ROLE carol; DROP SCHEMA carol; COMMIT");
    rig.pauses("carol", "a role has that name");
    rig.local(r#"BEGIN; ALTER DATABASE bob SET search_path = "A b", Carol; DROP ROLE carol; END"#);
    rig.pauses("carol", "it is on a search path");
    rig.pauses("carol", "--schema carol=NAME");
    alice_continues(&mut rig, 1);

    rig.local("CREATE ROLE alice");
    rig.apply(&["--history", "--schema", "carol=from_carol"]);
    rig.copy_is("from_carol.t", "(1)");
    rig.wait_for_log("apply", "the tables of alice can hide local tables");
    rig.apply(&["--history", "--schema", "alice=from_carol"]);
    assert_says(&rig.stopped("apply"), "reserved or in use");
    // An existing schema is renamed, and earlier choices are remembered.
    rig.apply(&["--history", "--schema", "alice=from_alice"]);
    rig.writes("carol", &[put("table/t/2", json!({"id": "2"}))]);
    rig.copy_is("from_carol.t", "(1)(2)");
    rig.copy_is("consortium.as_of(null::from_alice.t, now())", "(1)");
    assert_eq!(rig.local("SELECT to_regnamespace('alice')"), "");
}

#[test]
#[ignore = "long: further faults of one owner"]
fn a_value_of_a_newer_server_is_reported_with_both_versions() {
    let Some(mut rig) = alone() else { return };
    rig.alter("CREATE TABLE t (id int PRIMARY KEY, span interval); INSERT INTO t VALUES (1)");
    rig.replicate("t");
    rig.kill("share");
    let ours = rig.local("SELECT :SERVER_VERSION_NUM / 10000");
    let position = rig.done(&["get", "_tables/alice/position", "--dir=alice"]);
    let position = position.replace(&format!(r#""postgres":{ours}"#), r#""postgres":99"#);
    let row = r#"{"id":"2","span":"1 aeon"}"#;
    rig.writes("alice", &[put("position", position), put("table/t/2", row)]);
    rig.pauses(
        "alice",
        &format!("PostgreSQL 99, and this server runs PostgreSQL {ours}"),
    );
}
