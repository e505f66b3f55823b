//! A record in breach gives no value to anybody who can notice it, until it is corrected.

use consortium::application::records::{FieldSet, Transaction, Update};
use consortium::client::entries::{Content, Unreadable};
use serde_json::{Value, json};

use super::companies::{Companies, Company, assert_refused};
use super::guards::{force, propose};

pub(super) const RULEBOOK: &str = r#"
edition = 2
members = ["alice", "bob", "carol"]

[spaces.orders]
owner = "alice"
writers = ["alice", "bob", "carol"]
fields.buyer = { type = "member", fixed = true }
fields.cap = { type = "integer", readers = ["alice", "buyer"] }
totals.billed = { sum = "bills.net" }
rules.capped = "billed <= cap"

[spaces.bills]
owner = "alice"
writers = ["alice", "bob", "carol"]
key = "{order}/{number}"
deletable = false
fields.order.refers_to = "orders"
fields.number = "integer"
fields.net = { type = "integer", readers = ["alice", "order.buyer"] }

[spaces.invoices]
owner = "alice"
writers = ["alice", "bob"]
fields.status = { one_of = ["new", "approved", "paid"] }
fields.note = { type = "text", optional = true }
fields.total = { type = "integer", readers = ["alice", "bob"] }
rules.small = 'new.status != "approved" || new.total <= 1000'
rules.approved = 'old == null || new.status != "paid" || old.status != "new"'

[spaces.payments]
owner = "alice"
writers = ["alice", "bob"]
fields.invoice.refers_to = "invoices"
fields.amount = { type = "integer", computed = "invoice.total" }

[spaces.packs]
owner = "alice"
fields.buyer = "member"
fields.price = { type = "integer", readers = ["alice", "buyer"] }
rules.falls = 'old == null || new.price <= old.price'

[spaces.quotes]
owner = "alice"
fields.order = "text"
fields.price = { type = "integer", readers = ["bob"] }
rules.within = 'new.price <= get("orders/" + new.order).cap'
writers = ["alice", "bob"]
"#;

/// Writes `record` as a hostile program of alice would. Its one group keeps its name, and gets a
/// new part with these `private` fields.
pub(super) async fn spoil(alice: &Company, key: &str, mut record: Value, private: Value) {
    let stored = alice.entries.with_stored_records().read(key).await;
    let stored = stored.expect("an answer");
    let old: Value = stored.json().expect("JSON").expect("a record");
    let references = old["_private"].as_object().expect("references");
    let (group, _) = references.iter().next().expect("a group");

    let id = format!("{:032x}", stored.version.expect("a version"));
    record["_private"] = json!({ group: format!("alice/alice,bob/{id}") });
    let mut whole = old.clone();
    for (name, value) in record.as_object().expect("an object") {
        whole[name] = value.clone();
    }

    let part_key = format!("_private/alice/_fields/lasting/alice,bob/{key}/{id}");
    let write = Transaction::default().put(key.to_owned(), whole.to_string());
    force(alice, write.put(part_key, private.to_string())).await;
}

pub(super) async fn write(company: &Company, key: &str, record: Value) {
    let written = company.entries.write_json(key, &record).await;
    written.unwrap_or_else(|error| panic!("{key}: {error}"));
}

pub(super) async fn billed(company: &Company, order: &str) -> Option<String> {
    let mut totals = company.entries.totals(order).await.expect("totals");
    totals.remove(0).1
}

#[tokio::test]
async fn a_breach_lasts_until_it_is_corrected() {
    let ledger = Companies::with_rulebook(RULEBOOK);
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| ledger.identity(name));

    later_writes_do_not_hide_it(&ledger, &alice, &bob).await;
    all_parties_can_accept_what_has_happened(&alice, &bob).await;
    a_deletion_frees_the_key_only_for_other_parties(&ledger, &alice).await;
    a_total_has_no_figure(&ledger, &alice, &bob, &carol).await;

    // Bob is the only reader of the price, and cannot read the cap of carol's order.
    let quote = json!({"order": "C", "price": 5000});
    let refused = bob.entries.write_json("quotes/1", &quote).await;
    assert_refused(refused, "no reader in common");

    // An order was written before any of its bills, so it does not depend on them.
    for name in ["alice", "bob", "carol"].repeat(2) {
        let line = format!("space close bills/C/ --archive books-{name} --dir ledger/{name}");
        ledger.place.done(&line);
    }
    ledger.place.forget_archives();
    let fresh = ledger.identity("carol");
    assert_eq!(billed(&fresh, "orders/C").await, None);
    assert_eq!(fresh.record("orders/C").await["cap"], 100);
}

