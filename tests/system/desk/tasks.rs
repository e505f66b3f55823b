//! A task is done once, however many desks of a company offer it.

use serde_json::{Value, json};

use super::world::{Caller, World, problem, put};

const RULEBOOK: &str = r#"
edition = 2
members = ["alice", "bob"]

[spaces.invoices]
owner = "alice"
fields.cents = "integer"
totals.payments = { count = "payments" }
totals.waivers = { count = "waivers" }
actions.pay = { by = ["alice"], when = "payments == 0", creates = "payments", asks = ["name"] }
actions.waive = { by = ["alice"], when = "waivers == 0", creates = "waivers", asks = ["name"] }

[spaces.payments]
owner = "alice"
key = "{invoice}/{name}"
fields.invoice = { refers_to = "invoices" }
fields.name = "text"

[spaces.waivers]
owner = "alice"
writers = ["alice", "bob"]
key = "{invoice}/{name}"
fields.invoice = { refers_to = "invoices" }
fields.name = "text"
rules."bob agrees" = 'signed("bob")'
"#;

async fn act(caller: &Caller, action: &str, invoice: &str, name: &str) -> Result<Value, Value> {
    let path = format!("/v1/spaces/invoices/actions/{action}");
    let body = json!({"key": invoice, "fields": {"name": name}});
    caller.post(&path, &body).await
}

async fn count(caller: &Caller, space: &str) -> Value {
    let list = caller.get(&format!("/v1/spaces/{space}/records")).await;
    list.unwrap()["count"].take()
}

#[tokio::test]
async fn two_desks_do_a_task_once() {
    let world = World::with_rulebook(RULEBOOK);
    let desks = [world.desk("alice", ""), world.second_desk()];
    let [here, there] = desks
        .each_ref()
        .map(|desk| desk.program("erp --write * --approve *"));

    let invoices = ["1", "2", "3"];
    let changes = invoices.map(|key| put("invoices", key, 0, json!({"cents": 100})));
    here.write(&changes).await.unwrap();
    for key in invoices {
        let (one, other) = tokio::join!(
            act(&here, "pay", key, "here"),
            act(&there, "pay", key, "there")
        );
        let refused = if one.is_ok() { other } else { one };
        assert_eq!(problem(refused), "changed");
    }
    assert_eq!(count(&here, "payments").await, 3);

    // The other desk recognises a repetition, although its first attempt has closed the task.
    let invoice = put("invoices", "4", 0, json!({"cents": 100}));
    here.write(&[invoice]).await.unwrap();
    let [first, repeated] = [&here, &there].map(|caller| caller.with("idempotency-key", "pay"));
    let paid = act(&first, "pay", "4", "once").await.unwrap();
    assert_eq!(act(&repeated, "pay", "4", "once").await, Ok(paid));

    // Each desk has a draft of the task, which needs a partner.
    let mut drafts = Vec::new();
    for (desk, name) in desks.iter().zip(["here", "there"]) {
        let clerk = desk.program("clerk --write *");
        let draft = act(&clerk, "waive", "1", name).await.unwrap();
        assert_eq!(draft["state"], "draft");
        drafts.push(draft);
    }
    let mut agreements = Vec::new();
    for (approver, draft) in [&here, &there].into_iter().zip(&drafts) {
        agreements.push(approver.decide(&draft["id"], "accept").await.unwrap());
    }

    // The partner's approver needs no right to approve invoices.
    let partner = world.desk("bob", "");
    let approver = partner.program("erp --read invoices --approve waivers");
    let accepted = approver.decide(&agreements[0]["id"], "accept").await;
    assert_eq!(accepted.unwrap()["state"], "executed");
    let again = approver.decide(&agreements[1]["id"], "accept").await;
    assert_eq!(problem(again), "changed");
    assert_eq!(count(&here, "waivers").await, 1);
}
