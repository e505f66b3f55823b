//! What goes on the ledger: types, kinds of change, sizes, and what `share` refuses.

use serde_json::{Value, json};

use super::postgres::run;
use super::source::Session;
use super::{alone, assert_says, statements};

/// A type, and values at its edges.
const TYPES: [(&str, [&str; 3]); 30] = [
    (
        "bigint",
        ["9223372036854775807", "-9223372036854775808", "0"],
    ),
    ("numeric(12,2)", ["1.10", "-0.01", "NaN"]),
    ("numeric", ["123456789012345678901.5", "1.000", "1e-30"]),
    ("float8", ["0.30000000000000004", "-0", "Infinity"]),
    ("real", ["1.1754944e-38", "NaN", "-Infinity"]),
    ("boolean", ["t", "f", "t"]),
    ("text", ["", "''\"\\\t\n\\N é😀", "null"]),
    ("varchar(3)", ["a", "   ", "%2F"]),
    ("char(3)", ["a", "", "abc"]),
    ("bytea", ["\\x00ff5c", "", "\\x27"]),
    (
        "timestamptz",
        ["2026-12-25 01:02:03.456789+05:30", "infinity", "-infinity"],
    ),
    (
        "timestamp(3)",
        ["2026-02-01 01:02:03.456", "0044-03-15 BC", "epoch"],
    ),
    ("date", ["0044-03-15 BC", "2026-02-01", "infinity"]),
    ("timetz", ["01:02:03+04", "24:00:00-12", "00:00Z"]),
    (
        "interval",
        ["-1 year 2 days -03:04:05.6", "0", "1 mon -1 day"],
    ),
    (
        "interval day to second(2)",
        ["1 02:03:04.56", "0", "-1 day"],
    ),
    ("uuid", ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"; 3]),
    ("json", ["{\"b\": 1,  \"a\": 1.0}", "\"text\"", "null"]),
    ("jsonb", ["{\"a\": [1, null]}", "\"\\\\u0000\"", "null"]),
    (
        "text[]",
        ["{a,NULL,\"NULL\",\"b \\\"c\"}", "{}", "[0:0]={x}"],
    ),
    ("int4[]", ["{{1,2},{3,4}}", "{}", "{NULL}"]),
    ("int4range", ["[1,5)", "empty", "(,)"]),
    ("inet", ["10.0.0.1", "::1/64", "10.0.0.0/8"]),
    ("macaddr", ["08:00:2b:01:02:03"; 3]),
    ("bit(3)", ["101", "000", "111"]),
    ("varbit", ["", "1", "0101"]),
    ("point", ["(1.5,-2)", "(0,0)", "(1e300,0)"]),
    ("tsvector", ["a:1 b:2A", "", "''x y''"]),
    ("mood", ["calm", "a, b", "calm"]),
    ("code", ["ab", "", "x"]),
];

#[test]
fn each_type_comes_back_the_same_by_copy_and_by_stream_whatever_the_servers_settings() {
    let Some(mut rig) = alone() else { return };
    let columns = TYPES
        .iter()
        .enumerate()
        .map(|(n, (kind, _))| format!("c{n} {kind}"));
    let insert = |first: usize| -> String {
        let row = |n: usize| {
            TYPES
                .map(|(_, values)| format!("'{}'", values[n]))
                .join(", ")
        };
        let row = |n| format!("INSERT INTO kinds VALUES ({}, {});", first + n, row(n));
        (0..3).map(row).collect::<String>() + &format!("INSERT INTO kinds VALUES ({first} + 3);")
    };
    rig.alter(&format!(
        r#"CREATE TYPE mood AS ENUM ('calm', 'a, b'); CREATE DOMAIN code AS varchar(2);
        CREATE TABLE kinds (id int PRIMARY KEY, {}); {}
        CREATE TABLE "Odd ""name""; --" ("k'\" text, at timestamptz, b bool, r int,
            twice int GENERATED ALWAYS AS (2 * r) STORED, PRIMARY KEY (b, "k'\", at));
        INSERT INTO "Odd ""name""; --" SELECT k, '2026-12-25 12:00Z', true, 1
            FROM unnest('{{a/b,a%2Fb,a,a.,B,é,""}}'::text[]) k;
        CREATE ROLE odd SUPERUSER LOGIN;
        ALTER ROLE odd SET datestyle = 'SQL, DMY'; ALTER ROLE odd SET timezone = 'Asia/Tokyo';
        ALTER ROLE odd SET intervalstyle = sql_standard; ALTER ROLE odd SET bytea_output = escape;
        ALTER ROLE odd SET extra_float_digits = -3;"#,
        columns.collect::<Vec<_>>().join(", "),
        insert(0),
    ));
    let (url, odd) = (
        rig.alice.url("alice") + "&user=odd",
        r#""Odd ""name""; --""#,
    );
    rig.start(
        "share",
        &[
            "share",
            &url,
            "--dir",
            "alice",
            "--tables",
            &format!("kinds,{odd}"),
        ],
    );
    rig.apply(&["--history"]);
    rig.equal("kinds");
    let change = format!(
        r#"{} UPDATE {odd} SET "k'\" = "k'\" || '/', r = 2"#,
        insert(10)
    );
    rig.alter(&change);
    rig.equal("kinds");
    rig.arrives(&format!("(SELECT sum(r) FROM alice.{odd}) = 14"));
    let (checked, code) = rig.check();
    assert_eq!(
        (&checked[0]["rows"], &checked[1]["rows"], code),
        (&json!(7), &json!(8), Some(0))
    );
    let differs = "SELECT count(*) FROM (SELECT t::text FROM alice.kinds t EXCEPT \
        SELECT t::text FROM consortium.as_of(null::alice.kinds, now()) t) missed";
    assert_eq!(rig.local(differs), "0");
    let key = ["t", "a/b/", "2026-12-25 12:00:00+00", "--dir", rig.reader()];
    let row = rig.done(&[&["row", r#"alice.Odd "name"; --"#], &key[..]].concat());
    assert_eq!(
        row,
        r#"{"k'\\":"a/b/","at":"2026-12-25 12:00:00+00","b":"t","r":"2"}"#
    );
}

#[test]
#[ignore = "long: further sizes and interruptions"]
fn many_rows_arrive_unchanged_whether_or_not_the_server_has_to_check_them() {
    let Some(mut rig) = alone() else { return };
    let columns = "note text, code varchar(4), fixed char(3), price numeric(9,2), free numeric, \
                   at timestamptz, local timestamp(2), day date, flag bool, id2 uuid, raw bytea";
    let rows = |table: &str, first: i32, price: &str| {
        format!(
            r"INSERT INTO {table} SELECT n,
                (ARRAY[E'a\tb\r\nc', '\N', '\.', '', 'é', null])[n % 6 + 1], n % 7 || ' ', 'ü',
                {price}, n / -7.0, timestamptz '2024-02-28' + n * interval '1:1:1.01001',
                timestamp '1999-12-31' + n * interval '1:1:1.55', date '0001-01-01' + n * 999,
                n % 2 = 0, md5(n::text)::uuid, decode(md5(n::text), 'hex')
            FROM generate_series({first}, {first} + 99) n;"
        )
    };
    let both = |first, price| rows("keyed", first, price) + &rows("keyless", first, price);
    let create = format!(
        "CREATE TABLE keyed (id int PRIMARY KEY, {columns});
        CREATE TABLE keyless (id int, {columns});"
    );
    rig.alter(&(create + &both(-50, "n / 100.0")));
    rig.share(&["--tables", "keyed,keyless"]);
    rig.apply(&[]);
    rig.equal("keyed");
    // A trigger shows which statement wrote the rows.
    rig.local(
        "CREATE TABLE public.used (verb text);
        CREATE FUNCTION public.note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO public.used VALUES (split_part(current_query(), ' ', 1)); RETURN null;
        END $$;
        CREATE TRIGGER note AFTER INSERT ON alice.\"keyed/rows\"
            FOR EACH ROW WHEN (new.id % 100 = 0) EXECUTE FUNCTION public.note()",
    );
    for (first, price) in [(100, "n"), (200, "CASE n WHEN 250 THEN 'NaN' ELSE 0.5 END")] {
        rig.alter(&both(first, price));
        rig.equal("keyed");
        rig.equal("keyless");
    }
    rig.copy_is("public.used", "(COPY)(INSERT)");
    // COPY would ignore a rule.
    rig.local("CREATE RULE note AS ON INSERT TO alice.\"keyed/rows\" DO ALSO NOTHING");
    rig.alter(&rows("keyed", 300, "n"));
    rig.equal("keyed");
    rig.copy_is("public.used", "(COPY)(INSERT)(INSERT)");
    // A COPY that cannot start pauses only its member, like any other failed statement.
    rig.local("ALTER TABLE alice.\"keyless/rows\" RENAME note TO other");
    rig.alter(&rows("keyless", 300, "n"));
    rig.pauses("alice", "note");
    rig.local("ALTER TABLE alice.\"keyless/rows\" RENAME other TO note");
    rig.equal("keyless");
    assert_eq!(rig.check().1, Some(0));
}

#[test]
fn each_kind_of_change_arrives_and_a_row_is_proved_until_it_goes() {
    let Some(mut rig) = alone() else { return };
    rig.alter(
        "
        CREATE TABLE doc (id int PRIMARY KEY, state text, body text);
        ALTER TABLE doc ALTER body SET STORAGE EXTERNAL;
        CREATE TABLE part (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF part FOR VALUES FROM (0) TO (10);
        CREATE TABLE high PARTITION OF part DEFAULT;",
    );
    rig.share(&["--tables", "doc,part"]);
    rig.apply(&[]);
    rig.wait_for_log("share", "alice shares: doc, part");
    for (table, change) in [
        (
            "doc",
            "INSERT INTO doc VALUES (1, 'new', repeat('long ', 2000)), (2, 'new', 'short')",
        ),
        ("doc", "UPDATE doc SET state = 'read'"),
        ("doc", "UPDATE doc SET id = id + 10"),
        (
            "doc",
            "BEGIN; INSERT INTO doc VALUES (3, 'kept', repeat('y', 9000)); SAVEPOINT s;
            DELETE FROM doc; ROLLBACK TO s; UPDATE doc SET id = 4 WHERE id = 3; COMMIT",
        ),
        (
            "doc",
            "ALTER TABLE doc REPLICA IDENTITY FULL; UPDATE doc SET state = NULL",
        ),
        (
            "doc",
            "BEGIN; INSERT INTO doc VALUES (5); TRUNCATE doc;
            INSERT INTO doc VALUES (17, 'due'), (12, 'again'); COMMIT",
        ),
        ("doc", "UPDATE doc SET state = 'paid' WHERE id = 17"),
        ("doc", "DELETE FROM doc WHERE id = 12"),
        (
            "part",
            "INSERT INTO part VALUES (1), (2), (11); UPDATE part SET id = 12 WHERE id = 2",
        ),
        ("part", "TRUNCATE low"),
        ("part", "ALTER TABLE part DETACH PARTITION high"),
    ] {
        rig.alter(change);
        rig.equal(table);
    }
    assert_says(&rig.log("share"), "ALTER TABLE doc REPLICA IDENTITY FULL");
    assert_eq!(rig.check().1, Some(0));

    let reader = rig.reader();
    let row = |key| ["row", "alice.doc", key, "--proof", "p", "--dir", reader];
    let gone = run(&mut rig.command(&row("11"))).expect_err("it was truncated");
    assert_says(&gone, "proved absent");
    assert_eq!(rig.done(&row("17")), r#"{"id":"17","state":"paid"}"#);
    let verify = ["verify", "--genesis", "genesis.json", "--proof", "p"];
    assert_says(&rig.done(&verify), "_tables/alice/table/doc/17");

    let words = [
        "tail",
        "--dir",
        reader,
        "--from",
        "0",
        "--format",
        "cloudevents",
        "--rows",
    ];
    let events = rig.done(&[&words[..], &["--prefix", "_tables/alice/table/doc/1"]].concat());
    let events: Vec<Value> = events.lines().flat_map(serde_json::from_str).collect();
    let told = |event: &Value| ["op", "before", "after"].map(|name| event["data"][name].clone());
    let [.., update, delete] = &events[..] else {
        panic!("{events:?}")
    };
    let (due, paid) = (
        json!({"id": "17", "state": "due", "body": null}),
        json!({"id": "17", "state": "paid", "body": null}),
    );
    assert_eq!(told(update), [json!("u"), due, paid]);
    assert_eq!(
        told(delete),
        [
            json!("d"),
            json!({"id": "12", "state": "again", "body": null}),
            json!(null)
        ]
    );
    assert_eq!(
        (&delete["subject"], &delete["signer"]),
        (&json!("alice.doc"), &json!("alice"))
    );
}

#[test]
#[ignore = "long: it stops a transaction half way"]
fn a_large_transaction_is_seen_whole_even_if_share_is_killed_in_the_middle() {
    let Some(mut rig) = alone() else { return };
    rig.alter("CREATE TABLE t (id int PRIMARY KEY, body text, dictionary regdictionary)");
    rig.replicate("t");
    // The stream stops half way, because the server needs a locked catalog to print a dictionary.
    let mut writer = Session::open(
        &rig,
        "alice",
        "BEGIN; INSERT INTO t SELECT id, repeat('x', 100) FROM generate_series(1, 3000) id;
        INSERT INTO t SELECT generate_series(3001, 3100), '', 'simple'",
    );
    let mut holder = Session::open(&rig, "alice", "BEGIN; LOCK pg_ts_dict");
    writer.run("COMMIT");
    rig.arrives("EXISTS (SELECT FROM consortium.parts)");
    assert_eq!(rig.local("SELECT count(*) FROM alice.t"), "0");
    // Nor does who comes now see the half that the state has.
    rig.bob.sql("postgres", "CREATE DATABASE late");
    rig.apply_as("late", &rig.bob.url("late"), &[]);
    rig.wait_for_log("late", "applies the shared tables");
    assert_eq!(
        rig.bob.sql("late", "SELECT to_regclass('alice.t') IS NULL"),
        "t"
    );

    rig.kill("share");
    holder.run("COMMIT");
    rig.share(&["--tables", "t"]);
    rig.equal("t");
    let whole = "(SELECT count(*) FROM alice.t) = 3100";
    rig.until("the late copy", |rig| rig.bob.comes_true("late", whole, 1));
    assert_eq!(rig.check().1, Some(0));
}

#[test]
#[ignore = "long: further sizes and interruptions"]
fn a_row_that_does_not_fit_ends_only_its_table_until_it_is_fixed() {
    let Some(mut rig) = alone() else { return };
    let columns: String = (0..1500).map(|n| format!("c{n:062} time,")).collect();
    rig.alter(&format!(
        "CREATE TABLE copied (id text PRIMARY KEY); INSERT INTO copied VALUES (repeat('x', 2000));
        CREATE TABLE streamed (id text PRIMARY KEY); INSERT INTO streamed VALUES ('short');
        CREATE TABLE large (id int PRIMARY KEY, body text); CREATE TABLE free (id int PRIMARY KEY);
        CREATE TABLE wide ({columns} id int PRIMARY KEY)"
    ));
    rig.share(&["--schema", "public"]);
    rig.apply(&[]);
    rig.equal("streamed");
    rig.status_says("public.copied is not shared: the key that starts with");
    rig.status_says("public.wide is not shared: its columns do not fit");
    rig.alter(
        "DROP TABLE wide; BEGIN; INSERT INTO free VALUES (1);
        INSERT INTO streamed VALUES ('before'), (repeat('y', 2000)), ('after');
        INSERT INTO large VALUES (7, repeat('x', 17000000)); INSERT INTO free VALUES (2); COMMIT",
    );
    rig.equal("free");
    assert_says(&rig.ends("streamed"), "key of one of its rows is too long");
    assert_eq!(rig.ends("large"), "one of its rows is too large");
    rig.status_says("public.large is not shared: the row 7 is larger than the limit");

    rig.alter("UPDATE copied SET id = 'fixed'; DELETE FROM streamed WHERE length(id) > 9");
    rig.equal("copied");
    rig.equal("streamed");
    rig.share(&["--schema", "public", "--leave-out"]);
    rig.arrives("EXISTS (SELECT FROM alice.large WHERE id = 7 AND body IS NULL)");
    assert_eq!(rig.check().1, Some(0));
    let row = rig.done(&["row", "alice.large", "7", "--dir", rig.reader()]);
    assert_eq!(row, r#"{"id":"7","":["body"]}"#);
}

#[test]
fn share_says_what_to_run_harms_no_write_and_leaves_nothing() {
    let Some(mut rig) = alone() else { return };
    rig.alice.put(
        "postgresql.auto.conf",
        "wal_level = replica\nmax_slot_wal_keep_size = -1",
    );
    rig.restart_source("INT");
    rig.alter(
        "CREATE TABLE t (id int PRIMARY KEY, price money); ALTER TABLE t REPLICA IDENTITY NOTHING;
        INSERT INTO t VALUES (1, '2.50'); CREATE TABLE busy (body text);
        CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY LIST (id);
        CREATE UNLOGGED TABLE fleeting PARTITION OF parted DEFAULT",
    );
    let made = "SELECT (SELECT count(*) FROM pg_publication), count(*) FROM pg_replication_slots";

    rig.share(&["--tables", "t"]);
    let said = rig.stopped("share");
    rig.alter(&statements(&said));
    rig.restart_source("INT");
    assert_eq!(rig.alter("SHOW max_slot_wal_keep_size"), "10GB");
    for (tables, what) in [
        ("parted", "public.fleeting are not written to the WAL"),
        ("nothing", "no table nothing"),
    ] {
        rig.share_stops(&["--tables", tables], what);
    }
    assert_eq!(rig.alter(made), "0|0");

    rig.share(&["--tables", "t", "--metrics", "127.0.0.1:0"]);
    rig.apply(&[]);
    rig.equal("t");
    let advice = "ALTER TABLE public.t REPLICA IDENTITY DEFAULT;";
    assert_says(&rig.log("share"), advice);
    rig.alter(advice);
    let is_moved = "EXISTS (SELECT FROM pg_publication_tables WHERE pubname !~ 'inserts')";
    rig.holds(is_moved);
    // A quiet table of a busy database keeps no log.
    let busy = "INSERT INTO busy SELECT repeat('x', 999) FROM generate_series(1, 3000);
        SELECT pg_current_wal_lsn()";
    let end = rig.alter(busy);
    // The position is written sooner if the stream is a whole WAL segment ahead of it.
    rig.alter(&"INSERT INTO busy VALUES (''); SELECT pg_switch_wal();".repeat(2));
    let confirmed = format!("(SELECT confirmed_flush_lsn FROM pg_replication_slots) >= '{end}'");
    rig.holds(&confirmed);
    rig.status_says("share alice: behind by 0 rows");
    let said = rig.log("share");
    let url = said
        .lines()
        .find_map(|line| line.strip_prefix("metrics at "));
    let scraped = run(std::process::Command::new("curl").args(["-sf", url.expect("an address")]));
    assert_says(&scraped.expect("metrics"), "consortium_share_lag_rows 0");
    let [_, api, _] = rig.apply_without_member("bob");
    let url = format!("{}/v1/replication", api.trim_start_matches("--api="));
    let reported = run(std::process::Command::new("curl").args(["-sf", &url]));
    let process = r#""command":"share","database":"alice""#;
    assert_says(&reported.expect("the member responds"), process);

    // While the ledger is away the slot grows up to its bound.
    rig.kill("apply");
    let member = rig.kill("alice");
    rig.alter(&format!("INSERT INTO t VALUES (2, 1); {busy}"));
    rig.share_stops(&["--tables", "t", "--keep-mib", "1"], "exceeds --keep-mib");
    assert_eq!(rig.alter(made), "2|0");
    rig.resume("alice", &member);
    rig.share_stops(&["--tables", "t"], "add --again");
    rig.share(&["--tables", "t", "--again"]);
    rig.apply(&[]);
    rig.equal("t");

    let url = rig.alice.url("alice");
    let end = ["share", &url, "--dir", "alice", "--end"];
    assert_says(
        &run(&mut rig.command(&end)).expect_err("it runs"),
        "another share",
    );
    rig.kill("share");
    rig.succeeds(&end);
    assert_eq!(rig.alter(made), "0|0");
}

#[test]
#[ignore = "long: further sizes and interruptions"]
fn a_copy_that_was_cut_off_goes_on_and_so_does_a_table_that_was_replaced_or_restored() {
    let Some(mut rig) = alone() else { return };
    rig.alter(
        "CREATE TABLE small (id int PRIMARY KEY);
        CREATE TABLE t (id int PRIMARY KEY, body text);
        INSERT INTO t SELECT id, repeat('x', 50000) FROM generate_series(1, 9) id",
    );
    rig.apply(&[]);
    // This lock keeps the table out of the publication, so the copy cannot finish.
    let lock = "BEGIN; LOCK small IN SHARE UPDATE EXCLUSIVE MODE";
    let mut holder = Session::open(&rig, "alice", lock);
    rig.share(&["--tables", "small,t"]);
    rig.shares("t");
    rig.arrives("EXISTS (SELECT FROM consortium.parts)");
    rig.kill("share");
    holder.run("COMMIT");
    rig.alter("DELETE FROM t WHERE id IN (1, 7); UPDATE t SET body = '' WHERE id = 2");
    rig.share(&["--tables", "small,t"]);
    rig.equal("t");
    let versions = rig.json(&["history", "_tables/alice/table/t/3", "--dir", "alice"]);
    assert_eq!(
        versions["entries"][0]["version"], 1,
        "what was there is not shared again"
    );

    rig.alter(
        "BEGIN; CREATE TABLE new (LIKE t INCLUDING ALL);
        INSERT INTO new VALUES (10, 'new'); ALTER TABLE t RENAME TO old;
        ALTER TABLE new RENAME TO t; COMMIT",
    );
    rig.equal("t");
    assert_eq!(rig.local("SELECT to_regclass('alice.old') IS NULL"), "t");

    let shell = |rig: &super::Rig, line: &str| {
        let mut shell = std::process::Command::new("sh");
        run(shell.args(["-c", line]).current_dir(rig.alice.socket())).expect("files are copied");
    };
    rig.alice.stop("INT");
    shell(&rig, "cp -a data before");
    rig.alice.start();
    rig.alter("SELECT pg_switch_wal(); INSERT INTO t VALUES (11, 'undone')");
    rig.equal("t");
    rig.alice.stop("INT");
    shell(&rig, "rm -r data && mv before data");
    rig.alice.start();
    assert_says(&rig.stopped("share"), "or the database was restored");
    rig.share(&["--tables", "t", "--again"]);
    rig.equal("t");
}
