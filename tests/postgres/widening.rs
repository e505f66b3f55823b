//! Neither a recovery nor a forgotten option gives a partner more than it had.

use super::postgres::run;
use super::{Rig, assert_says, pair};

const DEALS: &str = "
    CREATE TABLE deal (id int PRIMARY KEY, gone int, price text, cost text, buyer text, rival text);
    ALTER TABLE deal DROP gone;
    INSERT INTO deal VALUES (1, '10', 'secret', 'bob', ''), (2, 'secret', '', 'carol', 'bob')";
const FOR_BOB: [&str; 4] = [
    "--tables=deal",
    "--for=bob",
    "--where=buyer = 'bob'",
    "--columns=id,price",
];
const COPY: &str = "alice_for_bob.deal";

/// Shares the deals with the options [`FOR_BOB`], and waits for the copy.
fn shared_for_bob() -> Option<Rig> {
    let mut rig = pair()?;
    rig.alter(DEALS);
    rig.apply(&[]);
    rig.share(&FOR_BOB);
    rig.copy_is(COPY, "(1,10)");
    Some(rig)
}

impl Rig {
    /// Starts `share`, which must stop and list `addition`. Returns the option that confirms it.
    pub(crate) fn asks(&mut self, arguments: &[&str], addition: &str) -> String {
        self.asks_as("share", arguments, addition)
    }

    fn asks_as(&mut self, name: &str, arguments: &[&str], addition: &str) -> String {
        self.share_as(name, arguments);
        let said = self.stopped(name);
        assert_says(&said, addition);
        let (_, code) = said.rsplit_once("--widen").expect("a code");
        format!("--widen={}", code.trim())
    }

    pub(crate) fn widen(&mut self, arguments: &[&str], addition: &str) {
        self.widen_as("share", arguments, addition);
    }

    pub(crate) fn widen_as(&mut self, name: &str, arguments: &[&str], addition: &str) {
        let option = self.asks_as(name, arguments, addition);
        self.share_as(name, &[arguments, &[&option]].concat());
    }

    /// Runs `share --end` once the server has noticed that `share` is gone, and returns its notes.
    fn end_sharing(&mut self, more: &[&str]) -> String {
        self.kill("share");
        self.holds("NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory')");
        let url = self.alice.url("alice");
        let mut end = self.command(&["share", &url, "--dir=alice", "--end"]);
        let output = end.args(more).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into()
    }
}

#[test]
#[ignore = "long: further starts that could disclose data"]
fn recovery_keeps_the_selection_or_stops() {
    let Some(mut rig) = shared_for_bob() else {
        return;
    };
    rig.kill("share");
    rig.alter(
        "ALTER TABLE deal RENAME price TO list; ALTER TABLE deal RENAME cost TO price;
        ALTER TABLE deal RENAME buyer TO client; ALTER TABLE deal RENAME rival TO buyer;
        UPDATE deal SET list = '11' WHERE id = 1",
    );
    let again = [&FOR_BOB[..], &["--again"]].concat();
    rig.share(&again);
    rig.copy_is(COPY, "(1,11)");

    // In a rebuilt table, the names in the options would select the hidden columns.
    rig.alter(
        "BEGIN; CREATE TABLE new (LIKE deal INCLUDING ALL); INSERT INTO new TABLE deal;
        DROP TABLE deal; ALTER TABLE new RENAME TO deal; COMMIT",
    );
    rig.wait_for_log("share", "it replaces a table");
    rig.asks(&again, "it replaces a table");

    let dump = run(rig.alice.tool("pg_dump").arg("alice")).expect("a dump");
    let old = rig.alter("SELECT min(pubname) FROM pg_publication");
    rig.end_sharing(&["--for=bob"]);
    rig.asks(&again, "are lost");
    rig.alice.sql(
        "postgres",
        "DROP DATABASE alice (FORCE); CREATE DATABASE alice",
    );
    rig.alter(&(dump + "\nUPDATE public.deal SET list = '12' WHERE id = 1"));
    rig.asks(&again, "with the columns id, price");
    assert_says(&rig.log("share"), "the column \"price\", which was hidden");
    let corrected = ["--where=client = 'bob'", "--columns=id,list", "--again"];
    rig.widen(
        &[&FOR_BOB[..2], &corrected].concat(),
        "with the columns id, list",
    );
    rig.copy_is(COPY, "(1,12)");
    assert!(!rig.seen_by("bob").contains("secret"));
    let drop = format!("DROP PUBLICATION IF EXISTS {old}, {old}_inserts;");
    assert_says(&rig.end_sharing(&["--for=bob"]), &drop);
}

