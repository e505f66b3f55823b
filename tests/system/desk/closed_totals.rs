//! Auditors, readers, writers and a running desk check a private total whose records are closed.

use serde_json::{Value, json};

use super::world::{Caller, World, text};
use crate::support::{Dev, Place, code, err};

const RULEBOOK: &str = r#"
edition = 2

[spaces.orders]
owner = "alice"
fields.cap = { type = "integer", readers = ["alice"] }
totals.billed.sum = "bills.net"
rules.capped = 'billed <= cap'

[spaces.bills]
owner = "alice"
key = "{order}/{year}/{number}"
deletable = false
fields.order.refers_to = "orders"
fields.year = "integer"
fields.number = "integer"
fields.net = { type = "integer", readers = ["alice"] }
fields.status = { one_of = ["due", "paid"], default = "due" }
actions.pay = { by = ["alice"], when = 'status == "due"', sets.status = "paid" }
"#;

fn start() -> World {
    let place = Place::new();
    place.found("--names alice");
    place.write("rulebook.toml", RULEBOOK);

    let dev = Dev::start(&place, &[]);
    let world = World { place, dev };
    run(&world, "rulebook propose rulebook.toml");
    world
}

fn run(world: &World, line: &str) -> String {
    world.run("alice", &format!("{line} --as alice"))
}

#[track_caller]
fn assert_fails(world: &World, line: &str, reason: &str) {
    let mut command = world.command("alice", &format!("{line} --as alice"));
    let output = command.output().unwrap();
    assert_ne!(code(&output), 0, "{line}");
    assert!(err(&output).contains(reason), "{line}: {}", err(&output));
}

fn bill(order: &str, year: u16, net: u8) -> String {
    let record = json!({"order": order, "year": year, "number": 1, "net": net});
    format!("submit put bills/{order}/{year}/1 {record}")
}

/// Returns what an auditor learns about the cap from the disclosure of `arguments`.
fn audit(world: &World, arguments: &str) -> Value {
    run(
        world,
        &format!("disclose {arguments} --with-inputs --proof file"),
    );
    let verify = "verify --genesis ledger/genesis.json --proof file";
    let report = world.place.json(verify);
    let rules = report["proof"]["record"]["rules"].as_array().unwrap();
    let rule = rules.iter().find(|rule| rule["message"] == "capped");
    rule.unwrap()["result"].clone()
}

async fn until_books_fail(caller: &Caller, is_failing: bool) {
    consortium_testing::until_async("the health check of the books", async || {
        let request = caller.request(reqwest::Method::GET, "/health");
        let report = request.send().await.ok()?.text().await.ok()?;
        (report.contains("books") == is_failing).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "long: it combines totals with closings"]
async fn a_total_is_checked_from_closed_books() {
    let world = &start();
    for order in ["A", "B"] {
        run(
            world,
            &format!(r#"submit put orders/{order} {{"cap":100}}"#),
        );
    }
    for (order, year) in [
        ("A", 2025),
        ("A", 2026),
        ("A", 2027),
        ("B", 2025),
        ("B", 2026),
    ] {
        run(world, &bill(order, year, 30));
    }
    world.place.give_archive("ledger/alice", "books");
    for prefix in ["bills/A/2026/", "bills/B/"] {
        run(world, &format!("space close {prefix} --archive books"));
    }
    world.run("alice", "archive books --dir ledger/alice");
    world.place.forget_archives();

    // Without the book, the remaining bills must not count as the whole total.
    assert_eq!(audit(world, "bills/A/2027/1"), "not_checked");
    assert_fails(world, "get bills/A/2027/1", "no member serves");
    assert_fails(world, &bill("A", 2028, 10), "no member serves");

    for key in ["bills/A/2027/1", "bills/B/2026/1", "orders/B"] {
        assert_eq!(
            audit(world, &format!("{key} --archive books")),
            "met",
            "{key}"
        );
        run(world, &format!("get {key} --archive books"));
    }

    let desk = world.desk("alice", "");
    let erp = desk.program("erp --write *");
    let path = "/v1/spaces/bills/partial-records?sort=-_key";
    let list = erp.until(path, "/gaps/0/reason", "closed".into()).await;
    assert!(text(&list["known_records"][0]["breach"]).starts_with("not checked"));
    let inbox = erp.get("/v1/inbox").await.unwrap();
    assert!(text(&inbox["problems"][0]).contains("bills cannot be checked"));
    until_books_fail(&erp, true).await;
    let sorted = erp.get("/v1/spaces/orders/records?sort=billed").await;
    assert_eq!(sorted.unwrap()["totals_left_out"], json!(["billed"]));

    let member = world.place.api_address("ledger/alice");
    let part = "_private/alice/_fields/lasting/alice/bills/B/1";
    let request = erp
        .http
        .get(format!("http://{member}/v1/record?key={part}"));
    let response = request.send().await.unwrap();
    assert_eq!(response.status(), 410);
    let body = response.text().await.unwrap();
    assert!(
        body.contains("bills/B/") && !body.contains("_fields/"),
        "{body}"
    );

    world.run("alice", "archive books --dir ledger/alice");
    consortium_testing::until_async("a checked record", async || {
        let list = erp.get(path).await.unwrap();
        let records = list["known_records"].as_array().unwrap();
        let is_checked = records.iter().all(|record| record["breach"].is_null());
        is_checked.then_some(())
    })
    .await;
    erp.until("/v1/spaces/bills/records", "/count", json!(5))
        .await;
    until_books_fail(&erp, false).await;
    assert_fails(world, &bill("A", 2028, 11), "is not met");
    run(world, &bill("A", 2028, 10));
    assert_eq!(audit(world, "bills/A/2028/1"), "met");
}
