//! Imports and exports of records with private fields.

use serde_json::Value;

use super::Ledger;
use crate::forgetting::holding;
use crate::support::err;

const RULEBOOK: &str = r#"
edition = 2
members = ["alice", "bob"]

[spaces.invoices]
owner = "alice"
writers = ["alice", "bob"]

[spaces.invoices.fields]
seller = { type = "member", fixed = true }
buyer = { type = "member", fixed = true }
status = "text"
total = { type = "integer", readers = ["seller", "buyer"] }
contact = { type = "text", optional = true, readers = ["seller", "buyer"], erasable = true }

[spaces.invoices.rules]
"only a small invoice is waived" = 'new == null || new.status != "waived" || new.total < 10'

[spaces.prices]
owner = "alice"
writers = ["alice", "bob"]

[spaces.prices.fields]
buyer = { type = "member", fixed = true }
status = { one_of = ["offered", "agreed"] }
price = { type = "integer", readers = ["buyer"] }
cost = { type = "integer", readers = ["alice"] }

[spaces.prices.rules]
"a price is positive" = "new == null || new.price > 0"

[spaces.offers]
owner = "alice"
fields = { buyer = "member", status = "text", price = "integer" }

[spaces.lots]
owner = "alice"
fields = { name = "text", size = "integer", charge = { type = "integer", computed = "size * 2" } }
"#;

/// Starts a ledger of alice and bob whose spaces `invoices/` and `prices/` have private fields.
pub(crate) fn invoices() -> Ledger {
    let ledger = Ledger::of("alice,bob");
    ledger.write("rulebook.toml", RULEBOOK);
    ledger.done("rulebook propose rulebook.toml");
    ledger.done("rulebook approve rulebook.toml --as bob");
    ledger
}

