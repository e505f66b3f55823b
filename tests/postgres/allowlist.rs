//! A new table or column is shared only once the operator has confirmed it.
//!
//! Every value that must stay in the database contains `secret`.

use super::postgres::run;
use super::{Rig, assert_says, source_of};

const INVOICES: &str = "
    CREATE TABLE invoice (id int PRIMARY KEY, gone int, status text); ALTER TABLE invoice DROP gone;
    INSERT INTO invoice VALUES (1, 'due')";
const SHARED: &str = "SELECT id, status FROM invoice";
const MARGIN: &str = "the column \"margin\" of public.invoice";

impl Rig {
    /// Changes the shared column of `invoice`, waits for that, and checks that nothing has leaked.
    fn flows_without_secrets(&mut self) {
        self.alter("UPDATE invoice SET status = status || '.'");
        self.shares_as("invoice", SHARED);
        assert!(!self.seen_by("alice").contains("secret"));
    }

    /// Stops `share`, and replaces alice's database by a dump of it.
    fn restore_source(&mut self) {
        self.kill("share");
        self.holds("NOT EXISTS (SELECT FROM pg_replication_slots WHERE active)");
        let dump = run(self.alice.tool("pg_dump").arg("alice")).expect("a dump");
        let recreate = "DROP DATABASE alice (FORCE); CREATE DATABASE alice";
        self.alice.sql("postgres", recreate);
        self.alter(&dump);
    }
}

#[test]
fn what_is_new_is_held_back_through_restarts_a_lost_slot_and_a_restore() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter(INVOICES);
    rig.share(&["--all-tables"]);
    rig.shares("invoice");

    // The stream has the new column before any poll of the catalog can have seen it.
    rig.alter(
        "BEGIN; ALTER TABLE invoice ADD margin text; UPDATE invoice SET margin = 'secret';
        CREATE TABLE salary AS SELECT 'secret' AS amount; COMMIT",
    );
    rig.flows_without_secrets();
    rig.status_says(&format!("{MARGIN} is held back"));
    rig.status_says("the table public.salary, with the columns amount is held back");
    assert_eq!(rig.comparisons("invoice"), 1, "the stream has continued");

    rig.kill("share");
    rig.alter(
        "ALTER TABLE invoice ADD note text DEFAULT 'late'; UPDATE invoice SET status = 'sent';
        CREATE TABLE news AS SELECT 1 AS id",
    );
    rig.share(&["--all-tables"]);
    rig.flows_without_secrets();
    assert_eq!(rig.check_source().1, Some(0));

    rig.kill("share");
    rig.holds("NOT (SELECT active FROM pg_replication_slots)");
    rig.alter("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots");
    rig.share(&["--all-tables", "--again"]);
    rig.flows_without_secrets();

    rig.restore_source();
    rig.share(&["--all-tables", "--again"]);
    rig.flows_without_secrets();

    // Each code covers one item, and the ledger remembers the confirmation.
    let widen = ["the column \"note\"", "the table public.news"].map(|what| rig.code_of(what));
    let withhold = [MARGIN, "the table public.salary"].map(|what| rig.code_of(what));
    let widen = format!("--widen={}", widen.join(","));
    let withhold = format!("--withhold={}", withhold.join(","));
    rig.share(&["--all-tables", &widen]);
    rig.shares("news");
    rig.shares_as("invoice", "SELECT id, status, note FROM invoice");
    rig.share(&["--all-tables", &withhold]);
    rig.alter("UPDATE invoice SET note = 'later'");
    rig.shares_as("invoice", "SELECT id, status, note FROM invoice");
    rig.wait_for_log("share", "alice shares: invoice, news");
    assert!(!rig.log("share").contains("held back"));

    // A code that is left in a script does not fit a later column of the same name.
    rig.kill("share");
    rig.alter("ALTER TABLE invoice DROP note, ADD note text DEFAULT 'secret'");
    rig.share(&["--all-tables", &widen]);
    rig.flows_without_secrets();
}

