//! The desk, the command line and imports get computed fields, defaults and totals alike.

use consortium::client::Keystore;
use consortium::client::entries::Error;
use serde_json::{Value, json};

use super::world::{Caller, Desk, World, problem, put, set, text};
use crate::support::err;

const RULEBOOK: &str = r#"
edition = 2

[spaces.orders]
owner = "alice"
writers = ["alice", "bob"]
totals = { certified = { sum = "certificates.gross" }, issued = { count = "certificates" } }
rules = { "no more is certified than was ordered" = 'certified <= sum' }

[spaces.orders.fields]
payer = { type = "member", fixed = true }
payee = { type = "member", fixed = true }
percent = { type = "integer", default = 5 }
sum = { type = "decimal", places = 2, readers = ["payer", "payee"] }

[spaces.certificates]
owner = "alice"
writers = ["order.payer"]
key = "{order}/{number}"
deletable = false

[spaces.certificates.fields]
order = { refers_to = "orders", fixed = true }
number = { type = "integer", default = "next" }
gross = { type = "decimal", places = 2, readers = ["order.payer", "order.payee"] }
retention = { type = "decimal", places = 2, computed = "round(gross * order.percent / 100, 2)" }
status = { one_of = ["due", "paid"], default = "due" }
"#;

const SETTINGS: &str = "two_people_for.certificates = { field = 'retention', above = 100 }";

fn certificate(order: &str, gross: &str) -> Value {
    let fields = json!({"order": order, "gross": gross});
    json!({"action": "put", "space": "certificates", "version": 0, "fields": fields})
}

async fn fields_of(caller: &Caller, key: &str) -> Value {
    let path = format!("/v1/spaces/certificates/record?key={key}");
    caller.get(&path).await.unwrap()["fields"].take()
}

#[tokio::test]
#[ignore = "long: the month at the desks, in a browser, has computed fields too"]
async fn every_writer_gets_computed_fields_and_keys() {
    let world = World::with_rulebook(RULEBOOK);
    let desk = world.desk("alice", SETTINGS);
    let erp = desk.program("erp --write * --approve *");
    let order = json!({"payer": "alice", "payee": "bob", "sum": "10000"});
    let orders = ["A", "B", "C"].map(|key| put("orders", key, 0, order.clone()));
    erp.write(&orders).await.unwrap();

    a_request_needs_neither_figures_nor_key(&erp).await;
    a_computed_amount_needs_two_people(&desk, &erp).await;
    totals_follow_the_rights_to_their_records(&desk, &erp).await;
    a_repeated_import_takes_no_further_numbers(&world, &erp).await;
    an_acceptance_that_loses_a_race_is_checked_again(&world).await;
}

async fn a_request_needs_neither_figures_nor_key(erp: &Caller) {
    let first = [certificate("A", "777.77")];
    let tried = erp.try_out(&first).await.unwrap();
    assert_eq!(tried["is_accepted"], true, "{tried}");
    assert_eq!(tried["keys"], json!(["A/1"]));
    assert_eq!(tried["filled"][0]["retention"], "38.89");

    let repeating = erp.with("idempotency-key", "first");
    for _ in 0..2 {
        let written = repeating.write(&first).await.unwrap();
        assert_eq!(written["keys"], json!(["A/1"]));
    }
    assert_eq!(fields_of(erp, "A/1").await["status"], "due");

    let mut wrong = certificate("A", "777.77");
    wrong["fields"]["retention"] = "38.88".into();
    let refusal = erp.write(&[wrong]).await.unwrap_err();
    assert_eq!(refusal["field"], "retention", "{refusal}");
    assert_eq!(refusal["computed_value"], "38.89");
    assert!(!text(&refusal["message"]).contains("38.89"));

    let mut replacing = certificate("A", "1");
    replacing["version"] = 1.into();
    assert_eq!(problem(erp.write(&[replacing]).await), "invalid");
}

async fn a_computed_amount_needs_two_people(desk: &Desk<'_>, erp: &Caller) {
    let raise = |gross: &str, version: u64| {
        let mut change = set("certificates", &["A/1"], json!({"gross": gross}));
        change["version"] = version.into();
        [change]
    };
    erp.write(&raise("1000", 1)).await.unwrap();
    assert_eq!(fields_of(erp, "A/1").await["retention"], "50.00");
    assert_eq!(
        problem(erp.write(&raise("3000", 2)).await),
        "needs_approval"
    );

    let request = json!({"changes": [certificate("A", "3000")], "parties": []});
    let id = erp.post("/v1/proposals", &request).await.unwrap()["id"].take();
    let draft = erp.get(&format!("/v1/agreements/{}", text(&id))).await;
    assert_eq!(draft.unwrap()["terms"][0]["fields"]["retention"], "150.00");

    // The draft gets its number only when it is signed.
    erp.write(&[certificate("A", "10")]).await.unwrap();
    let mut decided = Value::Null;
    for name in ["First", "Second"] {
        let approver = desk.person(&format!("{name} --group approvers")).await;
        decided = approver.decide(&id, "accept").await.unwrap();
    }
    assert_eq!(decided["keys"], json!(["A/3"]), "{decided}");
}