#[test]
fn private_columns_are_imported_once_and_never_reach_a_member() {
    let ledger = invoices();
    let file = |last_price: i64| {
        let mut text = String::from("key,buyer,status,price,cost\n");
        for number in 1..100 {
            text += &format!("{number},alice,offered,7770001,7770002\n");
        }
        text + &format!("100,alice,offered,{last_price},7770002\n")
    };

    ledger.write(
        "prices.csv",
        file(7_770_003).replace("\n7,alice", "\n7,bob"),
    );
    let pattern = "invalid_record: line 8*only a reader of price*nothing was written";
    ledger.fails("import prices.csv --prefix prices/", 1, pattern);
    ledger.write("prices.csv", file(-7_770_003));
    let pattern = "invalid_record: line 101*a price is positive*nothing was written";
    ledger.fails("import prices.csv --prefix prices/", 1, pattern);
    ledger.write("prices.csv", file(7_770_003));
    ledger.done("import prices.csv --prefix prices/ --dry-run");
    assert!(ledger.versions("prices/").is_empty());

    assert_eq!(ledger.import("prices.csv --prefix prices/"), [100, 0, 0, 0]);
    assert_eq!(ledger.import("prices.csv --prefix prices/"), [0, 0, 100, 0]);
    ledger.write("prices.csv", file(7_770_004));
    ledger.fails(
        "import prices.csv --prefix prices/",
        1,
        "row_conflict: line 101*another value",
    );
    let replacing = "prices.csv --prefix prices/ --existing replace";
    assert_eq!(ledger.import(replacing), [0, 1, 99, 0]);

    // Naming a reader again would not help bob.
    let line = "list prices/100 -o csv --fields --as bob";
    let said = err(&ledger.place.run(&Ledger::words(line)));
    assert!(said.contains("--partial"), "{said}");
    assert!(!said.contains("Name a reader"), "{said}");

    // Bob edits a public field in his export, which must not cost the fields that he cannot see.
    let export = ledger.done("list prices/100 -o csv --fields --as bob --partial");
    assert!(export.contains("price (not_party)"), "{export}");
    ledger.write("export.csv", &export);
    assert_eq!(ledger.import("export.csv --as bob"), [0, 0, 1, 0]);
    ledger.write("export.csv", export.replace("offered", "agreed"));
    assert_eq!(
        ledger.import("export.csv --existing replace --as bob"),
        [0, 1, 0, 0]
    );

    let record: Value = serde_json::from_str(&ledger.done("get prices/100")).expect("JSON");
    assert_eq!(record["status"], "agreed");
    assert_eq!(record["price"], 7_770_004);
    assert!(holding(&ledger.place.path("ledger"), b"777000").is_empty());

    // An exported figure follows its edited input, but an edited figure is still checked.
    ledger.done(r#"submit put lots/1 {"name":"sheets","size":10}"#);
    let export = ledger.done("list lots/ -o csv --fields");
    ledger.write("export.csv", export.replace("\"20\"", "\"21\""));
    let replacing = "import export.csv --existing replace";
    ledger.fails(replacing, 1, "invalid_record: charge must be 20");
    ledger.write("export.csv", export.replace("\"10\"", "\"30\""));
    ledger.done(replacing);
    let record: Value = serde_json::from_str(&ledger.done("get lots/1")).expect("JSON");
    assert_eq!(record["charge"], 60);

    // The file's old figure is no conflict for a second import, but another input is.
    for existing in ["replace", "update"] {
        let options = format!("export.csv --existing {existing}");
        assert_eq!(ledger.import(&options), [0, 0, 1, 0], "{existing}");
    }
    ledger.write("export.csv", &export);
    ledger.fails(replacing, 1, "row_conflict: line 2*newer version");
}

#[test]
fn an_update_changes_only_the_columns_of_its_file() {
    let ledger = invoices();
    let record = |key: &str| -> Value {
        serde_json::from_str(&ledger.done(&format!("get {key} --partial"))).expect("JSON")
    };
    let update = |space: &str, file: &str| {
        ledger.write("update.csv", file);
        format!("update.csv --prefix {space}/ --existing update")
    };
    let refuse = |options: String, pattern: &str| {
        ledger.fails(&format!("import {options}"), 1, pattern);
    };

    let whole = "key,buyer,status,price,cost\n1,alice,offered,5,3";
    assert_eq!(ledger.import(&update("prices", whole)), [1, 0, 0, 0]);
    let options = update("prices", "key,status,price\n1,,6");
    assert_eq!(ledger.import(&options), [0, 1, 0, 0]);
    assert_eq!(ledger.import(&options), [0, 0, 1, 0]);

    // Bob can read neither the price nor the cost.
    let options = update("prices", "key,status\n1,agreed") + " --as bob";
    assert_eq!(ledger.import(&options), [0, 1, 0, 0]);
    refuse(
        update("prices", "key,cost\n1,4") + " --as bob",
        "row_refused: cannot read cost",
    );
    refuse(
        update("prices", "key,buyer\n1,bob"),
        "row_refused: who can read*price",
    );
    refuse(
        update("prices", "key,status\n1,lost"),
        "row_refused: line 2*invalid",
    );
    refuse(
        update("prices", "key,price\n1,7\n2,7"),
        "row_refused: line 3*does not exist",
    );
    let found = record("prices/1");
    assert_eq!(found["status"], "agreed");
    assert_eq!([&found["price"], &found["cost"]], [6, 3]);

    let whole = "key,seller,buyer,status,total,contact\n1,alice,bob,due,5,Ada";
    assert_eq!(ledger.import(&update("invoices", whole)), [1, 0, 0, 0]);
    update(
        "invoices",
        "key,seller,buyer,status,total\n1,alice,bob,due,5",
    );
    let line = "import update.csv --prefix invoices/ --existing replace --dry-run";
    let said = err(&ledger.place.run(&Ledger::words(line)));
    assert!(said.contains("\"contact\" from 1 record"), "{said}");
    assert!(said.contains("--existing update"), "{said}");

    // An erased field stays erased, while the others can still change.
    ledger.done("forget invoices/1");
    assert_eq!(ledger.import(&update("invoices", whole)), [0, 0, 0, 1]);
    let options = update("invoices", "key,status\n1,paid");
    assert_eq!(ledger.import(&options), [0, 1, 0, 0]);
    let found = record("invoices/1");
    assert_eq!(found["total"], 5);
    assert!(found["contact"].is_null(), "{found}");

    // Only a stated null replaces the erased field, so that writing back a read hides no erasure.
    ledger.fails("get invoices/1", 1, "incomplete: contact*null");
    let cleared = r#"{"seller":"alice","buyer":"bob","status":"paid","total":5,"contact":null}"#;
    ledger.done(&format!("submit put invoices/1 {cleared}"));
    ledger.done("get invoices/1");
}

#[test]
fn an_old_file_does_not_bring_back_an_erased_field() {
    let ledger = invoices();
    let file =
        "key,seller,buyer,status,total,contact\n1,alice,bob,due,5,Ada\n2,alice,bob,due,5,Emmy";
    ledger.write("invoices.csv", file);

    // Neither a key nor a row outside the space may publish a private field.
    ledger.write("keyless.csv", "seller,buyer,status,total\nalice,bob,due,5");
    for columns in ["total", "buyer,total"] {
        let line = format!("import keyless.csv --prefix invoices/ --key-column {columns}");
        ledger.fails(&line, 1, "would_publish: total is private");
    }
    for prefix in ["invoices", "bills/"] {
        let line = format!("import invoices.csv --prefix {prefix} --types total=number");
        ledger.fails(&line, 1, "undeclared: line 2");
    }

    // A space may declare a public field that is private in another one.
    ledger.write("offers.csv", "key,buyer,status,price\n1,bob,offered,5");
    ledger.done("import offers.csv --prefix offers/ --dry-run");

    let options = "invoices.csv --prefix invoices/ --existing replace";
    assert_eq!(ledger.import(options), [2, 0, 0, 0]);
    assert_eq!(ledger.import(options), [0, 0, 2, 0]);

    // An export without a reader lacks the private fields, which an edited row would delete.
    let export = ledger
        .place
        .done("list invoices/ -o csv --partial --dir ledger");
    ledger.write("export.csv", &export);
    assert_eq!(ledger.import("export.csv --existing replace"), [0, 0, 2, 0]);
    ledger.write("export.csv", export.replace("due", "sent"));
    ledger.fails(
        "import export.csv --existing replace",
        1,
        "would_delete_fields: line 2*would delete",
    );

    // The erasure does not change the version that a reader's export names.
    let list = "list invoices/ -o csv --fields --dir ledger --as alice";
    let export = ledger.place.done(list);
    assert!(export.contains("Ada"), "{export}");
    ledger.write("export.csv", &export);
    ledger.done("forget invoices/1");
    for existing in ["replace", "update"] {
        let options = format!("export.csv --existing {existing}");
        assert_eq!(ledger.import(&options), [0, 0, 1, 1]);
    }

    assert_eq!(ledger.import(options), [0, 0, 1, 1]);
    let note = "skips 1 of 2 rows*erased*submit put";
    ledger.fails(&format!("import {options}"), 0, note);

    // A skipped row with another change fails the import, after the other rows have been written.
    for (existing, status) in [("replace", "sent"), ("update", "paid")] {
        ledger.write("invoices.csv", file.replace("due", status));
        let line = format!("import invoices.csv --prefix invoices/ --existing {existing}");
        ledger.fails(&line, 1, "incomplete: 1 row");
        assert!(ledger.done("get invoices/2").contains(status));
    }
}
