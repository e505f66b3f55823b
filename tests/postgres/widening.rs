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

impl Rig {
    /// Starts `share`, which must stop and list `addition`. Returns the option that confirms it.
    pub(crate) fn asks(&mut self, arguments: &[&str], addition: &str) -> String {
        self.share(arguments);
        let said = self.stopped("share");
        assert_says(&said, addition);
        let (_, code) = said.rsplit_once("--widen").expect("a code");
        format!("--widen={}", code.trim())
    }

    pub(crate) fn widen(&mut self, arguments: &[&str], addition: &str) {
        let option = self.asks(arguments, addition);
        self.share(&[arguments, &[&option]].concat());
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
fn recovery_keeps_the_selection_or_stops() {
    let Some(mut rig) = pair() else { return };
    rig.alter(DEALS);
    rig.apply(&[]);
    rig.share(&FOR_BOB);
    rig.copy_is(COPY, "(1,10)");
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
    rig.hear("share", "it replaces a table");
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
    let Some(mut rig) = pair() else { return };
    rig.alter(DEALS);
    rig.apply(&[]);
    rig.share(&FOR_BOB);
    rig.copy_is(COPY, "(1,10)");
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
        (&[tables, bob, rows, "--again"], "all future columns"),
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
