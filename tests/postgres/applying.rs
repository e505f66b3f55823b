//! How `apply` protects, checks and reloads its copies, records history, and is upgraded.

use consortium::tables::{LargeRow, Row, Schema};
use serde_json::json;

use super::destination::{position, put, schema};
use super::postgres::run;
use super::tables::MEMBERS;
use super::{alone, assert_says, destination_of, pair, rig_of, servers, with_ledger};

#[test]
fn a_copy_is_read_only_and_one_that_was_changed_is_found_named_and_filled_again() {
    let Some(mut rig) = alone() else { return };
    rig.alter(
        "CREATE TABLE t (id int PRIMARY KEY, a text);
        INSERT INTO t SELECT id, 'first' FROM generate_series(1, 2500) id",
    );
    rig.share_until_ready(&["--tables", "t", "--progress", "json"]);
    rig.apply(&["--progress", "json"]);
    rig.equal("t");
    assert_says(&rig.log("share"), r#""progress":"copy""#);
    assert_says(&rig.log("apply"), r#""progress":"fill""#);
    for change in [
        "DELETE FROM alice.t",
        "TRUNCATE alice.\"t/rows\"",
        "INSERT INTO alice.t VALUES (0)",
    ] {
        rig.rejects(change, "alice.t/rows is read-only");
    }
    let past_the_guard = "SET consortium.applies = on;";
    rig.local(&format!(
        "{past_the_guard} DELETE FROM alice.t WHERE id = 17;
        UPDATE alice.t SET a = 'forged' WHERE id = 2000; INSERT INTO alice.t VALUES (9999)"
    ));
    let (checked, code) = rig.check();
    let want = json!({"17": "missing", "2000": "changed", "9999": "not on the ledger"});
    assert_eq!((&checked[0]["differences"], code), (&want, Some(4)));

    rig.alter("UPDATE t SET a = 'second' WHERE id IN (16, 17, 18)");
    rig.pauses("alice", "the copy has diverged: it lacks the row 17");
    assert_eq!(rig.local("SELECT a FROM alice.t WHERE id = 16"), "first");
    rig.apply(&["--again"]);
    rig.equal("t");
    rig.local(&format!(
        "{past_the_guard} INSERT INTO alice.t VALUES (3000)"
    ));
    rig.alter("INSERT INTO t VALUES (3000)");
    rig.pauses("alice", "Key (id)=(3000) already exists");
    // A copy that is dropped is loaded again, without a restart.
    rig.local("DROP TABLE alice.\"t/rows\" CASCADE");
    rig.equal("t");
}

#[test]
fn history_reads_a_table_as_it_was_and_knows_where_it_has_a_gap() {
    let Some(mut rig) = pair() else { return };
    rig.alter("CREATE TABLE t (id int PRIMARY KEY, a text)");
    rig.share(&["--tables", "t"]);
    rig.apply(&["--history"]);
    let mut heights = Vec::new();
    for change in [
        "INSERT INTO t VALUES (1, 'due'), (2, 'due'), (3, 'due')",
        "UPDATE t SET a = 'paid' WHERE id = 1",
        "DELETE FROM t WHERE id = 2",
        "UPDATE t SET a = 'late' WHERE id = 3",
    ] {
        rig.wait_for_log("share", "alice shares");
        rig.alter(change);
        rig.equal("t");
        heights.push(rig.local("SELECT max(height) FROM consortium.history"));
    }
    rig.kill("apply");
    rig.alter(
        "UPDATE t SET a = 'missed' WHERE id = 1; DELETE FROM t WHERE id = 3;
        UPDATE t SET a = 'last' WHERE id = 1",
    );
    rig.prints(&["row", "alice.t", "1", "--dir", "bob"], "last");
    rig.apply(&[]);
    assert_says(&rig.stopped("apply"), "add --history");
    rig.apply(&["--history", "--again"]);
    rig.equal("t");

    let as_of = |moment: &str| {
        let table = format!("consortium.as_of(null::alice.t, {moment})");
        rig.bob.try_sql(
            "bob",
            &format!("SELECT string_agg(t::text, '' ORDER BY id) FROM {table} t"),
        )
    };
    let wants = [
        "(1,due)(2,due)(3,due)",
        "(1,paid)(2,due)(3,due)",
        "(1,paid)(3,due)",
    ];
    for (height, want) in heights.iter().zip(wants) {
        let time = format!("(SELECT max(time) FROM consortium.history WHERE height = {height})");
        assert_eq!(
            [as_of(height), as_of(&time)],
            [Ok(want.into()), Ok(want.into())]
        );
    }
    assert_eq!(as_of("now()"), Ok("(1,last)".into()));
    assert_says(
        &as_of(&heights[3]).expect_err("versions were missed"),
        "has a gap",
    );
    let versions = "SELECT version, signer, value ->> 'a' FROM consortium.history \
        WHERE key = '1' ORDER BY version";
    assert_eq!(
        rig.local(versions),
        "1|alice|due\n2|alice|paid\n4|alice|last"
    );

    // With a bounded history, a deleted row leaves the ledger. If it returns, its numbers continue.
    let shorten = "space change _tables/alice/ --keep-for 1s --vote --dir alice";
    let proposed = rig.json(&Vec::from_iter(shorten.split(' ')));
    let ballot = proposed["ballot"].as_str().expect("a ballot");
    let history = ["history", "_tables/alice/table/t/2", "--dir", "bob"];
    rig.done(&history);
    for voter in rig.members_among(&["bob", "carol"]) {
        rig.succeeds(&["ballot", "approve", ballot, "--dir", voter]);
    }
    rig.until("the marker to expire", |rig| {
        rig.done(&["submit", "--dir", "bob", "put", "tick", "tock"]);
        run(&mut rig.command(&history)).is_err()
    });
    rig.alter("INSERT INTO t VALUES (2, 'again')");
    rig.equal("t");
    let versions = "SELECT version, value ->> 'a' FROM consortium.history \
        WHERE key = '2' ORDER BY version";
    assert_eq!(rig.local(versions), "1|due\n2|\n3|again");
}

#[test]
#[ignore = "long: further ways to fill and check a copy"]
fn two_share_both_ways_and_nothing_comes_back_nor_what_is_not_published() {
    let Some(mut rig) = rig_of(&["alice", "bob", "carol"]) else {
        return;
    };
    rig.alter(
        "CREATE TABLE t (id int PRIMARY KEY, a text, secret text);
        ALTER TABLE t ALTER a SET STORAGE EXTERNAL;
        INSERT INTO t VALUES (1, 'one', 'hidden'), (-1, 'hidden', 'hidden'),
            (-3, repeat('long', 3000), 'hidden');
        CREATE PUBLICATION chosen FOR TABLE t (id, a) WHERE (id > 0)",
    );
    rig.local("CREATE TABLE t (id int PRIMARY KEY); CREATE PUBLICATION whole FOR ALL TABLES");
    let (alice, bob) = (rig.alice.url("alice"), rig.bob.url("bob"));
    rig.done(&["client", "add", "erp", "--dir", "bob"]);
    let as_client = [
        "share",
        &bob,
        "--publication",
        "whole",
        "--key",
        "erp",
        "--dir",
        "bob",
    ];
    rig.start("back", &as_client);
    rig.start("forth", &["apply", &alice, "--dir", "alice", "--history"]);
    rig.share(&["--publication", "chosen"]);
    rig.apply(&["--history"]);
    rig.arrives("EXISTS (SELECT FROM alice.t)");
    rig.alter("INSERT INTO t VALUES (-2, 'hidden', ''), (2, 'two', 'hidden')");
    rig.arrives("(SELECT string_agg(t::text, '' ORDER BY id) FROM alice.t t) = '(1,one)(2,two)'");
    // The log does not repeat a long value for a row that comes into the filter.
    rig.alter("UPDATE t SET id = 3 WHERE id = -3");
    rig.arrives("(SELECT length(a) FROM alice.t WHERE id = 3) = 12000");
    rig.local("INSERT INTO t VALUES (7)");
    rig.until("bob's row", |rig| {
        rig.alice
            .comes_true("alice", "EXISTS (SELECT FROM bob.t)", 1)
    });
    let all = "SELECT owner, key, signer FROM consortium.history";
    assert_eq!(rig.alter(all), "bob|7|bob/erp");
    let events = rig.done(&["tail", "--from", "0", "--dir", "alice"]);
    assert!(
        !events.contains("hidden") && !events.contains("consortium"),
        "{events}"
    );
    rig.start(
        "loop",
        &["share", &bob, "--tables", "alice.t", "--dir", "carol"],
    );
    assert_says(&rig.stopped("loop"), "no table alice.t that can be shared");
}

#[test]
fn who_was_away_while_its_events_were_pruned_is_filled_from_the_state() {
    let Some(rig) = servers() else { return };
    let mut rig = with_ledger(rig, &["alice"], &["--checkpoint-blocks", "8"]);
    rig.alter("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)");
    rig.replicate("t");
    rig.kill("apply");
    let next = rig.local("SELECT next FROM consortium.position");
    rig.alter("UPDATE t SET id = 3 WHERE id = 1");
    let padding = "x".repeat(100_000);
    rig.until("pruned events", |rig| {
        rig.done(&["submit", "--dir", rig.reader(), "put", "padding", &padding]);
        let asked = run(&mut rig.command(&["tail", "--from", &next, "--dir", rig.reader()]));
        asked.is_err_and(|why| why.contains("pruned"))
    });
    rig.apply(&[]);
    rig.equal("t");
}

#[test]
#[ignore = "long: further ways to fill and check a copy"]
fn copies_that_the_ledger_does_not_have_are_found_and_dropped() {
    let Some(mut rig) = alone() else { return };
    let table = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";
    rig.alter(table);
    rig.replicate("t");
    rig.kill("apply");
    // What invented events left behind: a table of a member that shares, and of one that does not.
    rig.local(
        "CREATE SCHEMA carol;
        CREATE TABLE alice.invented (id int); CREATE TABLE carol.t (id int);
        CREATE TABLE alice.notes (id int);
        CREATE TRIGGER consortium_copy BEFORE INSERT ON alice.invented
            EXECUTE FUNCTION consortium.refuse();
        CREATE TRIGGER consortium_copy BEFORE INSERT ON carol.t
            EXECUTE FUNCTION consortium.refuse();
        INSERT INTO consortium.sources SELECT 'carol', state, 'carol' FROM consortium.sources",
    );
    let (checked, code) = rig.check();
    let tables = checked.as_array().expect("a list").iter();
    let differing = tables.filter(|table| table["differences_count"] != 0);
    let differing: Vec<_> = differing.map(|table| &table["table"]).collect();
    assert_eq!(differing, ["alice.invented", "carol.t"]);
    assert_eq!(code, Some(4));

    rig.apply(&["--again"]);
    rig.arrives("to_regclass('alice.invented') IS NULL AND to_regclass('carol.t') IS NULL");
    assert_eq!(rig.check().1, Some(0));
    let own = rig.local("SELECT count(*) FROM alice.notes");
    assert_eq!(own, "0", "a table that is not a copy stays");
}

#[test]
#[ignore = "long: further ways to fill and check a copy"]
fn an_older_state_replaces_the_copies_only_on_request_and_if_it_is_current() {
    let Some(mut rig) = rig_of(&MEMBERS) else {
        return;
    };
    let table = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";
    rig.alter(table);
    rig.replicate("t");
    rig.kill("share");
    // To `apply`, this looks the same as a member that proves an old state.
    let move_ahead = "UPDATE consortium.position SET next = 1000000";
    let (refusal, is_ahead) = (
        "is older than the copies",
        "SELECT next = 1000000 FROM consortium.position",
    );
    rig.kill("apply");
    rig.local(move_ahead);
    // Turning the history on needs a fill, as pruned events do.
    rig.apply(&["--history"]);
    rig.wait_for_log("apply", refusal);
    assert_eq!(rig.local(is_ahead), "t");
    rig.apply(&["--again"]);
    rig.arrives(&format!("NOT ({is_ahead})"));

    for name in ["apply", "alice", "carol"] {
        rig.kill(name);
    }
    let check = ["apply", &rig.bob.url("bob"), "--dir", "bob", "--check"];
    let not_current = "no quorum has confirmed";
    rig.until("a check that is refused", |rig| {
        run(&mut rig.command(&check)).is_err_and(|said| said.contains(not_current))
    });
    rig.local(move_ahead);
    rig.apply(&["--again"]);
    rig.wait_for_log("apply", not_current);
    assert_eq!(rig.local(is_ahead), "t");
}

#[test]
fn a_database_that_is_not_utf8_is_refused() {
    let Some(mut rig) = destination_of(&["alice"]) else {
        return;
    };
    for encoding in ["SQL_ASCII", "LATIN1"] {
        let create = format!("CREATE DATABASE bob ENCODING '{encoding}' TEMPLATE template0");
        rig.bob.sql("postgres", "DROP DATABASE bob WITH (FORCE)");
        rig.bob.sql("postgres", &create);
        rig.apply(&[]);
        assert_says(&rig.stopped("apply"), &format!("the encoding {encoding}"));
    }
}

#[test]
fn the_state_of_the_first_release_continues_in_the_middle_of_a_large_row() {
    let Some(mut rig) = destination_of(&["carol"]) else {
        return;
    };
    let old = schema(&[("id", "integer"), ("a", "text")]);
    rig.create_space("carol");
    rig.writes(
        "carol",
        &[put("schema/t", &old), put("table/t/1", json!({"id": "1"}))],
    );
    rig.apply(&["--history"]);
    rig.copy_is("carol.t", "(1,)");
    let read = Schema::read(old.to_string().as_bytes()).expect("a valid schema");
    let row = Row::new(&read, [Some("2"), Some("long")]);
    let (head, pieces) = LargeRow::split(&row, 7, 1000).expect("a small row");
    let piece = str::from_utf8(&pieces[0]).expect("this row is ASCII");
    rig.writes(
        "carol",
        &[put("piece/7/0", piece), put("position", position(true))],
    );
    rig.arrives("EXISTS (SELECT FROM consortium.pieces)");
    rig.kill("apply");

    // This is what the first release stores after the same events. It ignores the piece.
    let state = json!({
        "position": position(false), "height": 1, "schemas": {"t": old},
        "waiting": {"parts": 0, "rows": 0, "schemas": {}, "is_fill": false},
    });
    rig.local(&format!(
        "DROP TABLE consortium.copies, consortium.backlog, consortium.pieces,
            consortium.dropped_values CASCADE;
        DROP FUNCTION consortium.reject, consortium.is_valid;
        ALTER TABLE consortium.sources DROP schema_name, DROP height, DROP paused, DROP heard_at;
        UPDATE consortium.sources SET state = '{state}';
        CREATE ROLE reader; GRANT USAGE ON SCHEMA consortium, carol TO reader;
        GRANT SELECT ON ALL TABLES IN SCHEMA consortium TO reader"
    ));
    let head = String::from_utf8(head.to_json()).expect("JSON");
    rig.writes(
        "carol",
        &[put("table/t/2", head), put("position", position(false))],
    );
    rig.apply(&["--history"]);
    rig.copy_is("carol.t", "(1,)(2,long)");
    let as_of = "SET ROLE reader; SELECT max(a) FROM consortium.as_of(null::carol.t, now())";
    assert_eq!(rig.local(as_of), "long");
    assert_eq!(rig.local("SELECT count(*) FROM consortium.gaps"), "0");
    assert_eq!(rig.check().1, Some(0));
}

#[test]
#[ignore = "long: further ways to fill and check a copy"]
fn a_transaction_of_many_buffered_batches_is_written_in_order() {
    let Some(mut rig) = alone() else { return };
    rig.alter("CREATE TABLE t (id int PRIMARY KEY, body text)");
    rig.replicate("t");
    // Each `INSERT` of 75 rows fills a batch. Only the second batch has a row in pieces.
    rig.alter(
        "BEGIN; INSERT INTO t SELECT id, repeat('a', 60000) FROM generate_series(1, 75) id;
        UPDATE t SET body = 'second' WHERE id <= 10; DELETE FROM t WHERE id BETWEEN 11 AND 20;
        INSERT INTO t VALUES (0, repeat('large', 60000));
        INSERT INTO t SELECT id, repeat('b', 60000) FROM generate_series(76, 150) id;
        UPDATE t SET body = 'third' WHERE id <= 5 AND id > 0; INSERT INTO t VALUES (11, 'again');
        COMMIT",
    );
    rig.arrives("(SELECT count(*) FROM alice.t) = 142");
    rig.equal("t");
}
