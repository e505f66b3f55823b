//! Records with private fields, in the tables and in the outbox.
//!
//! The database is bob's. An invoice from alice to herself stands for one between two others.

use std::fs;
use std::path::Path;

use serde_json::json;

use crate::monitoring::curl;
use crate::tables::MEMBERS;
use crate::{Rig, assert_says, destination_of};

const RULEBOOK: &str = "
edition = 2
members = ['alice', 'bob']

[spaces.invoices]
owner = 'alice'
writers = ['alice', 'bob']

[spaces.invoices.fields]
seller = { type = 'member', fixed = true }
buyer = { type = 'member', fixed = true }
status = 'text'
";
const PRIVATE: &str = "
total = { type = 'integer', optional = true, readers = ['seller', 'buyer'] }
contact = { type = 'text', optional = true, readers = ['seller', 'buyer'], erasable = true }

[spaces.invoices.rules]
'a total is positive' = 'new == null || !has(new.total) || new.total > 0'
'only a small invoice is waived' = '''
    new == null || new.status != 'waived' || !has(new.total) || new.total < 10'''
";
const TOTALS: &str = "SELECT key, total, hidden_fields ->> 'total', breach, problem
    FROM ledger.invoices ORDER BY key";

fn invoice(buyer: &str, more: &str) -> String {
    format!(r#"{{"seller":"alice","buyer":"{buyer}","status":"due"{more}}}"#)
}

/// Returns whether a file below `dir` contains `text`.
pub(super) fn has_text(dir: &Path, text: &str) -> bool {
    fs::read_dir(dir).expect("a directory").any(|entry| {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            return has_text(&path, text);
        }
        let bytes = fs::read(path).unwrap_or_default();
        memchr::memmem::find(&bytes, text.as_bytes()).is_some()
    })
}

/// Starts a ledger whose invoices have the private fields.
fn with_private_fields() -> Option<Rig> {
    let rig = destination_of(&["alice", "bob"])?;
    rig.agree_on(&[RULEBOOK, PRIVATE].concat());
    Some(rig)
}

impl Rig {
    fn agree_on(&self, rulebook: &str) {
        fs::write(self.path("rulebook.toml"), rulebook).expect("the file is written");
        self.alice("rulebook propose rulebook.toml");
        self.cli("rulebook approve rulebook.toml --as bob");

        // Changing a space that has entries needs a vote, for which two of four are too few.
        if self.path("carol").exists() && self.waits_for_carol() {
            self.done(&["rulebook", "approve", "rulebook.toml", "--dir=carol"]);
        }
    }

    fn waits_for_carol(&self) -> bool {
        let pending = self.done(&["member", "pending", "--dir=carol"]);
        pending.contains("rulebook")
    }

    fn alice(&self, line: &str) -> String {
        self.done(&Vec::from_iter(
            line.split(' ').chain(["--dir=alice", "--as=alice"]),
        ))
    }

    /// Returns the number of requests that the members have answered so far.
    fn requests(&self) -> usize {
        let mut count = 0;
        for member in self.members_among(&MEMBERS) {
            for line in curl(&[&format!("{}/metrics", self.url_of(member))]).lines() {
                if line.starts_with("consortium_api_requests_total") {
                    let (_, value) = line.rsplit_once(' ').expect("a value");
                    count += value.parse::<usize>().expect("a number");
                }
            }
        }
        count
    }
}

