//! Adds totals and a computed field to a space that has records.

use consortium::api::Wait;
use consortium::application::records::{OpenRulebook, Operation, Query, RulebookAnswer};
use serde_json::json;

use super::companies::Companies;
use crate::client::liar::fetch;

const RULEBOOK: &str = "
edition = 2
[spaces.orders]
owner = 'alice'
deletable = false
fields.title = 'text'
[spaces.bills]
owner = 'alice'
writers = ['alice', 'bob', 'carol']
fields.order.refers_to = 'orders'
fields.text = 'text'
";
/// Each total reads all the large bills, so that counting takes about ten blocks.
const TOTALS: usize = 32;
const BILLS: usize = 10;
const TEXT_BYTES: usize = 100_000;

#[tokio::test]
#[ignore = "long: counts 32 totals over a megabyte of records"]
async fn an_idle_ledger_warns_of_an_incomplete_total_until_an_approver_finishes_it() {
    let kinds = Vec::from_iter((0..TOTALS).map(|kind| kind.to_string()));
    let mut text = format!("{RULEBOOK}fields.kind.one_of = {kinds:?}\n");
    let ledger = Companies::with_rulebook(&text);
    let alice = ledger.identity("alice");
    ledger.run(r#"submit --as alice put orders/1 {"title":"a"}"#);
    let bill = json!({"order": "1", "kind": "0", "text": "x".repeat(TEXT_BYTES)});
    for number in 0..BILLS {
        let written = alice.entries.write_json(format!("bills/{number}"), &bill);
        written.await.expect("a bill");
    }

    text += "fields.length = { type = 'integer', computed = 'size(text)' }\n";
    text += "[spaces.orders.totals]\n";
    for kind in kinds {
        text += &format!("of_{kind} = {{ count = 'bills', where.kind = '{kind}' }}\n");
    }
    ledger.place.write("rulebook.toml", text);
    ledger.run("rulebook propose rulebook.toml --as alice");
    ledger.run("rulebook approve rulebook.toml --as bob");

    // Carol approves like a command that is interrupted before it has counted.
    let carol = ledger.identity("carol").client;
    let query = Query::Get("_tables/rulebook,proposal,alice".into(), None);
    let page = carol.query(query).await.expect("a page");
    let version = page.answer.entries[0].version.as_ref().expect("a version");
    let open = OpenRulebook::from_version(version).expect("a valid proposal");
    let answer = RulebookAnswer::approval(&open.expect("an open proposal"));
    let approval = Operation::AnswerRulebook(Box::new(answer)).to_bytes();
    let submitted = carol.submit(approval.expect("in bounds").into(), Wait::Durable);
    submitted.await.expect("a result");

    let api = ledger.place.url("ledger/alice");
    let warns = || {
        fetch(&api, "/v1/health")
            .to_string()
            .contains("still counting")
    };
    ledger.place.until("the warning", || warns().then_some(()));
    ledger.run("rulebook propose rulebook.toml --as alice");
    ledger.place.until("its end", || (!warns()).then_some(()));
    let totals = alice.entries.totals("orders/1").await.expect("totals");
    assert_eq!(totals[0], ("of_0".to_owned(), Some(BILLS.to_string())));

    let refill = json!({"length": null});
    alice.entries.set("bills/0", &refill).await.expect("a set");
    assert_eq!(alice.record("bills/0").await["length"], TEXT_BYTES);
}
