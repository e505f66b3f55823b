//! `share --for` gives each audience its own rows and columns, and nobody else can read them.

use std::fs;
use std::path::Path;

use consortium::application::records::{Operation, Transaction};

use super::front::Front;
use super::postgres::run;
use super::tables::MEMBERS;
use super::{Rig, assert_says, pair, rig_of};
use crate::errors::assert_error;

/// Every value that no outsider may see contains `secret`.
const INVOICES: &str = "
    CREATE TABLE invoice (id int PRIMARY KEY, customer text, amount int, margin text, note text);
    ALTER TABLE invoice ALTER note SET STORAGE EXTERNAL;
    INSERT INTO invoice VALUES (1, 'bob', 10, 'secret-margin', 'secret-one'),
        (2, 'carol', 20, 'secret-margin', repeat('secret-two', 500)),
        (3, 'dave', 30, 'secret-margin', 'secret-outside')";

impl Rig {
    /// Starts `share` at alice's under the name `name`.
    pub(crate) fn share_as(&mut self, name: &str, more: &[&str]) {
        let url = self.alice.url("alice");
        self.start(name, &[&["share", &url, "--dir", "alice"], more].concat());
    }

    /// Starts `apply` for carol, with a database on bob's server.
    fn apply_for_carol(&mut self) {
        self.local("CREATE DATABASE carol");
        let url = self.bob.url("carol");
        self.start("carol's apply", &["apply", &url, "--dir", "carol"]);
    }

    /// Waits until the query `copy` in the database of `reader` gives what `source` gives alice.
    pub(crate) fn copies(&mut self, reader: &str, copy: &str, source: &str) {
        let digest = "SELECT md5(coalesce(string_agg(t::text, ',' ORDER BY t::text), '')) FROM";
        let want = self.alter(&format!("{digest} ({source}) t"));
        let is_equal = format!("({digest} ({copy}) t) = '{want}'");
        self.until(source, |rig| rig.bob.comes_true(reader, &is_equal, 1));
    }

    /// Returns all events of the ledger, decrypted as far as `reader` can.
    pub(crate) fn seen_by(&self, reader: &str) -> String {
        let tail = ["tail", "--from", "0", "-o", "json"];
        let events = self.done(&[&tail[..], &["--dir", reader, "--as", reader]].concat());
        // An operation is printed in hexadecimal if any of its values is not text.
        let decode = |text: &str| hex::decode(text).unwrap_or_else(|_| text.into());
        let bytes: Vec<u8> = events.split('"').flat_map(decode).collect();
        String::from_utf8_lossy(&bytes).into()
    }

    pub(crate) fn fails(&self, words: &[&str]) -> String {
        run(self.command(words).env("CONSORTIUM_JSON_ERRORS", "1")).expect_err("it must fail")
    }

    /// Lets alice write an envelope that does not open, which her own commands would never do.
    fn write_damaged_envelope(&self, prefix: &str) {
        let envelope = [&[2, 1, 0, 0, 0][..], &[7; 64 + 64 + 16]].concat();
        let put = Transaction::default().put(format!("{prefix}{}", "0".repeat(64)), envelope);
        let operation = Operation::Transact(put).to_bytes().expect("an operation");
        assert_eq!(self.submit_unchecked("alice", operation).code, 0);
    }
}

/// Returns the contents of all files at or below `path`, without the zeros that pad the logs.
fn every_byte(path: &Path) -> Vec<u8> {
    let mut all = Vec::new();
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .for_each(|it| all.append(&mut every_byte(&it.path()))),
        Err(_) => {
            let bytes = fs::read(path).unwrap_or_default();
            let pages = bytes.chunks(4096).filter(|it| **it != [0; 4096]);
            pages.for_each(|page| all.extend_from_slice(page));
        }
    }
    all
}

/// Returns whether `bytes` has `text`, either plain or in hexadecimal.
fn contains(bytes: &[u8], text: &str) -> bool {
    let is_found = |form: &String| memchr::memmem::find(bytes, form.as_bytes()).is_some();
    [text.into(), hex::encode(text)].iter().any(is_found)
}