async fn totals_follow_the_rights_to_their_records(desk: &Desk<'_>, erp: &Caller) {
    let path = "/v1/spaces/orders/record?key=A";
    let certified = json!({"name": "certified", "value": "4010.00"});
    let issued = json!({"name": "issued", "value": "3"});
    let totals = erp.get(path).await.unwrap()["totals"].take();
    assert_eq!(totals, json!([certified, issued]));

    let site = desk.program("site --write * --hide certificates.gross");
    assert_eq!(site.get(path).await.unwrap()["totals"], json!([issued]));
    let probe = [set("orders", &["A"], json!({"sum": "4000"}))];
    assert_eq!(problem(site.try_out(&probe).await), "forbidden");

    // The rules' use of a total needs no right to the rest of the ledger.
    let clerk = desk.program("clerk --write certificates --read orders");
    let tried = clerk.try_out(&[certificate("A", "6000")]).await.unwrap();
    assert_eq!(tried["problem"]["code"], "rule", "{tried}");
    assert_eq!(tried["filled"][0]["retention"], "300.00");
}

async fn a_repeated_import_takes_no_further_numbers(world: &World, erp: &Caller) {
    let import = |sheet: &str, options: &str| {
        world.place.write("sheet.csv", sheet);
        let line = format!("import sheet.csv --prefix certificates/ --as alice{options}");
        world.command("alice", &line).output().unwrap()
    };
    let totals = || world.run("alice", "get orders/B --totals --as alice");

    let sheet = "order,gross\nB,100\nB,100\n";
    let output = import(sheet, "");
    assert!(output.status.success(), "{}", err(&output));
    let output = import("order,number,gross\nB,2,120\n", " --existing update");
    assert!(output.status.success(), "{}", err(&output));
    assert_eq!(fields_of(erp, "B/2").await["retention"], "6.00");

    let repeated = err(&import(sheet, ""));
    assert!(
        repeated.contains("the values of 'certificates/B/1'"),
        "{repeated}"
    );

    // The desk asks too, and the answer that the rows are new gives them further numbers.
    let sheet = format!("{sheet}B,70\n");
    let path = "/v1/spaces/certificates/import-previews?existing=keep";
    let asked = erp.upload(path, &sheet).await.unwrap();
    let now = text(&asked["problems"][0]["new_after"]);
    let path = format!("{path}&imported_after={now}");
    let preview = erp.upload(&path, &sheet).await.unwrap();
    assert_eq!(preview["created"], 3, "{preview}");
    assert_eq!(preview["sample"][2]["key"], "B/5");
    assert_eq!(preview["sample"][2]["fields"]["retention"], "3.50");
    assert_eq!(preview["new_readers"][0]["company"], "bob");

    // The second row's record has been edited, but is still recognised.
    for _ in 0..2 {
        let output = import(&sheet, " --existing keep --imported-after 2000-01-01");
        assert!(output.status.success(), "{}", err(&output));
        assert_eq!(totals(), "certified  290.00\nissued     3");
    }
    let refused = err(&import("order,gross,retention\nB,200,9\nB,20,7\n", ""));
    assert!(refused.contains("retention must be 10.00"), "{refused}");
    assert!(refused.contains("depends on earlier rows"), "{refused}");

    let line = r#"submit put certificates/ {"order":"B","gross":1} --as alice -o json"#;
    let answer: Value = serde_json::from_str(&world.run("alice", line)).unwrap();
    assert_eq!(answer["new_keys"], json!(["certificates/B/4"]));
}

async fn an_acceptance_that_loses_a_race_is_checked_again(world: &World) {
    let client = world.place.client_of("bob");
    let keystore = Keystore::at(world.place.path("bob/home"));
    let bob = client.entries().with_keystore(keystore);

    // Each is within the order when it is checked, but only two of them are together.
    let mut acceptances = Vec::new();
    for number in 1..=3 {
        let put = format!(r#"put certificates/C/{number} {{"order":"C","gross":4000}}"#);
        let id = world.run(
            "alice",
            &format!("agreement propose --as alice --with bob {put}"),
        );
        let mut page = client.agreement(id.parse().unwrap()).await.unwrap();
        let agreement = page.answer.agreements.pop().unwrap();
        let opened = bob.open_agreement(&agreement).await.unwrap();
        let checked = bob.check_acceptance(&agreement, &opened.transaction).await;
        acceptances.push(checked.unwrap());
    }

    let last = acceptances.pop().unwrap();
    for acceptance in acceptances {
        let result = acceptance.submit(None).await.unwrap().result.unwrap();
        assert!(result.value.starts_with("executed"), "{result:?}");
    }
    let refused = last.submit(None).await;
    assert!(matches!(refused, Err(Error::Record { .. })), "{refused:?}");
}