async fn later_writes_do_not_hide_it(ledger: &Companies, alice: &Company, bob: &Company) {
    let key = "invoices/1";
    let invoice = |status: &str, total: i64| json!({"status": status, "total": total});
    write(alice, key, invoice("new", 50_000)).await;
    let total = json!({"total": 50_000});
    spoil(alice, key, json!({"status": "approved"}), total.clone()).await;

    let entry = bob.read(key).await;
    assert_eq!(entry.content, Content::Unreadable(Unreadable::Breach));
    let breach = entry.breach.expect("a breach");
    assert_eq!(breach.signers, ["alice"]);
    let disputed: Value = serde_json::from_slice(&breach.disputed.expect("JSON")).expect("JSON");
    assert_eq!(disputed, invoice("approved", 50_000));

    let pay = FieldSet::new([key], r#"{"status":"paid"}"#);
    let pay = Update::new(Transaction::default(), vec![pay]);
    assert_refused(bob.entries.update(pay).await, "is in breach");
    let payment = json!({"invoice": "1"});
    let refused = bob.entries.write_json("payments/1", &payment).await;
    assert_refused(refused, "'invoices/1', which is in breach");

    // Each of these versions meets the private rule, but none could have followed the first.
    let note = FieldSet::new([key], r#"{"note":"urgent"}"#);
    let note = Update::new(Transaction::default(), vec![note]);
    alice.entries.update(note).await.expect("a set");
    spoil(alice, key, json!({"status": "paid"}), total).await;
    let small = r#"version 2: rule "small" is not met"#;
    assert_eq!(bob.breach(key).await, small);
    assert_eq!(ledger.identity("bob").breach(key).await, small);
    let refused = bob.entries.write_json(key, &invoice("paid", 50_000)).await;
    assert_refused(refused, "last sound version");

    // The correction changes no private value.
    write(bob, key, invoice("new", 50_000)).await;
    let fresh = ledger.identity("alice");
    assert_eq!(fresh.record(key).await, invoice("new", 50_000));
    write(bob, "payments/1", payment).await;

    let mut history = fresh.entries.history(key).await.expect("a history");
    let mut have_values = Vec::new();
    while let Some(version) = history.next().await.expect("a version") {
        have_values.push(version.value().is_ok());
    }
    assert_eq!(have_values, [true, false, false, false, true]);
}

async fn all_parties_can_accept_what_has_happened(alice: &Company, bob: &Company) {
    let key = "invoices/2";
    write(alice, key, json!({"status": "new", "total": 2000})).await;
    let total = json!({"total": 2000});
    spoil(alice, key, json!({"status": "approved"}), total).await;

    let paid = json!({"status": "paid", "total": 2000});
    let terms = Transaction::default().put(key, paid.to_string());
    let agreement = propose(alice, &["bob"], Update::new(terms, Vec::new())).await;
    let agreement = agreement.expect("a proposal");
    bob.entries.accept(&agreement).await.expect("an acceptance");
    assert_eq!(bob.record(key).await, paid);
}

async fn a_deletion_frees_the_key_only_for_other_parties(ledger: &Companies, alice: &Company) {
    let key = "packs/1";
    write(alice, key, json!({"buyer": "bob", "price": 10})).await;
    spoil(alice, key, json!({}), json!({"price": 99})).await;
    alice.entries.delete(key).await.expect("a deletion");

    let again = json!({"buyer": "bob", "price": 99});
    assert_refused(alice.entries.write_json(key, &again).await, "falls");
    write(alice, key, json!({"buyer": "carol", "price": 99})).await;
    assert_eq!(ledger.identity("alice").breach(key).await, "");
}

async fn a_total_has_no_figure(
    ledger: &Companies,
    alice: &Company,
    bob: &Company,
    carol: &Company,
) {
    let bill =
        |order: &str, number: u8, net: i64| json!({"order": order, "number": number, "net": net});
    write(alice, "orders/B", json!({"buyer": "bob", "cap": 100})).await;
    write(alice, "orders/C", json!({"buyer": "carol", "cap": 100})).await;
    write(alice, "bills/B/1", bill("B", 1, 90)).await;
    write(alice, "bills/B/2", bill("B", 2, 5)).await;

    spoil(alice, "bills/B/1", json!({}), json!({"net": "nothing"})).await;
    assert_eq!(billed(bob, "orders/B").await, None);
    let refused = bob.entries.write_json("bills/B/3", &bill("B", 3, 1)).await;
    assert_refused(refused, "'bills/B/1' that is in breach");
    assert_eq!(bob.record("bills/B/2").await["net"], 5);

    write(carol, "bills/C/1", bill("C", 1, 70)).await;
    assert_eq!(billed(alice, "orders/C").await.as_deref(), Some("70"));

    // Spoiling the first bill has not made room for a larger second one.
    spoil(alice, "bills/B/2", json!({}), json!({"net": 50})).await;
    let capped = r#"version 2: rule "capped" is not met"#;
    assert_eq!(bob.breach("bills/B/2").await, capped);

    // Each breach can be corrected while the other one lasts.
    write(bob, "bills/B/2", bill("B", 2, 10)).await;
    write(bob, "bills/B/1", bill("B", 1, 80)).await;
    let fresh = ledger.identity("alice");
    assert_eq!(billed(&fresh, "orders/B").await.as_deref(), Some("90"));
    write(&fresh, "bills/B/3", bill("B", 3, 10)).await;
}