#[test]
fn renames_and_replacements_do_not_share_what_is_held_back() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter(INVOICES);
    rig.alter(
        "CREATE TABLE swapped (id int PRIMARY KEY, a text); INSERT INTO swapped VALUES (1, 'a');
        CREATE TABLE readded AS TABLE swapped; ALTER TABLE readded ADD PRIMARY KEY (id);
        CREATE TABLE rekeyed AS TABLE swapped; ALTER TABLE rekeyed ADD PRIMARY KEY (id);
        CREATE TABLE moved AS TABLE swapped; CREATE TABLE taken AS TABLE swapped",
    );
    let choice = ["--schema=public", "--tables=invoice"];
    rig.share_until_ready(&choice);

    rig.alter(
        "BEGIN;
        ALTER TABLE swapped ADD b text DEFAULT 'secret';
        ALTER TABLE swapped RENAME a TO old; ALTER TABLE swapped RENAME b TO a;
        INSERT INTO swapped VALUES (2, 'b');

        UPDATE readded SET a = 'b'; ALTER TABLE readded DROP a, ADD a text;
        UPDATE readded SET a = 'secret';

        ALTER TABLE rekeyed DROP CONSTRAINT rekeyed_pkey,
            ADD code text PRIMARY KEY DEFAULT 'secret' || random();
        UPDATE rekeyed SET a = 'b';

        ALTER TABLE moved ADD b text DEFAULT 'secret'; ALTER TABLE moved RENAME TO renamed;

        DROP TABLE taken; CREATE TABLE taken AS SELECT 1 AS id, 'secret' AS a;

        CREATE TABLE rebuilt (LIKE invoice INCLUDING ALL, margin text);
        INSERT INTO rebuilt VALUES (2, 'new', 'secret');
        DROP TABLE invoice; ALTER TABLE rebuilt RENAME TO invoice;
        COMMIT",
    );
    rig.shares_as("swapped", "SELECT id, old FROM swapped");
    rig.shares_as("readded", "SELECT id FROM readded");
    rig.shares_as("rekeyed", "SELECT id, a FROM rekeyed");
    rig.shares_as("renamed", "SELECT id, a FROM renamed");
    assert_says(&rig.ends("taken"), "a new table");
    rig.flows_without_secrets();

    // A restore leaves only the names, which have changed places here.
    rig.kill("share");
    rig.alter(
        "ALTER TABLE invoice RENAME status TO former; ALTER TABLE invoice RENAME margin TO status",
    );
    rig.restore_source();
    let again = [&choice[..], &["--again"]].concat();
    rig.asks(&again, "had other places before the restore");
    rig.alter(
        "ALTER TABLE invoice RENAME status TO margin; ALTER TABLE invoice RENAME former TO status",
    );
    rig.share(&again);
    rig.flows_without_secrets();
    rig.code_of("the table public.taken");
}

#[test]
fn a_publication_or_an_audience_gets_only_what_it_lists_or_had_at_first() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    rig.alter(INVOICES);
    rig.alter(
        "CREATE SCHEMA open; CREATE PUBLICATION chosen FOR TABLE invoice, TABLES IN SCHEMA open",
    );
    rig.share(&["--publication=chosen"]);
    rig.shares("invoice");
    rig.alter(
        "BEGIN; ALTER TABLE invoice ADD margin text; UPDATE invoice SET margin = 'secret';
        CREATE TABLE open.salary AS SELECT 'secret' AS amount;
        CREATE TABLE listed AS SELECT 1 AS id; ALTER PUBLICATION chosen ADD TABLE listed; COMMIT",
    );
    rig.shares("listed");
    rig.code_of("the table open.salary");
    rig.flows_without_secrets();

    rig.alter("ALTER TABLE invoice DROP margin");
    rig.done(&["reading-key", "announce", "--dir=alice"]);
    rig.share(&["--tables=invoice", "--for=alice", "--where=id > 0"]);
    rig.wait_for_log("share", "alice/alice shares");
    rig.alter(
        "BEGIN; ALTER TABLE invoice ADD margin text;
        UPDATE invoice SET margin = 'secret', status = 'for the audience'; COMMIT",
    );
    rig.code_of(MARGIN);
    rig.until("the shared column", |rig| {
        rig.seen_by("alice").contains("for the audience")
    });
    assert!(!rig.seen_by("alice").contains("secret"));
}
