//! Proofs of records with private fields, and of breaches.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use consortium::api::Wait;
use consortium::application::records::{Operation, PartReference, Transaction};
use consortium::blocks::Genesis;
use consortium::client::TrustRoot;
use consortium::client::confidential::{Keyring, RecordFile};
use serde_json::{Value, json};

use super::shell::{RULEBOOK, Shell, assert_contains, assert_lacks, invoice};

#[test]
fn a_reader_proves_fields_and_breaches_but_nothing_false() {
    let shell = Shell::with_invoices();
    shell.put(1, r#""total":1234.50,"terms":"30 days","contact":"Ada""#);
    shell.run("submit --as alice set invoices/1 total:=1111.25", 0);

    a_file_discloses_what_was_asked_for(&shell);
    the_previous_version_is_disclosed_on_request(&shell);
    an_outsider_proves_only_the_public_record(&shell);
    a_breach_is_proved_with_the_previous_version(&shell);
    an_altered_file_proves_less_or_nothing(&shell);
    a_later_rulebook_does_not_judge_an_earlier_write(&shell);
    a_value_in_the_file_is_shown_after_its_field_has_moved(&shell);
    archives_and_closed_books_give_the_same_proof(&shell);
}

#[test]
fn saved_proofs_of_records_stay_valid() {
    let genesis = Genesis::from_json(include_str!("../../golden/record-genesis.json")).unwrap();
    let trust = TrustRoot::of(&genesis).unwrap();

    let honest = include_str!("../../golden/record-1.proof.json");
    let in_breach = include_str!("../../golden/record-2.proof.json");
    for (text, breach) in [
        (honest, None),
        (in_breach, Some("only small invoices are paid")),
    ] {
        let proved = RecordFile::from_json(text).unwrap().verify(&trust).unwrap();
        assert_eq!(proved.breaches().next(), breach);
    }
}

fn verified(shell: &Shell, file: &str) -> Value {
    shell.json(&format!("verify --proof {file}"), 0)["proof"]["record"].take()
}

fn a_file_discloses_what_was_asked_for(shell: &Shell) {
    shell.says(
        "get invoices/1 --as alice --proof all",
        0,
        &["anyone who has all"],
    );
    let expected = ["alice wrote the record", "1111.25", "Ada", "No breach"];
    assert_lacks(
        &shell.says("verify --proof all", 0, &expected),
        &["1234.50"],
    );
    assert_lacks(&shell.read("all"), &[&hex::encode("1234.50")]);

    let line = "disclose invoices/1 --as alice --version 1 --fields total --proof one";
    shell.says(line, 1, &["together with terms"]);
    assert!(!shell.place.path("one").exists());
    shell.run(&line.replace("total", "total,terms"), 0);
    for file in ["all", "one"] {
        let metadata = fs::metadata(shell.place.path(file)).expect("a proof");
        assert_eq!(metadata.permissions().mode() & 0o777, 0o600, "{file}");
    }
    let record = verified(shell, "one");
    assert_contains(
        record["value"].as_str().expect("a value"),
        &["1234.50", "30 days"],
    );
    assert_eq!(record["hidden_fields"], json!(["contact"]));
    assert_eq!(record["breach"], false);

    let refused = "disclose invoices/1 --as bob --fields contact --proof none";
    shell.fails(refused, 1, "field_hidden: no private field contact");
    shell.fails(
        "disclose invoices/1 --as bob --version 9 --proof none",
        1,
        "absent",
    );
    assert!(!shell.place.path("none").exists());
}

fn the_previous_version_is_disclosed_on_request(shell: &Shell) {
    let line = "disclose invoices/1 --as alice --with-inputs --proof inputs";
    shell.says(line, 0, &["also discloses total, terms in version 1"]);
    let expected = ["meets the private rules", "1234.50"];
    shell.says("verify --proof inputs", 0, &expected);

    // A missing part affects only the rules that use its fields.
    shell.run(&format!("{line} --fields total,terms"), 0);
    assert_lacks(&shell.read("inputs"), &[&hex::encode("\"Ada\"")]);
    let shown = shell.says("verify --proof inputs", 0, &["does not show contact"]);
    let rule = shown
        .lines()
        .find(|line| line.ends_with("the total never rises"));
    assert!(rule.is_some_and(|line| line.starts_with("met")), "{shown}");
}

fn an_outsider_proves_only_the_public_record(shell: &Shell) {
    shell.fails(
        "disclose invoices/1 --as carol --proof public",
        1,
        "field_hidden",
    );
    shell.run("get invoices/1 --as carol --proof public", 0);
    assert!(!RecordFile::is_named_in(&shell.read("public")));
    shell.says("verify --proof public", 0, &["seller"]);
}

/// Writes a record with this `part` of a `group` as alice, without the checks of an honest client.
fn write_unchecked(shell: &Shell, key: &str, group: &str, id: u8, part: &str) {
    let reference = format!("alice/alice,bob/{id:032x}");
    let part_key = PartReference::parse(group, &reference).expect("a reference");
    let part_key = part_key.key(key.as_bytes());

    let stored = shell.json(&format!("space show {key} --for-version 1"), 0);
    let stored = stored["entries"][0]["value"].as_str().expect("a value");
    let mut record: Value = serde_json::from_str(stored).expect("JSON");
    record["_private"][group] = reference.into();
    let transaction = Transaction::default()
        .put(key.to_owned(), record.to_string())
        .put(part_key, part.to_owned());
    let operation = Operation::Transact(transaction)
        .to_bytes()
        .expect("a valid transaction");

    let submitted = tokio::runtime::Runtime::new()
        .expect("a runtime")
        .block_on(async {
            let client = shell.place.client_of("alice");
            let keyring = Keyring::new(&client, None);
            keyring.submit(operation.into(), None, Wait::Durable).await
        });
    assert_eq!(
        submitted.expect("a result").result.expect("a result").code,
        0
    );
}

fn a_breach_is_proved_with_the_previous_version(shell: &Shell) {
    shell.put(2, r#""total":100"#);
    write_unchecked(
        shell,
        "invoices/2",
        "buyer,seller",
        1,
        r#"{"total":900,"status":"paid"}"#,
    );

    let expected = [
        "proves a breach",
        "also discloses total, terms in version 1",
    ];
    shell.says("disclose invoices/2 --as bob --proof breach", 0, &expected);
    shell.says(
        "verify --proof breach",
        0,
        &["BREACH", "the total never rises"],
    );
    let record = verified(shell, "breach");
    assert_eq!(record["value"], invoice(r#""total":900"#));
    assert_eq!(record["context"][0]["value"], invoice(r#""total":100"#));

    shell.run(
        "disclose invoices/2 --as bob --fields total,terms --proof narrow",
        0,
    );
    assert_eq!(verified(shell, "narrow")["breach"], false);

    shell.put(3, r#""total":100"#);
    write_unchecked(shell, "invoices/3", "buyer,seller", 2, "no JSON");
    shell.run("disclose invoices/3 --as bob --proof broken", 0);
    shell.says(
        "verify --proof broken",
        0,
        &["BREACH", "must be a JSON object"],
    );
}

/// Returns the items of the list `name` in a file, each with its indentation.
fn items(file: &str, name: &str) -> Vec<String> {
    let (_, rest) = file
        .split_once(&format!("\n  \"{name}\": [\n"))
        .expect("a list");
    let (list, _) = rest.split_once("\n  ]").expect("its end");
    let list = list.replace("\n    },\n", "\n    }\0");
    list.split('\0').map(str::to_owned).collect()
}

fn with_items(file: &str, name: &str, new: &[String]) -> String {
    let list = |items: &[String]| match items {
        [] => format!("\"{name}\": []"),
        _ => format!("\"{name}\": [\n{}\n  ]", items.join(",\n")),
    };
    file.replace(&list(&items(file, name)), &list(new))
}

fn an_altered_file_proves_less_or_nothing(shell: &Shell) {
    let trust = TrustRoot::of(&shell.place.genesis()).expect("a genesis file");
    let verify = |file: String| {
        RecordFile::from_json(&file)
            .expect("the layout")
            .verify(&trust)
    };
    let failure = |file: String| verify(file).expect_err("an invalid proof").to_string();

    // Without a part, neither the honest nor the dishonest write is in breach.
    for file in [shell.read("all"), shell.read("breach")] {
        let parts = items(&file, "parts");
        assert_eq!(parts.len(), 2);
        for kept in [&parts[..0], &parts[..1], &parts[1..]] {
            let proved = verify(with_items(&file, "parts", kept)).expect("a valid proof");
            assert_eq!(proved.breaches().count(), 0, "{:?}", proved.rules);
        }
    }

    let file = shell.read("one");
    let foreign = with_items(&file, "parts", &items(&shell.read("narrow"), "parts"));
    assert_contains(&failure(foreign), &["not a part of the proved record"]);
    assert_contains(&failure(with_items(&file, "states", &[])), &["rulebook"]);

    let forged = file.replace(&hex::encode("1234.50"), &hex::encode("9234.50"));
    shell.write("forged", &forged);
    shell.fails(
        "verify --proof forged",
        4,
        "verification_failed: do not trust",
    );
}

fn a_later_rulebook_does_not_judge_an_earlier_write(shell: &Shell) {
    shell.adopt(&format!(
        "{RULEBOOK}limit = 'new.total < get(\"limits/1\").total'\n\
         [spaces.limits]\nowner = 'alice'\nfields.total = 'integer'\n"
    ));
    shell.run(r#"submit --as alice put limits/1 '{"total":50}'"#, 0);
    shell.run("submit --as carol set invoices/1 status=paid", 0);

    shell.run("disclose invoices/1 --as bob --version 2 --proof before", 0);
    shell.run("disclose invoices/1 --as bob --proof after", 0);
    assert_eq!(verified(shell, "before")["breach"], false);
    let after = shell.says("verify --proof after", 0, &["BREACH", "carol wrote"]);
    assert_contains(&after, &["which alice had written", r#"{"total":50}"#]);

    // The proof of the earlier rulebook says nothing about the later write.
    let earlier = items(&shell.read("before"), "states");
    shell.write(
        "mixed",
        &with_items(&shell.read("after"), "states", &earlier),
    );
    shell.fails("verify --proof mixed", 4, "verification_failed: rulebook");
}

fn a_value_in_the_file_is_shown_after_its_field_has_moved(shell: &Shell) {
    shell.adopt(&RULEBOOK.replace(
        r#"optional = true, readers = ["seller", "buyer"]"#,
        r#"optional = true, readers = ["seller"], erasable = true"#,
    ));
    shell.run("submit --as carol set invoices/1 status=due", 0);

    shell.run(
        "disclose invoices/1 --as alice --fields total,terms --proof moved",
        0,
    );
    let expected = [
        "30 days",
        "terms may be out of date",
        "does not show contact.",
    ];
    shell.says("verify --proof moved", 0, &expected);
    let record = verified(shell, "moved");
    assert_eq!(record["uncertain_fields"], json!(["terms"]));
    assert_contains(&record["parts"].to_string(), &["30 days"]);
}

fn archives_and_closed_books_give_the_same_proof(shell: &Shell) {
    let proves = |archive: &str| {
        shell.run(&format!("archive {archive} --dir ledger/carol"), 0);
        for (command, exit) in [("disclose", 0), ("get", 4)] {
            let options = format!("--as bob --archive {archive} --proof by-{command}");
            shell.run(&format!("{command} invoices/2 {options}"), exit);
            assert_eq!(
                verified(shell, &format!("by-{command}")),
                verified(shell, "breach")
            );
        }
    };
    proves("blocks");

    // Only a vote can close a record that is in breach.
    let close = "space close invoices/ --dir ledger/alice";
    shell.fails(close, 1, "not_finished: invoices/*in breach");
    shell.run("space close invoices/ --vote", 0);

    // Only a member's own archive gets a book, so carol's starts afresh.
    shell.place.forget_archives();
    shell.run(
        "space close invoices/ --archive books --dir ledger/carol",
        0,
    );
    shell.place.forget_archives();

    // Without the blocks, a book has only the public records.
    let options = "invoices/2 --as bob --archive books --proof public";
    shell.says(
        &format!("get {options}"),
        0,
        &["closed books", "are left out"],
    );
    shell.fails(
        &format!("disclose {options}"),
        1,
        "unsupported: add the blocks",
    );
    proves("books");
}

const ORDERS: &str = r#"
edition = 2
members = ["bob", "carol"]

[spaces.orders]
owner = "alice"
writers = ["payer"]
fields.payer = { type = "member", fixed = true }
fields.payee = { type = "member", fixed = true }
fields.sum = { type = "integer", readers = ["payer", "payee"] }

[spaces.bills]
owner = "alice"
key = "{order}/{number}"
deletable = false
fields.order.refers_to = "orders"
fields.number = "integer"
fields.amount = { type = "integer", readers = ["order.payer", "order.payee"] }
rules."at most the order" = 'amount <= order.sum && date(order.written) <= today'
"#;

const LIMIT: &str = r#"
[spaces.orders.totals]
billed.sum = "bills.amount"
[spaces.orders.rules]
"all within the order" = 'billed <= sum'
"#;

#[test]
#[ignore = "long: a variation of proving a record"]
fn an_auditor_checks_the_rules_that_read_other_records_and_totals() {
    let shell = Shell::start();
    shell.adopt(ORDERS);
    let order = r#"'{"payer":"alice","payee":"bob","sum":100}'"#;
    shell.run(&format!("submit --as alice put orders/1 {order}"), 0);
    let bill = |number: u8, amount: u8| {
        let record = json!({"order": "1", "number": number, "amount": amount});
        shell.run(
            &format!("submit --as alice put bills/1/{number} '{record}'"),
            0,
        );
    };
    let result = |files: &str, message: &str| {
        let record = verified(&shell, files);
        let mut rules = record["rules"].as_array().expect("rules").iter();
        let rule = rules.find(|rule| rule["message"] == message);
        rule.expect(message)["result"].clone()
    };

    // The blocks of the two files are too far apart to be compared.
    bill(1, 41);
    shell.run("disclose bills/1/1 --as bob --proof bill", 0);
    bill(2, 10);
    bill(2, 20);
    shell.run("disclose orders/1 --as bob --proof order", 0);
    assert_eq!(result("bill", "at most the order"), "not_checked");
    assert_eq!(result("bill --proof order", "at most the order"), "met");

    // The total begins after its first records, and later writes do not count.
    shell.write("limited", &format!("{ORDERS}{LIMIT}"));
    let plan = shell.says(
        "rulebook plan limited",
        0,
        &["only payee and payer can", "billed <= sum"],
    );
    assert_lacks(&plan, &["_tables", "can read", "does not fit"]);
    shell.adopt(&format!("{ORDERS}{LIMIT}"));
    bill(3, 30);
    bill(2, 0);
    bill(4, 29);

    let line = "disclose bills/1/3 --as bob --with-inputs --proof all";
    let printed = shell.says(
        line,
        0,
        &["sum in version 1 of orders/1", "bills/1/1", "bills/1/2"],
    );
    assert_lacks(&printed, &["bills/1/4", "cannot be checked"]);
    shell.says("verify --proof all", 0, &["meets the private rules"]);
    assert_eq!(result("all", "all within the order"), "met");

    // Whatever is left out, the file is invalid or leaves a rule open.
    let trust = TrustRoot::of(&shell.place.genesis()).expect("a genesis file");
    let file = shell.read("all");
    for list in ["parts", "states"] {
        for index in 0..items(&file, list).len() {
            let mut kept = items(&file, list);
            kept.remove(index);
            let less = RecordFile::from_json(&with_items(&file, list, &kept)).expect("the layout");
            if let Ok(proved) = less.verify(&trust) {
                let mut rules = proved.rules.iter().rev();
                let total = rules.find(|rule| rule.message == "all within the order");
                assert_eq!(total.expect("the rule").is_met, None, "{list} {index}");
            }
        }
    }

    // This is over the limit only together with the other bills.
    bill(5, 0);
    write_unchecked(&shell, "bills/1/5", "payee,payer", 1, r#"{"amount":1}"#);
    shell.says(
        "disclose bills/1/5 --as bob --proof over",
        0,
        &["proves a breach"],
    );
    assert_eq!(result("over", "all within the order"), "broken");
}
