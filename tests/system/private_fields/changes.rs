//! Private fields through changes of the rulebook, of a record's parties and of a company's key.

use serde_json::json;

use super::shell::{RULEBOOK, Shell, assert_contains, assert_lacks, invoice};
use crate::forgetting::holding;

const TERMS: &str = r#"terms = { type = "text", optional = true, readers = ["seller", "buyer"] }"#;

const BOTH: &str = r#""seller", "buyer""#;
const PUBLIC_SPACES: &str = "
[spaces.packs]
owner = 'alice'
fields = { holder = 'member' }

[spaces.parts]
owner = 'alice'
writers = ['alice', 'bob']
fields = { holder = 'member', worth = { type = 'integer', optional = true, readers = ['holder'] } }
";

/// Returns the rulebook with a changeable buyer, a field for the seller alone and other spaces,
/// in which `readers` read the terms.
fn rulebook(readers: &str) -> String {
    let fields = format!(
        r#"terms = {{ type = "text", optional = true, readers = [{readers}] }}
        cost = {{ type = "text", optional = true, readers = ["seller"] }}
        scan = {{ type = "document", optional = true, readers = [{BOTH}], erasable = true }}
        note = {{ type = "text", optional = true }}"#
    );
    let buyer = r#"buyer = { type = "member", fixed = true }"#;
    let invoices = RULEBOOK.replace(TERMS, &fields);
    let invoices = invoices.replace(buyer, r#"buyer = "member""#);
    invoices + PUBLIC_SPACES
}

#[test]
#[ignore = "long: goes through seven changes of rulebooks and parties"]
fn no_change_loses_or_discloses_a_private_field() {
    let shell = Shell::start();
    shell.adopt(&rulebook(BOTH));
    a_record_outside_its_space_is_refused(&shell);
    a_handover_that_would_be_rejected_is_not_sent(&shell);
    a_closed_record_can_be_erased(&shell);
    a_former_party_does_not_erase_the_document_of_the_new_one(&shell);
    a_field_with_new_readers_survives_writes_and_agreements(&shell);
    an_added_reader_gets_a_value_only_from_a_write_that_passes(&shell);
    only_records_with_private_values_limit_a_handover(&shell);

    let found = holding(&shell.place.path("ledger"), b"hush");
    assert!(found.is_empty(), "{found:?}");
}

fn a_record_outside_its_space_is_refused(shell: &Shell) {
    let record = invoice(r#""total":5,"terms":"hush""#);
    for words in [
        format!("submit put 2027/1 '{record}'"),
        "submit set packs/1 --if terms=hush holder=bob".to_owned(),
        format!("agreement propose --with bob put packs/1 '{record}'"),
    ] {
        let printed = shell.fails(&format!("{words} --as alice"), 1, "undeclared");
        assert_lacks(&printed, &["hush"]);
    }
}

fn a_handover_that_would_be_rejected_is_not_sent(shell: &Shell) {
    shell.put(1, r#""total":5"#);
    let fields = "buyer=bob total:=4 terms=hush cost:=null contact:=null";
    let line = format!("submit set invoices/1 seller=carol {fields} --as alice");
    shell.fails(
        &line,
        1,
        "invalid_record: seller cannot change*nothing was sent",
    );
    let propose = |with| format!("agreement propose --with {with} set invoices/1 seller=carol");
    let line = format!("{} {fields} --as alice --no-trial", propose("carol"));
    shell.fails(
        &line,
        1,
        "invalid_record: seller cannot change*nothing was sent",
    );
    let line = format!("{} {fields} --as alice", propose("bob"));
    shell.fails(&line, 1, "invalid_record: carol could read*must be a party");
    assert_lacks(&shell.run("tail --from 0 --as carol", 0), &["hush"]);

    let line = "submit set invoices/1 buyer=carol total:=3 terms=agreed --as alice";
    shell.run(line, 0);
    shell.says("get invoices/1 --as carol", 0, &["agreed"]);
}

fn a_closed_record_can_be_erased(shell: &Shell) {
    let record = invoice(r#""total":5,"contact":"Ada""#);
    let line = format!("submit put invoices/old/1 '{record}' --as alice");
    shell.run(&line, 0);
    let record = invoice(r#""total":5,"contact":"Eve""#);
    let line = format!("submit put invoices/old/2 '{record}' --as alice");
    shell.run(&line, 0);

    // Without `archive` jobs, repeating the command closes the lasting fields after the records.
    let close = |company: &str| {
        let line = format!("space close invoices/old/ --archive books-{company}");
        shell.run(&format!("{line} --dir ledger/{company}"), 0)
    };
    let first = close("alice");
    assert_contains(&first, &["once the records are dropped"]);
    assert_lacks(&first, &["The rules of"]);
    close("bob");
    close("alice");
    assert_contains(&close("carol"), &["jobs close the private fields"]);
    for company in ["alice", "bob", "carol", "alice"] {
        let lasting = "the private fields of invoices/old/ (by alice for alice, bob)";
        assert_contains(&close(company), &[lasting]);
    }

    let parts = "list _private/alice/_fields/erasable/alice/invoices/old/ --reveal --as alice";
    shell.says(parts, 0, &["Ada"]);
    shell.run("forget invoices/old/1 --as alice", 0);
    assert_lacks(&shell.says(parts, 0, &["forgotten"]), &["Ada"]);

    // Once their writer has begun to close the erasable fields, the same command joins in.
    let erasable = "_private/alice/_fields/erasable/alice/invoices/old/";
    shell.run(&format!("space close {erasable} --dir ledger/alice"), 0);
    for company in ["alice", "bob", "carol"] {
        assert_contains(&close(company), &["the erasable fields of invoices/old/"]);
    }

    shell.place.forget_archives();
    let closed = format!("{parts} --archive books-alice");
    shell.says(&closed, 0, &["Eve"]);
    let forget = "forget invoices/old/2 --as alice";
    assert_lacks(
        &shell.fails(forget, 2, "invalid_value: --archive URL"),
        &["1024"],
    );
    shell.run(&format!("{forget} --archive books-alice"), 0);
    close("alice");
    assert_lacks(&shell.says(&closed, 0, &["forgotten"]), &["Eve"]);
}

fn a_former_party_does_not_erase_the_document_of_the_new_one(shell: &Shell) {
    shell.write("scan.txt", "the scan");
    let record = r#"{"seller":"bob","buyer":"alice","status":"due","total":5}"#;
    let put = format!("submit put invoices/7 '{record}' --attach scan=scan.txt --as alice");
    shell.run(&put, 0);

    // Alice passes it to Bob, whose own write for Carol she cannot read.
    let (record, _) = shell.feed("get invoices/7 --as alice", "", 0);
    for (writer, buyer) in [("alice", "bob"), ("bob", "carol")] {
        let record = record.replace(r#""alice""#, &format!(r#""{buyer}""#));
        shell.run(
            &format!("submit put invoices/7 '{record}' --as {writer}"),
            0,
        );
    }

    let said = shell.fails("forget invoices/7 --as alice", 1, "erasure_incomplete");
    assert_contains(&said, &["pieces stay"]);
    shell.run("file get invoices/7 --out copy.txt --as carol", 0);
    assert_eq!(shell.read("copy.txt"), "the scan");
}

fn a_field_with_new_readers_survives_writes_and_agreements(shell: &Shell) {
    shell.put(2, r#""total":9,"terms":"net 30","cost":"low""#);
    shell.put(3, r#""total":9,"terms":"net 60""#);
    let record = invoice(r#""total":9,"terms":"net 90""#);
    let line = format!("agreement propose --with bob put invoices/4 '{record}' --as alice");
    let id = shell.json(&line, 0)["id"].take();

    shell.adopt(&rulebook(r#""seller""#));
    let accept = format!("agreement accept {} --as bob", id.as_str().expect("an id"));
    let said = shell.fails(&accept, 1, "invalid_record: changed the readers of terms");
    assert_lacks(&said, &["client restore", "readers --add"]);

    // Bob cannot move the terms to the part that has the cost, and must not drop them.
    let set = "submit set invoices/2 --if buyer=bob total:=8";
    shell.fails(
        &format!("{set} --as bob"),
        1,
        "invalid_record: would lose terms",
    );
    let without_cost = "submit set invoices/3 --if buyer=bob total:=8 --as bob";
    shell.fails(
        without_cost,
        1,
        "invalid_record: has given terms other readers",
    );
    shell.run(&format!("{set} --as alice"), 0);
    shell.run("submit set invoices/2 --if buyer=bob total:=7 --as bob", 0);
    shell.run(
        "submit set invoices/3 --if buyer=bob total:=7 --as alice",
        0,
    );

    for (key, terms, cost) in [(2, "net 30", json!("low")), (3, "net 60", json!(null))] {
        let (printed, _) = shell.feed(&format!("get invoices/{key} --as alice"), "", 0);
        let record: serde_json::Value = serde_json::from_str(&printed).expect("a record");
        assert_eq!(
            [&record["total"], &record["terms"], &record["cost"]],
            [&json!(7), &json!(terms), &cost]
        );
        assert_lacks(
            &shell.run(&format!("get invoices/{key} --as bob"), 0),
            &[terms],
        );
    }
}

fn an_added_reader_gets_a_value_only_from_a_write_that_passes(shell: &Shell) {
    shell.put(5, r#""total":9,"terms":"net 15""#);
    shell.put(6, r#""total":9,"terms":"hush""#);
    shell.run("submit set invoices/6 status=paid --as alice", 0);
    let rules = "[spaces.invoices.rules]";
    let with_final = format!("{rules}\nfinal = 'old == null || old.status != \"paid\"'");
    shell.adopt(&rulebook(r#""seller", "carol""#).replace(rules, &with_final));
    shell.says(
        "get invoices/5 --as carol",
        0,
        &["must write that field again"],
    );

    // The terms share their part with the cost, so they are written again too.
    let set = "submit set invoices/5 cost=low --as alice";
    shell.run(set, 0);
    let printed = shell.says("get invoices/5 --as carol", 0, &["net 15"]);
    assert_lacks(&printed, &["low"]);

    let doomed = "submit set invoices/6 cost=low --as alice";
    shell.fails(doomed, 1, "invalid_record: nothing was sent*would reject");
    assert_lacks(&shell.run("tail --from 0 --as carol", 0), &["hush"]);
}

fn only_records_with_private_values_limit_a_handover(shell: &Shell) {
    let import = |prefix: &str, worth: &str| {
        let rows = Vec::from_iter((0..130).map(|id| format!("{id},alice,{worth}")));
        shell.write(
            "parts.csv",
            &format!("id,holder,worth\n{}\n", rows.join("\n")),
        );
        let line = format!("import parts.csv --prefix {prefix} --key-column id --as alice");
        shell.run(&line, 0);
    };
    let propose = "agreement propose --as alice --with bob set --if holder=alice";

    import("parts/a/", "");
    let id = shell.json(&format!("{propose} --under parts/a/ holder=bob"), 0)["id"].take();
    let id = id.as_str().expect("an id");
    shell.run(&format!("agreement accept {id} --as bob"), 0);
    shell.says("get parts/a/129 --as bob", 0, &[r#""holder":"bob""#]);

    import("parts/b/", "7");
    let line = format!("{propose} --under parts/b/ holder=bob");
    let advice = ["must also set worth", "the values of all 130 records"];
    shell.says(&line, 1, &advice);
    let expected = ["needs 390 conditions and changes", "about 85 such records"];
    shell.says(&format!("{line} worth:=1"), 1, &expected);

    // The summary counts the ten records with a value and the one without, and has no references.
    shell.run(r#"submit put parts/c/1 '{"holder":"alice"}' --as alice"#, 0);
    let mut keys = Vec::from_iter((0..10).map(|id| format!("parts/b/{id}")));
    keys.push("parts/c/1".to_owned());
    shell.write("keys", &keys.join("\n"));
    let line = format!("{propose} --keys-file keys holder=bob worth:=5");
    let id = shell.json(&line, 0)["id"].take();
    let show = format!("agreement show {} --as bob", id.as_str().expect("an id"));
    let summary = [
        "holder: alice → bob; worth: (hidden or none) → 5, 11 parts",
        "hidden here in 10 of these records",
    ];
    shell.says(&show, 0, &summary);
}

#[test]
fn only_a_set_of_a_private_field_stores_it_again_for_another_company() {
    let shell = Shell::with_invoices();
    shell.put(1, r#""total":9"#);
    let parts_of_bob = || {
        let listed = shell.run("list _private/bob/_fields/lasting/alice,bob/ --as bob", 0);
        listed.matches("invoices/1/").count()
    };

    // The second set finds a part that bob has stored already.
    let set = "submit set invoices/1 total:=9 --as bob";
    for _ in 0..2 {
        shell.run(set, 0);
        assert_eq!(parts_of_bob(), 1);
    }

    shell.run("submit set invoices/1 total:=9 --as alice", 0);
    let record = invoice(r#""total":9"#);
    shell.run(&format!("submit put invoices/1 '{record}' --as bob"), 0);
    assert_eq!(parts_of_bob(), 1);
    shell.run(set, 0);
    assert_eq!(parts_of_bob(), 2);
}

#[test]
#[ignore = "long: a variation of replacing a key"]
fn a_new_identity_names_the_agreements_that_it_ends() {
    let shell = Shell::with_invoices();
    let record = invoice(r#""total":9"#);
    let line = format!("agreement propose --with bob put invoices/1 '{record}' --as alice");
    let id = shell.json(&line, 0)["id"].take();
    let id = id.as_str().expect("an id");

    let expected = [id, "alice must propose it again"];
    shell.says("member identity --dir ledger/bob", 0, &expected);
    shell.says("member pending alice", 0, &[id, "blocked_agreement"]);
    shell.run(&format!("agreement reject {id} --as alice"), 0);
    shell.says("member pending alice", 0, &["nothing is waiting"]);
}

#[test]
#[ignore = "long: a variation of changing the readers"]
fn fields_whose_readers_are_swapped_stay_readable_until_they_are_moved() {
    let with_readers = |ask: &str, bid: &str| {
        let fields = format!(
            r#"ask = {{ type = "text", optional = true, readers = ["{ask}"] }}
            bid = {{ type = "text", optional = true, readers = ["{bid}"] }}"#
        );
        RULEBOOK.replace(TERMS, &fields)
    };
    let shell = Shell::start();
    shell.adopt(&with_readers("seller", "buyer"));
    shell.put(1, r#""total":5,"ask":"high""#);
    shell.run("submit set invoices/1 bid=low --as bob", 0);

    shell.adopt(&with_readers("buyer", "seller"));

    // Only the new reader can write the part that would pass this value on.
    shell.fails(
        "submit set invoices/1 ask=high --as alice",
        1,
        "invalid_record: has given ask other readers",
    );
    shell.run("submit set invoices/1 status=paid --as carol", 0);
    assert_lacks(
        &shell.says("get invoices/1 --as alice", 0, &["high"]),
        &["low"],
    );
    assert_lacks(
        &shell.says("get invoices/1 --as bob", 0, &["low"]),
        &["high"],
    );

    // This would replace the part that has the bid.
    shell.fails(
        "submit set invoices/1 ask=less --as bob",
        1,
        "invalid_record: has given bid other readers",
    );
}

#[test]
#[ignore = "long: a variation of changing the fields"]
fn a_removed_field_that_the_writer_cannot_read_is_dropped_only_on_request() {
    let shell = Shell::with_invoices();
    shell.put(1, r#""total":9,"terms":"net 30""#);
    shell.adopt(&RULEBOOK.replace(TERMS, ""));
    shell.put(2, r#""total":9"#);

    let propose =
        |change: &str| format!("agreement propose --as carol --with bob --with alice {change}");
    let put = |fields: &str| propose(&format!("put invoices/1 '{}'", invoice(fields)));
    for line in [propose("set invoices/1 total:=8"), put(r#""total":8"#)] {
        shell.fails(&line, 1, "invalid_record: could lose terms");
    }
    let line = "submit set invoices/1 terms:=null --as carol";
    shell.fails(line, 1, "invalid_record: only a reader of terms");

    shell.run(&propose("set invoices/1 total:=8 terms:=null"), 0);
    shell.run(&put(r#""total":8,"terms":null"#), 0);
    // This record was written after the field had been removed.
    shell.run(&propose("set invoices/2 total:=8"), 0);
    shell.run("submit set invoices/1 status=paid --as carol", 0);
    shell.says("get invoices/1 --as bob", 0, &["net 30"]);
}

#[test]
#[ignore = "long: a variation of replacing a key"]
fn a_company_that_has_lost_its_identity_key_gets_its_fields_back_from_a_partner() {
    let shell = Shell::with_invoices();
    let place = &shell.place;
    let record = r#"{"seller":"bob","buyer":"alice","status":"due","total":7001}"#;
    shell.run("client add erp --as bob", 0);
    shell.run("client readers --add erp --as bob", 0);
    shell.run(&format!("submit put invoices/1 '{record}' --as bob"), 0);
    shell.put(2, r#""total":7002"#);

    let new = place.json("key generate --dir new --name bob");
    shell.write("new.json", &new.to_string());
    shell.run("member replace bob new.json", 0);
    let api = place.url("ledger/alice");
    let join = format!("member join --dir new --genesis ledger/genesis.json --api {api}");
    shell.run(&join, 0);
    let _running = place.start("new");

    let warning = "the new identity key of bob";
    let is_warned = || {
        let status = place.run("status --check --dir ledger/alice");
        String::from_utf8_lossy(&status.stdout).contains(warning)
    };
    place.until(warning, || is_warned().then_some(()));

    // The new key has a machine of its own, which remembers nothing.
    let on_new_machine = |line: &str, exit| shell.run_in_home("new-home", line, exit);
    let as_bob = |line: &str, exit| on_new_machine(&format!("{line} --dir new --as bob"), exit);
    as_bob("reading-key announce", 0);
    let set = "submit set invoices/1 total:=7000";
    assert_contains(&as_bob(set, 1), &["client accept"]);
    let put = format!("submit put invoices/4 '{record}'");
    assert_contains(&as_bob(&put, 1), &["client accept bob"]);

    // A partner that remembers nothing either must not give away the past by accident.
    let record = invoice(r#""total":7003"#);
    on_new_machine(&format!("submit put invoices/3 '{record}' --as alice"), 0);
    assert!(as_bob("get invoices/3", 0).contains("7003"));
    assert_lacks(&as_bob("get invoices/2", 0), &["7002"]);

    let key = new["identity"].as_str().expect("a key");
    shell.run(&format!("client accept bob {key} --dir ledger/alice"), 0);
    assert!(as_bob("get invoices/1", 0).contains("7001"));
    assert!(as_bob("get invoices/2", 0).contains("7002"));
    as_bob(set, 0);
    shell.says("get invoices/1 --as alice", 0, &["7000"]);

    as_bob("client add shop", 0);
    as_bob("client readers --add shop", 0);
    assert!(on_new_machine("get invoices/2 --key shop --dir new", 0).contains("7002"));
    place.until("the end of the warning", || (!is_warned()).then_some(()));
}