#[test]
fn each_audience_gets_only_its_own_rows_and_columns() {
    let Some(mut rig) = rig_of(&MEMBERS) else {
        return;
    };
    rig.alter(INVOICES);
    let for_bob = |more: &[&'static str]| {
        let columns = ["--columns", "id,amount,note"];
        [&["--tables", "invoice", "--for", "bob"], &columns[..], more].concat()
    };
    for (condition, why) in [
        ("client = 'bob'", "column \"client\" does not exist"),
        ("amount > random()", "IMMUTABLE"),
        (
            "true)); DROP TABLE invoice; SELECT ((1",
            "multiple commands",
        ),
    ] {
        rig.share_stops(&for_bob(&["--where", condition]), why);
    }
    // `share` waits until `apply` has announced the reader's key.
    rig.share(&for_bob(&["--where", "customer = 'bob'"]));
    rig.wait_for_log("share", "bob has not announced a reading key");
    rig.apply(&["--history"]);
    rig.apply_for_carol();
    let for_carol = [
        "--tables",
        "invoice",
        "--for",
        "carol",
        "--where",
        "customer = 'carol'",
    ];
    rig.copies("bob", "SELECT id FROM alice_for_bob.invoice", "SELECT 1");
    rig.widen_as(
        "carol's share",
        &for_carol,
        "alice/bob gets only some columns",
    );
    let both_follow = |rig: &mut Rig, customer: &str, note: &str| {
        let bobs = format!("SELECT id, amount, {note} FROM invoice WHERE {customer} = 'bob'");
        rig.copies("bob", "TABLE alice_for_bob.invoice", &bobs);
        let rest = if note == "note" {
            "margin, note"
        } else {
            "note, remark"
        };
        let carols = format!(
            "SELECT id, {customer}, amount, {rest} FROM invoice WHERE {customer} = 'carol'"
        );
        rig.copies("carol", "TABLE alice_for_carol.invoice", &carols);
    };
    both_follow(&mut rig, "customer", "note");

    // The filter is not in the replica identity, and the stream omits the long note of row 2.
    rig.alter(
        "UPDATE invoice SET customer = CASE id WHEN 1 THEN 'carol' WHEN 2 THEN 'bob' END;
        INSERT INTO invoice VALUES (4, 'bob', 40, 'secret-margin', repeat('secret-large', 25000)),
            (5, 'bob', 50, 'secret-margin', 'secret-five');
        UPDATE invoice SET id = 6, amount = 60 WHERE id = 5",
    );
    both_follow(&mut rig, "customer", "note");
    let versions = "SELECT string_agg(key || ':' || (value IS NOT NULL), ' ' ORDER BY key, version)
        FROM consortium.history WHERE owner = 'alice/bob' AND key IN ('1', '5')";
    assert_eq!(rig.local(versions), "1:true 1:false 5:true 5:false");

    // While nothing runs, other columns take the names in --where and --columns.
    let words = rig.kill("share");
    rig.restart("apply");
    rig.alter(
        "UPDATE invoice SET amount = amount + 1;
        ALTER TABLE invoice RENAME note TO remark; ALTER TABLE invoice RENAME margin TO note;
        ALTER TABLE invoice RENAME customer TO client;
        UPDATE invoice SET amount = amount + 1 WHERE id <> 4;
        ALTER TABLE invoice ADD customer text DEFAULT 'bob', ADD gone text DEFAULT 'secret-margin';
        UPDATE invoice SET amount = amount + 1 WHERE id <> 4;
        ALTER TABLE invoice DROP gone, ADD late text DEFAULT 'secret-margin';
        UPDATE invoice SET amount = amount + 1 WHERE id <> 4",
    );
    rig.resume("share", &words);
    both_follow(&mut rig, "client", "remark");
    rig.copy_becomes("alice/bob.invoice", "current");
    assert_eq!(rig.check().1, Some(0));
    let url = rig.alice.url("alice");
    rig.done(&["share", &url, "--dir", "alice", "--for", "bob", "--check"]);

    let row = rig.done(&["row", "alice.invoice", "6", "--proof", "p", "--dir", "bob"]);
    assert_eq!(row, r#"{"id":"6","amount":"64","remark":"secret-five"}"#);
    let verified = rig.done(&["verify", "--genesis", "genesis.json", "--proof", "p"]);
    assert_says(&verified, "secret-five");
    let large = rig.done(&[
        "row",
        "alice_for_bob.invoice",
        "4",
        "--proof",
        "p",
        "--dir",
        "bob",
    ]);
    assert_eq!(large.matches("secret-large").count(), 25000);
    let verified = rig.done(&["verify", "--genesis", "genesis.json", "--proof", "p"]);
    assert_eq!(verified.matches("secret-large").count(), 25000);
    let left = rig.fails(&["row", "alice.invoice", "1", "--dir", "bob"]);
    assert_error(&left, "absent");
    let outsider = rig.fails(&["row", "alice/bob.invoice", "6", "--dir", "dave"]);
    assert_error(&outsider, "no_table: not a reader");

    // Dave is asked for rows by their short names, and must learn neither the table nor the key.
    let dave = Front::new(&rig.url_of("dave"));
    let via_dave = ["--api", &dave.url[..], "--genesis", "genesis.json"];
    let ask = [
        &["row", "alice.invoice", "6", "--dir", "bob"][..],
        &via_dave,
    ]
    .concat();
    rig.until("the row at dave's member", |rig| {
        run(&mut rig.command(&ask)).is_ok_and(|found| found == row)
    });
    for (table, reader, why) in [
        ("alice.invoice", "bob", "absent"),
        ("alice_for_bob.invoice", "bob", "absent"),
        ("alice.invoice", "dave", "no_table"),
        ("alice.invoice.secret-table", "bob", "no_table"),
        ("alize.invoice", "bob", "no_table"),
    ] {
        let ask = ["row", table, "secret-key", "--dir", reader];
        assert_error(&rig.fails(&[&ask[..], &via_dave].concat()), why);
    }

    // A narrower filter also applies to the changes that are waiting in the slot.
    rig.share_stops(&for_bob(&[]), "shared with --where before");
    rig.alter("INSERT INTO invoice VALUES (7, 'bob', 700, 'secret-margin', 'secret-outside')");
    rig.share(&for_bob(&["--where", "client = 'bob' AND amount < 60"]));
    rig.alter("DELETE FROM invoice WHERE id IN (3, 4)");
    let rest = "SELECT id, amount, remark FROM invoice WHERE id = 2";
    rig.copies("bob", "TABLE alice_for_bob.invoice", rest);
    rig.copy_is("consortium.gaps", "");

    // Neither argument keeps the owner from changing her table.
    rig.alter("ALTER TABLE invoice DROP client, DROP amount; UPDATE invoice SET id = id + 10");
    rig.copy_becomes("alice/bob.invoice", "no longer shared");
    rig.wait_for_log("share", "the column \"client\" of --where was dropped");

    let seen = rig.seen_by("bob");
    assert!(seen.contains("secret-five") && seen.contains("invoice/5"));
    for hidden in [
        "secret-margin",
        "secret-outside",
        "invoice/3",
        "invoice/7",
        "customer",
    ] {
        assert!(!seen.contains(hidden), "bob can see {hidden}");
    }

    // Dave fetches all that his member serves, once it has all of the above.
    rig.done(&["space", "create", "t/", "--writers=dave", "--dir=dave"]);
    let last = rig.json(&["submit", "--dir=dave", "--as=dave", "put", "t/last", "word"]);
    let height = last["height"].as_u64().expect("a height");
    let as_dave = [&["--dir", "dave", "-o", "json"][..], &via_dave].concat();
    for words in [&["list", "--partial"][..], &["tail", "--from", "0"]] {
        let words = [words, &as_dave].concat();
        rig.prints(&words, "\"word\"");
    }
    (1..=height).for_each(|height| dave.get(&format!("/v1/blocks/{height}")));
    rig.done(&["archive", "archive", "--dir", "dave"]);
    rig.kill_all();
    let stored = ["dave", "dave.log"].map(|name| every_byte(&rig.path(name)));
    for (place, bytes) in [
        ("directory and log", stored.concat()),
        ("archive", every_byte(&rig.path("archive"))),
        ("HTTP traffic", dave.traffic()),
    ] {
        assert!(contains(&bytes, "_private/alice/_tables/bob/"), "{place}");
        for hidden in ["secret-", "invoice", "amount"] {
            assert!(!contains(&bytes, hidden), "dave's {place} has {hidden}");
        }
    }
}

#[test]
#[ignore = "long: many starts that must be refused"]
fn a_failed_start_does_not_let_the_next_one_share_more() {
    let Some(mut rig) = pair() else { return };
    rig.alter(
        "CREATE TABLE deal (id int PRIMARY KEY, customer text, price int) PARTITION BY RANGE (id);
        CREATE TABLE secret_first PARTITION OF deal FOR VALUES FROM (0) TO (10);
        INSERT INTO deal VALUES (1, 'bob', 5), (2, 'bob', 500), (3, 'secret-outside', 5);
        CREATE TABLE notice (id int PRIMARY KEY); INSERT INTO notice VALUES (1);
        CREATE PUBLICATION everything FOR TABLE deal;
        CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql
            AS $$ BEGIN RAISE 'publishing is refused'; END $$;
        CREATE EVENT TRIGGER refuse ON ddl_command_start WHEN TAG IN ('ALTER PUBLICATION')
            EXECUTE FUNCTION refuse()",
    );
    rig.apply(&[]);
    let share = |rig: &mut Rig, more: &[&str]| {
        rig.share(&[&["--tables", "deal", "--for", "bob"][..], more].concat());
    };
    let stops = |rig: &mut Rig, more: &[&str], why: &str| {
        share(rig, more);
        assert_says(&rig.stopped("share"), why);
    };
    let both = ["--where", "customer = 'bob'", "--where", "price < 100"];
    let (one, copy) = (&both[..2], "SELECT id FROM alice_for_bob.deal");

    stops(&mut rig, &both, "the copy did not finish");
    assert_eq!(rig.alter("SELECT count(*) FROM pg_replication_slots"), "0");
    rig.alter("DROP EVENT TRIGGER refuse");
    stops(&mut rig, &[], "shared with --where before");
    stops(
        &mut rig,
        one,
        "selected the rows where (customer = 'bob') AND (price < 100)",
    );
    share(&mut rig, &both);
    rig.copies("bob", copy, "SELECT 1");

    stops(
        &mut rig,
        &["--again", "--where", "cost < 9"],
        "correct --where",
    );
    stops(&mut rig, &[], "shared with --where before");
    rig.share_stops(
        &["--publication", "everything", "--for", "bob"],
        "which --publication does not apply",
    );
    rig.asks(
        &["--tables=secret_first", "--for=bob"],
        "restricted under the name deal",
    );

    // With --widen, the omission is intended, and later starts are compared with the new options.
    rig.widen(
        &[&["--tables=deal", "--for=bob"], one].concat(),
        "bob could get",
    );
    rig.copies("bob", copy, "VALUES (1), (2)");
    share(&mut rig, one);
    rig.alter("INSERT INTO deal VALUES (4, 'bob', 600)");
    rig.copies("bob", copy, "VALUES (1), (2), (4)");

    // `row` still finds a table that is shared with all members.
    rig.share_as("plain share", &["--tables", "notice"]);
    let ask = ["row", "alice.notice", "1", "--dir", "bob"];
    rig.until("the plain row", |rig| {
        run(&mut rig.command(&ask)).is_ok_and(|row| row == r#"{"id":"1"}"#)
    });

    // Only the owner learns which partition has stopped the table.
    rig.alter("CREATE UNLOGGED TABLE secret_second PARTITION OF deal DEFAULT");
    rig.copy_becomes("alice/bob.deal", "no longer shared");
    rig.wait_for_log("share", "secret_second are not written to the WAL");
    let seen = rig.seen_by("bob");
    assert!(seen.contains("its owner must fix") && !seen.contains("secret_"));
    assert!(!seen.contains("secret-outside"));
}

#[test]
#[ignore = "long: further cases of audiences"]
fn an_audience_that_cannot_be_read_is_paused_alone_and_readers_can_change() {
    let Some(mut rig) = rig_of(&["alice", "bob", "carol"]) else {
        return;
    };
    rig.alter(
        "CREATE TABLE item (id int, region text, price int, PRIMARY KEY (id, region))
            PARTITION BY LIST (region);
        CREATE TABLE other (price int, region text NOT NULL, id int NOT NULL);
        ALTER TABLE item ATTACH PARTITION other DEFAULT;
        CREATE TABLE north PARTITION OF item FOR VALUES IN ('north');
        CREATE TABLE log (line text, level int);
        INSERT INTO item VALUES (1, 'north', 5), (2, 'south', 6), (3, 'south', 500);
        INSERT INTO log VALUES ('kept', 2), ('secret-outside', 0)",
    );
    for reader in ["bob", "carol"] {
        rig.done(&["reading-key", "announce", "--dir", reader]);
    }
    let shop = |readers: &'static str| {
        let tables = [
            "--tables",
            "item,log",
            "--audience",
            "shop",
            "--for",
            readers,
        ];
        let filters = [
            "--where",
            "item: 100 / price > 0",
            "--where",
            "log: level > 1",
        ];
        [&tables[..], &filters, &["--columns", "log: line"]].concat()
    };
    rig.share(&shop("bob"));
    rig.wait_for_log("share", "alice/shop shares: item, log");
    let partition = ["--tables", "north", "--for", "bob"];
    rig.widen_as("second share", &partition, "alice/shop gets only some rows");
    // This `apply` starts late, so it has to find the audience and load it.
    rig.apply(&[]);
    let follows = |rig: &mut Rig, reader: &str| {
        let items = "SELECT * FROM item WHERE price <= 100";
        rig.copies(reader, "TABLE alice_for_shop.item", items);
        let lines = "SELECT line FROM log WHERE level > 1";
        rig.copies(reader, "TABLE alice_for_shop.log", lines);
    };
    follows(&mut rig, "bob");
    rig.alter(
        "UPDATE item SET region = 'north' WHERE id = 2; UPDATE item SET price = 7 WHERE id = 3;
        INSERT INTO item SELECT n, 'west', n FROM generate_series(10, 400) n;
        TRUNCATE log; INSERT INTO log VALUES ('new', 3), ('secret-outside', NULL)",
    );
    follows(&mut rig, "bob");

    // A row for which the filter fails stops its table until it is corrected.
    rig.alter("UPDATE item SET price = 0 WHERE id = 400");
    rig.wait_for_log("share", "division by zero");
    rig.alter("DELETE FROM item WHERE id > 20");
    follows(&mut rig, "bob");

    let prefix = "_private/alice/_tables/shop/";
    rig.write_damaged_envelope(prefix);
    rig.pauses("alice/shop", "an entry that alice signed cannot be read");
    rig.alter("INSERT INTO item VALUES (4, 'north', 8)");
    rig.copies("bob", "TABLE alice_for_bob.north", "TABLE north");
    assert_eq!(rig.check().1, Some(1));
    rig.restart("share");
    follows(&mut rig, "bob");
    rig.wait_for_log("apply", "the tables of alice/shop have resumed");

    // A reader that is added without the past gets the current rows, but no earlier ones.
    let change = ["space", "change", prefix, "--dir", "alice", "--as", "alice"];
    let words = rig.kill("share");
    rig.done(&[&change[..], &["--add-readers", "carol", "--from-now"]].concat());
    rig.resume("share", &words);
    assert_says(&rig.stopped("share"), "is not named in --for");
    rig.apply_for_carol();
    rig.share(&shop("bob,carol"));
    rig.alter("INSERT INTO item VALUES (5, 'north', 9)");
    follows(&mut rig, "carol");
    follows(&mut rig, "bob");
    let seen = rig.seen_by("carol");
    assert!(seen.contains("west"));
    assert!(!seen.contains("kept") && !rig.seen_by("bob").contains("secret-outside"));

    rig.done(&[&change[..], &["--remove-readers", "bob"]].concat());
    rig.pauses("alice/shop", "does not have the key of a reader");
    rig.alter("INSERT INTO item VALUES (6, 'north', 9)");
    follows(&mut rig, "carol");
    rig.copies("bob", "TABLE alice_for_bob.north", "TABLE north");
    assert_eq!(
        rig.local("SELECT count(*) FROM alice_for_shop.item WHERE id = 6"),
        "0"
    );

    // The pause cannot end once the owner has left, so it is no longer reported as a problem.
    let rows = rig.local("SELECT count(*) FROM alice_for_shop.item");
    rig.kill("share");
    rig.kill("second share");
    rig.done(&["member", "leave", "--dir", "alice"]);
    rig.copy_becomes("alice/shop.item", "no longer shared");
    assert_eq!(rig.local("SELECT count(*) FROM alice_for_shop.item"), rows);
    assert_eq!(rig.check().1, Some(0));
}