#[test]
#[ignore = "long: counts the requests for many records"]
fn a_load_a_backfill_and_changes_make_no_request_for_each_record() {
    const RECORDS: usize = 600;
    let Some(mut rig) = destination_of(&["alice", "bob"]) else {
        return;
    };
    // A private rule could need the history of each record.
    let (fields, _) = PRIVATE.split_once("[spaces").expect("it has rules");
    rig.agree_on(&[RULEBOOK, fields].concat());

    let mut rows = "id,seller,buyer,status,total\n".to_owned();
    let mut keys = Vec::new();
    for id in 0..RECORDS {
        rows += &format!("{id},alice,bob,due,{id}\n");
        keys.push(format!("invoices/{id}"));
    }
    fs::write(rig.path("rows.csv"), rows).expect("the file is written");
    fs::write(rig.path("keys"), keys.join("\n")).expect("the file is written");
    rig.alice("import rows.csv --prefix invoices/ --key-column id");

    let copy = |rig: &mut Rig, options: &[&str], table: &str, status: &str| {
        let before = rig.requests();
        rig.apply(options);
        let whole = format!(
            "SELECT count(*) FROM ledger.{table}
            WHERE key = 'invoices/' || (value ->> 'total') AND value ->> 'status' = '{status}'"
        );
        rig.shows(&whole, &RECORDS.to_string());
        rig.kill("apply");

        let requests = rig.requests() - before;
        let context = format!("{requests} for {table}, {status}");
        assert!((1..RECORDS).contains(&requests), "{context}");
    };
    copy(&mut rig, &["--rulebook"], "invoices", "due");
    copy(&mut rig, &["--rulebook", "--history"], "history", "due");

    // These transactions do not carry the parts.
    rig.alice("submit set --keys-file keys status=paid");
    copy(&mut rig, &["--rulebook", "--history"], "history", "paid");
}