#[test]
fn wider_options_and_other_readers_need_a_confirmation() {
    let Some(mut rig) = shared_for_bob() else {
        return;
    };
    let [tables, bob, rows, columns] = FOR_BOB;
    for (arguments, addition) in [
        (&[tables][..], "all members could get"),
        (&["--all-tables"], "public.deal: all rows"),
        (
            &[tables, bob, "--audience=other", columns],
            "alice/bob gets only some rows",
        ),
        (
            &[tables, bob, rows, "--columns=id,cost"],
            "the column \"cost\"",
        ),
        (
            &[tables, bob, columns, "--where=buyer <> 'carol'"],
            "(buyer <> 'carol')",
        ),
        (
            &[tables, bob, rows, "--again"],
            "shared with --columns before",
        ),
    ] {
        rig.asks(arguments, addition);
    }
    let wider = [tables, bob, rows, "--columns=id,price,buyer"];
    let option = rig.asks(&wider, "the column \"buyer\"");
    let confirmed = [&wider[..], &[&option]].concat();
    rig.share(&confirmed);
    rig.copy_is(COPY, "(1,10,bob)");
    rig.share(&FOR_BOB);
    rig.copy_is(COPY, "(1,10)");
    assert_ne!(rig.asks(&confirmed, "the column \"buyer\""), option);

    rig.alter("CREATE PUBLICATION few FOR TABLE deal (id) WHERE (id = 1)");
    rig.widen(
        &["--publication=few"],
        "the publication's rows, with the columns id",
    );
    rig.copy_is("alice.deal", "(1)");
    rig.asks(
        &[tables, "--again"],
        "the publication few restricted it before",
    );
    assert!(!rig.seen_by("bob").contains("secret"));
    let said = rig.end_sharing(&[]);
    assert_says(&said, "share is not running for alice/bob");
    assert!(!said.contains("pg_drop_replication_slot"), "{said}");
}

#[test]
#[ignore = "long: further starts that could disclose data"]
fn sharing_that_has_ended_is_confirmed_again_but_a_restart_is_not() {
    let Some(mut rig) = pair() else { return };
    rig.alter(DEALS);
    rig.apply(&[]);
    rig.share(&["--tables=deal"]);
    rig.equal("deal");
    rig.share(&FOR_BOB);
    rig.copy_is(COPY, "(1,10)");
    rig.alter("UPDATE deal SET price = '11'");
    rig.share(&["--tables=deal"]);
    rig.equal("deal");

    rig.end_sharing(&[]);
    rig.alter("CREATE PUBLICATION whole FOR TABLE deal");
    for choice in ["--tables=deal", "--publication=whole"] {
        rig.asks(&[choice, "--again"], "alice/bob gets only some rows");
    }
}

#[test]
#[ignore = "long: further starts that could disclose data"]
fn each_restriction_of_another_audience_follows_a_renamed_table() {
    let Some(mut rig) = shared_for_bob() else {
        return;
    };
    let is_protected = |rig: &mut Rig, tables: &str| {
        let [_, bob, rows, _] = FOR_BOB;
        rig.asks(&[tables], "alice/bob gets only some rows");
        rig.asks(
            &[tables, bob, "--audience=other", rows],
            "alice/bob gets only some columns",
        );
    };
    rig.alter(
        "BEGIN; ALTER TABLE deal RENAME TO former; CREATE TABLE deal (LIKE former INCLUDING ALL);
        INSERT INTO deal VALUES (3, '30', 'secret', 'bob', ''); COMMIT",
    );
    rig.copy_is(COPY, "(3,30)");
    is_protected(&mut rig, "--tables=deal");
    is_protected(&mut rig, "--tables=former");

    // Without the publication, only the ledger remembers the table.
    rig.end_sharing(&["--for=bob"]);
    rig.alter("CREATE SCHEMA eu; ALTER TABLE deal RENAME TO sale; ALTER TABLE sale SET SCHEMA eu");
    is_protected(&mut rig, "--tables=eu.sale");
    assert!(!rig.seen_by("bob").contains("secret"));
}

