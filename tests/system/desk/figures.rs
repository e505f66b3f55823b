//! Balances are columns in lists, and can be read for the past and proved.

use std::fs;

use serde_json::{Value, json};

use super::world::{Caller, World, problem, put, set};

const RULEBOOK: &str = r#"
edition = 2

[spaces.accounts]
owner = "alice"
fields.name = "text"
totals.received = { sum = "moves.quantity", by = "to", per = ["kind", "month(day)"] }
totals.sent = { sum = "moves.quantity", by = "from", per = ["kind", "month(day)"] }
totals.balance = "received - sent"
totals.moves = { count = "moves", by = "from" }

[spaces.moves]
owner = "alice"
fields.from = { refers_to = "accounts", fixed = true }
fields.to = { refers_to = "accounts" }
fields.day = "date"
fields.kind = { one_of = ["eur", "crate"] }
fields.quantity = "integer"
"#;

fn moving(key: &str, to: &str, day: &str, quantity: u8) -> Value {
    let fields = json!({"from": "A", "to": to, "day": day, "kind": "eur", "quantity": quantity});
    put("moves", key, 0, fields)
}

/// Returns the key and the balance of pallets in each row of the list with this `query`.
async fn balances(caller: &Caller, query: &str) -> Vec<String> {
    let path = format!("/v1/spaces/accounts/records?{query}");
    let list = caller.get(&path).await.unwrap();
    let rows = list["records"].as_array().unwrap().iter();
    let shown = rows.map(|row| format!("{}={}", row["key"], row["fields"]["balance.eur"]));
    shown.map(|row| row.replace('"', "")).collect()
}

#[tokio::test]
async fn a_balance_is_listed_dated_and_proved() {
    let world = World::with_rulebook(RULEBOOK);
    let desk = world.desk("alice", "");
    let erp = desk.program("erp --write *");
    let accounts = ["A", "B", "C"].map(|key| put("accounts", key, 0, json!({"name": key})));
    erp.write(&accounts).await.unwrap();
    let moves = [
        moving("1", "B", "2027-12-31", 9),
        moving("2", "C", "2028-01-01", 10),
    ];
    erp.write(&moves).await.unwrap();

    let sorted = "sort=-balance.eur";
    assert_eq!(balances(&erp, sorted).await, ["C=10", "B=9", "A=-19"]);
    assert_eq!(balances(&erp, "filter=balance.eur:lt:0").await, ["A=-19"]);
    assert_eq!(
        balances(&erp, "month=2027-12").await,
        ["A=-9", "B=9", "C=0"]
    );
    let list = erp.get("/v1/spaces/accounts/records?totals=true").await;
    assert_eq!(list.unwrap()["totals"]["received.eur"], "19");

    // The account that a move leaves is not named in its write.
    let record = erp.get("/v1/spaces/moves/record?key=2").await.unwrap();
    let before = &record["height"];
    erp.write(&[set("moves", &["2"], json!({"to": "B"}))])
        .await
        .unwrap();
    assert_eq!(balances(&erp, sorted).await, ["B=19", "C=0", "A=-19"]);

    let site = desk.program("site --read * --hide moves.quantity");
    let path = "/v1/spaces/accounts/records?totals=true";
    let fields = site.get(path).await.unwrap()["records"][0]["fields"].take();
    assert_eq!(fields, json!({"name": "A", "moves": "2"}));
    let hidden = site.get(&format!("{path}&{sorted}")).await;
    assert_eq!(problem(hidden), "invalid");

    let csv = world.run("alice", "list accounts/ --totals --month 2027-12 -o csv");
    assert!(
        csv.contains(r#""accounts/A","0","0","9","0","-9","0""#),
        "{csv}"
    );

    let past = format!("--at {before}");
    for (options, balance) in [
        ("--certified", "19"),
        ("--month 2027-12", "9"),
        (past.as_str(), "9"),
    ] {
        let get = format!("get accounts/B --totals {options} -o json");
        for line in [get.clone(), format!("{get} --proof B.proof")] {
            let printed: Value = world.run("alice", &line).parse().unwrap();
            assert_eq!(printed["totals"]["balance.eur"], balance, "{line}");
        }

        let verify = "verify --genesis ledger/genesis.json --proof B.proof -o json";
        let report: Value = world.run("bob", verify).parse().unwrap();
        let figures = &report["proof"]["pages"]["totals"]["figures"];
        assert_eq!(figures["balance.eur"], balance, "{report}");
    }

    // Each page is valid by itself, so only the list of queries shows that one is missing.
    let path = world.place.path("B.proof");
    let whole = fs::read_to_string(&path).unwrap();
    let (start, _) = whole.rsplit_once(",\n").unwrap();
    fs::write(path, format!("{start}\n  ]\n}}\n")).unwrap();
    let verify = "verify --genesis ledger/genesis.json --proof B.proof";
    let output = world.command("bob", verify).output().unwrap();
    assert!(!output.status.success());
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(printed.contains("lacks an answer"), "{printed}");
}