#[test]
#[ignore = "long: further cases of private fields"]
fn a_table_has_the_private_fields_that_its_key_may_read_and_gains_those_of_a_grant() {
    let Some(mut rig) = destination_of(&["alice", "bob"]) else {
        return;
    };
    rig.agree_on(RULEBOOK);
    rig.cli("client add erp --as bob");
    rig.cli("reading-key announce --key erp");
    rig.alice(&format!("submit put invoices/0 {}", invoice("bob", "")));
    rig.apply(&["--rulebook", "--history", "--key=erp"]);
    rig.shows("SELECT status FROM ledger.invoices", "due");

    // The space gains its private fields while `apply` runs, whose key does not read for bob yet.
    rig.agree_on(&[RULEBOOK, PRIVATE].concat());
    for (number, buyer, total) in [(1, "bob", 70), (1, "bob", 71), (2, "alice", 72)] {
        let value = invoice(buyer, &format!(r#","total":{total}"#));
        rig.alice(&format!("submit put invoices/{number} {value}"));
    }
    let rows = |own: &str| format!("invoices/0||||\ninvoices/1|{own}||\ninvoices/2||not_party||");
    rig.shows(TOTALS, &rows("|no_key"));
    rig.passes_check_with(&["--key=erp"]);

    rig.cli("client readers --add erp --as bob");
    rig.shows(TOTALS, &rows("71|"));
    let totals = "SELECT value -> 'total', hidden_fields FROM ledger.history
        WHERE key = 'invoices/1' ORDER BY time, height, number";
    rig.shows(totals, "70|{}\n71|{}");
    rig.shows("SELECT count(*) FROM ledger.history_gaps", "0");
    rig.passes_check_with(&["--key=erp"]);

    let traces = "SELECT (SELECT count(*) FROM ledger.history h WHERE h::text ~ '_private'),
        (SELECT count(*) FROM ledger.invoices WHERE value ? '_private'),
        (SELECT string_agg(name, ',') FROM ledger.spaces)";
    assert_eq!(rig.local(traces), "0|0|invoices");

    // Alice cannot read this total, so her client cannot notice that she breaks a rule.
    rig.cli(r#"submit put invoices/3 {"seller":"bob","buyer":"bob","status":"due","total":73}"#);
    rig.alice(r#"submit set invoices/3 {"status":"waived"}"#);
    for table in ["invoices", "history"] {
        let marked = format!(
            "SELECT key, raw, breach ~ 'only a small invoice is waived'
            FROM ledger.{table} WHERE breach IS NOT NULL"
        );
        rig.shows(&marked, "invoices/3||t");
    }
    rig.passes_check_with(&["--key=erp"]);

    rig.local(
        "SET consortium.applies = on;
        UPDATE ledger.\"invoices/rows\" SET breach = NULL WHERE key = 'invoices/3'",
    );
    let output = rig.check_command().arg("--key=erp").output();
    let output = output.expect("it runs");
    assert_eq!(output.status.code(), Some(4));
    assert_says(&String::from_utf8_lossy(&output.stdout), "invoices/3");

    // The old key stops before the first record that only the new key can decrypt.
    rig.cli("client replace erp --as bob");
    rig.cli(r#"submit put invoices/4 {"seller":"bob","buyer":"bob","status":"due","total":74}"#);
    assert_says(&rig.stopped("apply"), "only its new key can continue");
    rig.apply(&["--rulebook", "--history", "--key=erp"]);
    let total = "SELECT total FROM ledger.invoices WHERE key = 'invoices/4'";
    rig.shows(total, "74");
}

#[test]
fn a_query_fails_exactly_if_it_reads_a_missing_value() {
    let Some(mut rig) = with_private_fields() else {
        return;
    };
    rig.apply_until_current(&["--rulebook"]);

    // The first is in breach, the second has a withheld contact, and the third is alice's own.
    let own = r#"{"seller":"bob","buyer":"bob","status":"due","total":73}"#;
    rig.cli(&format!("submit put invoices/1 {own}"));
    rig.alice(r#"submit set invoices/1 {"status":"waived"}"#);
    let with_contact = invoice("bob", r#","total":5,"contact":"Ada""#);
    rig.alice(&format!("submit put invoices/2 {with_contact}"));
    let foreign = invoice("alice", r#","total":9"#).replace("due", "paid");
    rig.alice(&format!("submit put invoices/3 {foreign}"));
    rig.local("SELECT consortium.catch_up()");

    for (output, condition, expected) in [
        ("count(*)", "true", Some("3")),
        ("key", "seller = 'bob'", Some("invoices/1")),
        ("breach ~ 'status'", "key = 'invoices/1'", Some("f")),
        ("status", "seller = 'bob'", None),
        ("count(*)", "status = 'due'", None),
        ("count(*)", "status = 'due' AND breach IS NULL", Some("1")),
        ("count(*)", "status = 'due' AND seller = 'alice'", Some("1")),
        (
            "sum(total)",
            "total > 0 AND status = 'due' AND seller = 'alice'",
            Some("5"),
        ),
        ("count(contact)", "key = 'invoices/2'", None),
        ("value ->> 'total'", "key = 'invoices/3'", None),
        ("count(raw)", "key = 'invoices/1'", None),
    ] {
        let query = format!("SELECT {output} FROM ledger.invoices WHERE {condition}");
        match expected {
            Some(expected) => assert_eq!(rig.strictly(&query), expected, "{query}"),
            None => rig.query_fails(&query, "incomplete"),
        }
    }
}

#[test]
fn a_record_in_breach_has_no_value_until_its_correction() {
    let Some(mut rig) = with_private_fields() else {
        return;
    };
    let options = ["--outbox", "--history"];
    rig.apply_until_current(&options);

    // Alice cannot read this total, so her client cannot notice that she breaks a rule.
    let own = r#"{"seller":"bob","buyer":"bob","status":"due","total":73}"#;
    rig.cli(&format!("submit put invoices/1 {own}"));
    rig.alice(r#"submit set invoices/1 {"status":"waived"}"#);
    let sound = invoice("bob", r#","total":5"#);
    rig.alice(&format!("submit put invoices/2 {sound}"));

    let has_no_values = |rig: &mut Rig| {
        let in_breach = |table: &str| {
            format!(
                "SELECT key, num_nonnulls(value, raw), problem, breach ~ 'waived.*written by alice'
                FROM ledger.{table} WHERE breach IS NOT NULL"
            )
        };
        for table in ["invoices", "history"] {
            rig.shows(&in_breach(table), "invoices/1|0|the record is in breach|t");
        }
        rig.shows("SELECT count(*), count(status) FROM ledger.invoices", "2|1");
        rig.shows("SELECT state FROM ledger.spaces", "current");

        let sum = "SELECT sum(total) FROM ledger.invoices";
        rig.query_fails(sum, "incomplete");
        assert_eq!(rig.strictly(&format!("{sum} WHERE seller = 'alice'")), "5");
        rig.passes_check();
    };
    has_no_values(&mut rig);

    // These statements restore the form in which release 0.6.0 has stored the same rows.
    rig.kill("apply");
    rig.local(&format!(
        r#"DROP VIEW ledger.invoices, ledger.spaces; SET consortium.applies = on;
        ALTER TABLE ledger."invoices/rows" RENAME TO invoices;
        UPDATE ledger.invoices SET value = '{own}', raw = '{own}' WHERE breach IS NOT NULL;
        UPDATE ledger.history SET value = '{own}', raw = '{own}' WHERE breach IS NOT NULL;
        CREATE ROLE clerk; GRANT USAGE ON SCHEMA ledger TO clerk;
        GRANT SELECT (key) ON ledger.invoices TO clerk;
        CREATE VIEW owed AS SELECT sum(total) FROM ledger.invoices"#
    ));
    rig.apply(&options);
    has_no_values(&mut rig);
    rig.query_fails("TABLE owed", "incomplete");
    let keys = "SET ROLE clerk; SELECT count(key) FROM ledger.invoices";
    assert_eq!(rig.strictly(keys), "2");
    rig.query_fails("SET ROLE clerk; TABLE ledger.invoices", "permission denied");

    // The outbox cannot build on the record, but can correct it.
    rig.local(&format!(
        r#"SELECT ledger.set('a', 'invoices/1', '{{"status": "paid"}}');
        SELECT ledger.cas('b', 'invoices/1', '{}'::jsonb, '{own}'::jsonb);
        SELECT ledger.put('c', 'invoices/1', '{own}')"#,
        own.replace("due", "waived")
    ));
    let want = "a|rejected|invalid_record\nb|rejected|invalid_record\nc|executed|";
    assert_eq!(rig.settled(), want, "{}", rig.local("TABLE ledger.outbox"));
    assert_eq!(rig.strictly("TABLE owed"), "78");

    // A number that is for other companies is missing too, unlike one that a record does not have.
    rig.alice(&format!("submit put invoices/3 {}", invoice("bob", "")));
    rig.local("SELECT consortium.catch_up()");
    assert_eq!(rig.strictly("TABLE owed"), "78");
    let foreign = invoice("alice", r#","total":9"#);
    rig.alice(&format!("submit put invoices/4 {foreign}"));
    rig.local("SELECT consortium.catch_up()");
    rig.query_fails("TABLE owed", "incomplete");
}

#[test]
#[ignore = "long: further cases of private fields"]
fn an_error_of_the_application_shows_no_private_value_outside_its_database() {
    let Some(mut rig) = with_private_fields() else {
        return;
    };
    rig.apply_until_current(&["--rulebook"]);
    rig.local(
        "CREATE FUNCTION book() RETURNS trigger LANGUAGE plpgsql
            AS $$BEGIN RAISE 'booked at %', OLD.total USING ERRCODE = '23514'; END$$;
        CREATE TRIGGER book BEFORE UPDATE ON ledger.\"invoices/rows\"
            FOR EACH ROW EXECUTE FUNCTION book()",
    );

    let value = invoice("bob", r#","total":7770001"#);
    rig.alice(&format!("submit put invoices/1 {value}"));
    rig.shows("SELECT total FROM ledger.invoices", "7770001");
    rig.alice("submit set invoices/1 status=paid");
    rig.warns("function book()");

    let status = rig.command(&["status", "--dir=bob", "-o", "json"]).output();
    let status = String::from_utf8(status.expect("it runs").stdout).expect("text");
    assert!(!(status + &rig.log("apply")).contains("777000"));
}

#[test]
#[ignore = "long: further cases of private fields"]
fn a_write_for_a_person_is_the_same_row_whether_it_is_followed_or_loaded() {
    let Some(mut rig) = destination_of(&["alice", "bob"]) else {
        return;
    };
    rig.agree_on(RULEBOOK);
    rig.cli("client add desk --as bob");
    rig.apply_until_current(&["--rulebook"]);

    let put = json!({"put": {"key": "invoices/1", "value": invoice("bob", "")}});
    let write = json!({"transact": {"if": [{"absent": {"key": "_by/clerk"}}], "do": [put]}});
    rig.cli(&format!("submit {write} --key desk"));
    assert_says(&rig.alice("history invoices/1"), "clerk");
    rig.shows("SELECT signers FROM ledger.invoices", "{bob/desk}");
    rig.passes_check();
}

#[test]
fn erasable_fields_need_the_option_and_are_erased_from_the_table_and_its_history() {
    let Some(mut rig) = with_private_fields() else {
        return;
    };
    let write = |rig: &Rig, number: u32, name: &str| {
        let value = invoice("bob", &format!(r#","total":5,"contact":"{name}""#));
        rig.alice(&format!("submit put invoices/{number} {value}"));
    };
    write(&rig, 1, "Ada");
    write(&rig, 2, "Grace");

    let table =
        "SELECT total, contact, hidden_fields ->> 'contact' FROM ledger.invoices ORDER BY key";
    let history = "SELECT coalesce(value ->> 'contact', hidden_fields ->> 'contact')
        FROM ledger.history ORDER BY time, height, number";
    let traces = |names: &str| {
        format!(
            "SELECT count(*) FROM (SELECT value, raw FROM ledger.invoices
                UNION ALL SELECT value, raw FROM ledger.history) every
            WHERE value::text || convert_from(raw, 'UTF8') ~ '{names}'"
        )
    };
    rig.apply(&["--rulebook", "--history"]);
    rig.shows(table, "5||withheld\n5||withheld");
    rig.shows(history, "withheld\nwithheld");

    rig.apply(&["--rulebook", "--history", "--forgettable"]);
    write(&rig, 1, "Emmy");
    rig.shows(table, "5|Emmy|\n5|Grace|");
    rig.shows(history, "Ada\nGrace\nEmmy");
    rig.passes_check();

    rig.alice("forget invoices/1");
    rig.shows(table, "5||forgotten\n5|Grace|");
    rig.shows(history, "forgotten\nGrace\nforgotten");
    assert_eq!(rig.local(&traces("Ada|Emmy")), "0");
    rig.passes_check();

    rig.apply(&["--rulebook", "--history"]);
    rig.shows(table, "5||withheld\n5||withheld");
    assert_eq!(rig.local(&traces("Grace")), "0");
    rig.shows("SELECT state FROM ledger.spaces", "current");
    rig.passes_check();

    // Writing back the column `value` would drop the contact.
    rig.apply(&["--outbox", "--rulebook", "--history"]);
    rig.arrives("(SELECT count(*) >= 0 FROM ledger.outbox)");
    for call in [
        "put(1, key, value)",
        "cas(1, key, value, value)",
        "transact(1, jsonb_build_object('do', jsonb_build_array(
            jsonb_build_object('put', jsonb_build_object('key', key, 'value', value)))))",
    ] {
        let query = format!("SELECT ledger.{call} FROM ledger.invoices");
        rig.rejects(&query, "lacks the field 'contact'");
    }
}

#[test]
#[ignore = "long: further cases of private fields"]
fn an_erasable_field_stays_in_its_row_after_the_rulebook_has_renamed_it() {
    let Some(mut rig) = destination_of(&["alice", "bob"]) else {
        return;
    };
    let rulebook = [RULEBOOK, PRIVATE].concat();
    rig.agree_on(&rulebook);
    let value = invoice("bob", r#","total":5,"contact":"Ada""#);
    rig.alice(&format!("submit put invoices/1 {value}"));

    // The first rulebook keeps the field's group, and the second no longer has it.
    let renamed = rulebook.replace("contact", "person");
    let lasting = renamed.replace(", erasable = true", "");
    for (rulebook, status) in [(renamed, "sent"), (lasting, "paid")] {
        rig.agree_on(&rulebook);
        rig.alice(&format!("submit set invoices/1 status={status}"));
    }

    let history = "SELECT value ->> 'contact', hidden_fields FROM ledger.history";
    rig.apply(&["--rulebook", "--history"]);
    rig.shows(history, &[r#"|{"contact": "withheld"}"#; 3].join("\n"));

    rig.apply(&["--rulebook", "--history", "--forgettable"]);
    rig.shows(history, &["Ada|{}"; 3].join("\n"));
    rig.shows("SELECT value ->> 'contact' FROM ledger.invoices", "Ada");
    rig.passes_check();
}

#[test]
#[ignore = "long: further cases of private fields"]
fn an_erasure_or_a_reload_after_a_closing_leaves_the_lasting_fields() {
    let Some(mut rig) = with_private_fields() else {
        return;
    };
    rig.apply(&["--rulebook", "--history", "--forgettable"]);
    let value = invoice("bob", r#","total":5,"contact":"Ada""#);
    rig.alice(&format!("submit put invoices/old/1 {value}"));

    let rows = "SELECT value -> 'total', value ->> 'contact', hidden_fields, breach
        FROM (SELECT key, value, hidden_fields, breach FROM ledger.invoices
            UNION ALL SELECT key, value, hidden_fields, breach FROM ledger.history) every
        WHERE key = 'invoices/old/1'";
    rig.shows(rows, "5|Ada|{}|\n5|Ada|{}|");

    // A row that a constraint rejects has its fields only in `raw`.
    rig.local("ALTER TABLE ledger.\"invoices/rows\" ADD CHECK (total <> 6)");
    let refused = invoice("bob", r#","total":6,"contact":"Grace""#);
    rig.alice(&format!("submit put invoices/old/2 {refused}"));
    let rejected = "SELECT value, fields -> 'total', fields ->> 'contact'
        FROM ledger.invoices, LATERAL (SELECT convert_from(raw, 'UTF8')::jsonb) f(fields)
        WHERE key = 'invoices/old/2'";
    rig.shows(rejected, "|6|Grace");

    for name in rig.members_among(&MEMBERS) {
        let archive = format!("books-{name}");
        rig.done(&["archive", &archive, &format!("--dir={name}")]);
    }

    // The parts are closed only after their records have been dropped, to which every member must
    // agree. No member serves the books afterwards.
    for _ in 0..4 {
        for name in rig.members_among(&MEMBERS) {
            let options = format!("--archive=books-{name} --dir={name} --as={name}");
            let close = ["space", "close", "invoices/old/"].into_iter();
            rig.done(&Vec::from_iter(close.chain(options.split(' '))));
        }
    }
    rig.forget_archives();
    rig.alice("forget invoices/old/1 --archive books-alice");
    let erased = r#"5||{"contact": "forgotten"}|"#;
    rig.shows(rows, &format!("{erased}\n{erased}"));

    // This mark goes when the reload has opened the version again.
    rig.local(
        r#"SET consortium.applies = on; UPDATE ledger.history
        SET hidden_fields = '{"contact": "withheld"}' WHERE key = 'invoices/old/2'"#,
    );
    rig.apply(&["--rulebook", "--history", "--forgettable", "--again"]);
    let reopened = "SELECT value -> 'total', hidden_fields
        FROM ledger.history WHERE key = 'invoices/old/2'";
    rig.shows(reopened, "6|{}");
    rig.shows(rejected, "|6|");
    let withheld = r#"5||{"contact": "withheld"}|"#;
    rig.shows(rows, &format!("{withheld}\n{erased}"));
}

#[test]
#[ignore = "long: further cases of private fields"]
fn an_erasure_marks_no_row_and_a_request_waits_for_a_partners_new_key() {
    let Some(mut rig) = with_private_fields() else {
        return;
    };
    rig.cli("client add erp --as bob");
    rig.cli("client readers --add erp --as bob");
    rig.cli("client add shop --as bob");
    rig.apply_until_current(&["--outbox", "--rulebook", "--forgettable", "--key=erp"]);

    let with_total = |total: u32| invoice("bob", &format!(r#","total":{total},"contact":"Ada""#));
    for total in [1, 2] {
        rig.alice(&format!(
            "submit put invoices/{total} {}",
            with_total(total)
        ));
    }
    let rows = "SELECT coalesce(contact, hidden_fields ->> 'contact'), breach
        FROM ledger.invoices ORDER BY key";
    rig.shows(rows, "Ada|\nAda|");
    rig.alice("forget invoices/1");
    rig.shows(rows, "forgotten|\nAda|");

    // A grant reloads the table. The return of a deleted row shows that this has happened.
    rig.local("SET consortium.applies = on; DELETE FROM ledger.invoices WHERE key = 'invoices/1'");
    rig.cli("client readers --add shop --as bob");
    let progress = "SELECT count(*), (SELECT count(*) FROM consortium.wanted) FROM ledger.invoices";
    rig.shows(progress, "2|0");
    rig.shows(rows, "forgotten|\nAda|");

    a_request_waits_for_a_partners_new_key(&mut rig, &with_total(3));
}

fn a_request_waits_for_a_partners_new_key(rig: &mut Rig, record: &str) {
    // The command tells its own machine of the new key, so it runs as if on another one.
    let mut replace = rig.command(&["member", "identity", "--dir=alice"]);
    replace.env("CONSORTIUM_HOME", rig.path("elsewhere"));
    let output = replace.output().expect("it runs");
    let messages = String::from_utf8_lossy(&output.stderr);
    let (_, rest) = messages
        .split_once("`consortium client accept alice ")
        .expect(&messages);
    let (key, _) = rest.split_once('`').expect(&messages);

    // After this write, bob's member has certainly seen the new key.
    rig.cli("client add later --as bob");
    rig.local(&format!("SELECT ledger.put('a', 'invoices/3', '{record}')"));
    let request = "SELECT state, code, message ~ 'client accept alice KEY'
        FROM ledger.outbox WHERE id = 'a'";
    rig.shows(request, "pending|waiting|t");

    rig.cli(&format!("client accept alice {key} --as bob"));
    assert_eq!(rig.settled(), "a|executed|");
}

#[test]
fn the_outbox_writes_whole_records_and_no_mistake_publishes_a_private_field() {
    let Some(mut rig) = with_private_fields() else {
        return;
    };
    let options = ["--outbox", "--rulebook", "--history", "--forgettable"];
    rig.apply_until_current(&[&options[..], &["--writes-under=*"]].concat());

    let whole = invoice("bob", r#","total":7770001,"contact":"hush-1""#);
    let changed = invoice("bob", r#","total":7770004,"contact":"hush-2""#);
    let negative = invoice("bob", r#","total":-7770005"#);
    let misspelt = invoice("bob", r#","totl":7770006"#);
    let moved = invoice("alice", r#","total":7770007"#);
    rig.local(&format!(
        r#"BEGIN;
        SELECT ledger.put('a', 'invoices/1', '{whole}'), ledger.put('b', 'invoices/2', '{whole}');
        SELECT ledger.set('c', 'invoices/1', '{{"status": "sent"}}');
        SELECT ledger.set('d', 'invoices/1', '{{"total": 7770002}}', '{{"total": 7770001}}');
        SELECT ledger.set('e', 'invoices/1', '{{"total": 7770003}}', '{{"total": 7770001}}');
        SELECT ledger.cas('f', 'invoices/2', '{whole}'::jsonb, '{changed}'::jsonb);
        SELECT ledger.cas('g', 'invoices/2', '{whole}'::jsonb, '{whole}'::jsonb);
        SELECT ledger.put('h', 'invoices/3', '{negative}');
        SELECT ledger.put('i', 'invoices/3', '{misspelt}');
        SELECT ledger.put('j', 'invoices/3', '{{"total": 7770008');
        SELECT ledger.put('k', 'invoices/1', '{moved}');
        SELECT ledger.put('l', 'Invoices/3', '{whole}');
        SELECT ledger.put('l2', 'elsewhere/3', '{whole}');
        SELECT ledger.transact('m', '{{"do": [{{"put": "hush-3"}}]}}');
        SELECT ledger.set('n', 'invoices/2', '{{"contact": "hush-4"}}');
        SELECT ledger.forget('o', 'invoices/1');
        COMMIT"#
    ));
    let want = "a|executed|\nb|executed|\nc|executed|\nd|executed|\ne|rejected|unmet\n\
        f|executed|\ng|rejected|mismatch\nh|rejected|invalid_record\ni|rejected|undeclared\n\
        j|rejected|undeclared\nk|rejected|rule\nl|rejected|undeclared\n\
        l2|rejected|undeclared\nm|rejected|invalid\n\
        n|executed|\no|executed|";
    let settled = rig.settled();
    assert_eq!(settled, want, "{}", rig.local("TABLE ledger.outbox"));
    let rows = "SELECT status, total, coalesce(contact, hidden_fields ->> 'contact')
        FROM ledger.invoices ORDER BY key";
    rig.shows(rows, "sent|7770002|forgotten\ndue|7770004|hush-4");

    // Each party sees the whole record before it accepts.
    rig.local(&format!(
        "SELECT ledger.propose('p', '{{alice}}', 'invoices/4', '{whole}')"
    ));
    rig.arrives("(SELECT state = 'executed' FROM ledger.outbox WHERE id = 'p')");
    let id = rig.local("SELECT message FROM ledger.outbox WHERE id = 'p'");
    rig.until("the erasable value at alice's member", |rig| {
        let terms = rig.alice(&format!("agreement show {id}"));
        terms.contains("hush-1")
    });
    rig.alice(&format!("agreement accept {id}"));
    rig.alice(&format!(
        "agreement propose --with bob put invoices/5 {changed}"
    ));
    let terms = "SELECT operation, c.key, c.value -> 'total', c.problem
        FROM ledger.agreements a JOIN ledger.agreement_changes c ON c.agreement = a.id
        WHERE state = 'open' AND operation = 'put'";
    let problem = "these fields are hidden: contact (withheld)";
    rig.shows(terms, &format!("put|invoices/5|7770004|{problem}"));
    rig.local("SELECT ledger.accept('q', id) FROM ledger.agreements WHERE state = 'open'");
    let agreed = "SELECT total, contact FROM ledger.invoices WHERE key > 'invoices/3' ORDER BY key";
    rig.shows(agreed, "7770001|hush-1\n7770004|hush-2");
    rig.passes_check();

    rig.settled();
    let kept = "SELECT count(*) FROM consortium.requests r WHERE r::text ~ '777000|hush'";
    assert_eq!(rig.local(kept), "0");
    assert!(has_text(&rig.path("alice"), r#""status":"sent""#));
    for secret in ["777000", "hush"] {
        assert!(!has_text(&rig.path("alice"), secret), "{secret}");
        assert!(!rig.log("apply").contains(secret), "{secret}");
    }
}

#[test]
#[ignore = "long: further cases of private fields"]
fn an_erasure_that_leaves_versions_of_other_companies_says_so() {
    let Some(mut rig) = destination_of(&["alice", "bob"]) else {
        return;
    };
    let rulebook = RULEBOOK.replace("{ type = 'member', fixed = true }", "'member'");
    rig.agree_on(&[rulebook.as_str(), PRIVATE].concat());
    for buyer in ["alice", "bob"] {
        let value = invoice(buyer, r#","contact":"Ada""#);
        rig.alice(&format!("submit put invoices/1 {value}"));
    }
    rig.apply_until_current(&["--outbox"]);
    rig.shows("SELECT buyer FROM ledger.invoices", "bob");

    rig.local("SELECT ledger.forget('a', 'invoices/1')");
    assert_eq!(rig.settled(), "a|executed|partial");
    let message = rig.local("SELECT message FROM ledger.outbox WHERE id = 'a'");
    assert_says(&message, "only alice can erase");

    rig.alice("forget invoices/1");
    rig.local("SELECT ledger.forget('b', 'invoices/1')");
    assert_eq!(rig.settled(), "a|executed|partial\nb|executed|");
}

#[test]
#[ignore = "long: further cases of private fields"]
fn a_record_with_private_fields_is_written_once_although_apply_is_killed() {
    let Some(mut rig) = with_private_fields() else {
        return;
    };
    rig.apply_until_current(&["--outbox", "--history", "--forgettable"]);

    let first = invoice("bob", r#","total":1,"contact":"first""#);
    rig.local(&format!(
        "SELECT ledger.put('put' || n, 'invoices/' || n, '{first}') FROM generate_series(1, 4) n;
        SELECT ledger.set('set' || n, 'invoices/' || 1 + n % 4,
            jsonb_build_object('total', 100 + n, 'contact', 'c' || n))
        FROM generate_series(0, 11) n"
    ));
    for done in [1, 5, 9] {
        let count = "SELECT count(*) FROM ledger.outbox WHERE height IS NOT NULL";
        rig.arrives(&format!("({count}) >= {done}"));
        rig.restart("apply");
    }

    rig.settled();
    let outcomes =
        "SELECT state, code, count(*) FROM ledger.outbox WHERE id IS NOT NULL GROUP BY 1, 2";
    assert_eq!(rig.local(outcomes), "executed||16");
    let versions = "SELECT count(*), count(value -> 'contact'), count(breach) FROM ledger.history";
    rig.shows(versions, "16|16|0");
    let last = "SELECT string_agg(total || contact, ' ' ORDER BY key) FROM ledger.invoices";
    rig.shows(last, "108c8 109c9 110c10 111c11");
}