#[test]
#[ignore = "long: further starts that could disclose data"]
fn a_condition_keeps_its_time_zone() {
    let Some(mut rig) = pair() else { return };
    let set_zone = |rig: &Rig, zone: &str| {
        rig.alter(&format!("ALTER DATABASE alice SET timezone = '{zone}'"));
    };
    set_zone(&rig, "UTC");
    rig.alter(
        "CREATE TABLE deal (id int PRIMARY KEY, at timestamptz, note text);
        INSERT INTO deal VALUES (1, '2030-01-01 12:00Z', ''), (9, '2030-01-02 02:00Z', 'secret')",
    );
    let same = ["--tables=deal", "--for=bob", "--where=at < '2030-01-02'"];
    let ids = "(SELECT id FROM alice_for_bob.deal)";
    rig.apply(&[]);
    rig.share(&same);
    rig.copy_is(ids, "(1)");

    // A stored filter can have only the printed condition and its inputs.
    rig.kill("share");
    let downgrade = rig.alter(
        "SELECT format('COMMENT ON PUBLICATION %I IS %L', pubname, jsonb_build_object(key,
            (value - 'names' - 'is_renamed') #- '{filter,settings}' #- '{filter,alias}'))
        FROM pg_publication, jsonb_each(obj_description(oid, 'pg_publication')::jsonb)",
    );
    rig.alter(&downgrade);
    set_zone(&rig, "America/New_York");
    rig.asks(&same, "its constants have other values");
    set_zone(&rig, "UTC");
    rig.alter("UPDATE deal SET id = 2 WHERE id = 1");
    rig.share(&same);
    rig.copy_is(ids, "(2)");

    set_zone(&rig, "America/New_York");
    rig.asks(&[&same[..], &["--where=id > 0"]].concat(), "AND (id > 0)");
    rig.alter("UPDATE deal SET id = 3 WHERE id = 2");
    rig.share(&[&same[..], &["--again"]].concat());
    rig.copy_is(ids, "(3)");
    rig.alter(
        "BEGIN; CREATE TABLE new (LIKE deal INCLUDING ALL); INSERT INTO new TABLE deal;
        UPDATE new SET id = 4 WHERE id = 3;
        DROP TABLE deal; ALTER TABLE new RENAME TO deal; COMMIT",
    );
    rig.copy_is(ids, "(4)");
    assert!(!rig.seen_by("bob").contains("secret"));
}

#[test]
#[ignore = "long: further starts that could disclose data"]
fn neither_another_role_nor_a_move_into_a_shared_schema_discloses_rows() {
    let Some(mut rig) = pair() else { return };
    rig.alter(DEALS);
    rig.alter(
        "CREATE SCHEMA open; CREATE TABLE open.news (id int);
        CREATE ROLE other SUPERUSER LOGIN; CREATE SCHEMA other;
        CREATE FUNCTION public.is_his(text) RETURNS bool IMMUTABLE RETURN $1 = 'bob';
        CREATE FUNCTION other.is_his(text) RETURNS bool IMMUTABLE RETURN $1 <> ''",
    );
    let options = [
        "--tables=deal",
        "--for=bob",
        "--where=is_his(buyer)",
        "--columns=id,price",
    ];
    rig.apply(&[]);
    rig.share(&options);
    rig.copy_is(COPY, "(1,10)");
    // The default search path starts with the schema that has the role's name.
    let url = rig.alice.url("alice") + "&user=other";
    rig.start(
        "share",
        &[&["share", &url, "--dir=alice"], &options[..]].concat(),
    );
    rig.alter("UPDATE deal SET price = price || '0'");
    rig.copy_is(COPY, "(1,100)");

    rig.share_as("open", &["--schema=open"]);
    rig.wait_for_log("open", "alice shares");
    rig.alter("ALTER TABLE deal SET SCHEMA open");
    rig.wait_for_log("open", "the table open.deal, with the columns id");
    rig.alter("UPDATE open.deal SET rival = ''; INSERT INTO open.news VALUES (1)");
    rig.copy_is("alice.news", "(1)");
    assert!(!rig.seen_by("bob").contains("secret"));
    let both = ["--schema=open", "--tables=open.deal"];
    rig.widen_as("open", &both, "alice/bob gets only some rows");
    rig.arrives("(SELECT count(*) FROM alice.deal) = 2");
}
