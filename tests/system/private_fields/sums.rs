//! Counts the requests that private totals take, and checks that their running sums stay right.

use std::ops::RangeInclusive;

use consortium::application::records::{Transaction, Update};
use serde_json::{Value, json};

use super::breaches::{RULEBOOK, billed, spoil, write};
use super::companies::{Companies, Company, assert_refused};
use super::guards::propose;

const CERTIFICATES: &str = r#"
edition = 2
members = ["alice", "bob", "carol"]

[spaces.orders]
owner = "alice"
mode = "once"
fields.cap = { type = "integer", readers = ["alice", "bob"] }
totals.certified = { sum = "certificates.increase" }
rules.capped = "certified <= cap"

[spaces.applications]
owner = "alice"
writers = ["bob"]
mode = "once"
fields.gross = { type = "integer", readers = ["alice", "bob"] }

[spaces.certificates]
owner = "alice"
key = "{order}/{application}"
mode = "once"
fields.order.refers_to = "orders"
fields.application.refers_to = "applications"
fields.increase = { type = "integer", computed = "application.gross - order.certified" }
"#;

const MONTHS: usize = 12;
/// A listing of this many bills, and one of their parts, take three pages each.
const LARGE: usize = 600;
/// On a busy machine, a write asks further members and refreshes its caches, which varies its
/// requests by this many. Reading the further pages of a large total would add at least seven.
const REQUESTS_SPREAD: usize = 4;
const BILLS_PER_TRANSACTION: usize = 50;
/// The records of a transaction whose requests are counted, which is as many as an import takes.
const RECORDS: usize = 64;
/// How often requests are counted before a test concludes that there are too many.
const RUNS_MAX: usize = 3;

/// Returns the number of requests that the members answer during `work`.
async fn cost(ledger: &Companies, work: impl Future<Output = ()>) -> usize {
    let before = ledger.requests().await;
    work.await;
    // The three requests for the metrics count too.
    ledger.requests().await - before - 3
}

/// Fails unless a `run` returns only costs of at most `limit`. If a busy machine delays a response,
/// the client asks further members, and repeats each query of a batch alone. That only adds
/// requests, so such a run is repeated. Each has a new ledger, so that no cache helps it.
async fn assert_costs_at_most(limit: usize, run: impl AsyncFn() -> Vec<usize>) {
    for number in 1..=RUNS_MAX {
        let costs = Box::pin(run()).await;
        println!("run {number}: {costs:?} requests");
        if costs.iter().all(|requests| *requests <= limit) {
            return;
        }
    }
    panic!("each run took more than {limit} requests");
}

#[tokio::test]
async fn twelve_certificates_are_listed_with_twenty_requests() {
    assert_costs_at_most(20, cost_of_listing_certificates).await;
}

async fn cost_of_listing_certificates() -> Vec<usize> {
    let ledger = Companies::with_rulebook(CERTIFICATES);
    let [alice, bob] = ["alice", "bob"].map(|name| ledger.identity(name));
    write(&alice, "orders/A", json!({"cap": 5000})).await;

    let mut applications = Transaction::default();
    for month in 1..=MONTHS {
        let application = json!({"gross": 100 * month}).to_string();
        applications = applications.put(format!("applications/{month}"), application);
    }
    let written = bob.entries.transact(applications).await;
    written.expect("the applications");
    for month in 1..=MONTHS {
        let certificate = json!({"order": "A", "application": month.to_string()});
        write(&alice, &format!("certificates/A/{month}"), certificate).await;
    }

    let reader = ledger.identity("bob").entries;
    let mut increases = Vec::new();
    let requests = cost(&ledger, async {
        let mut listing = reader.list("certificates/").await.expect("a listing");
        while let Some(entry) = listing.next().await.expect("an entry") {
            let record: Value = entry.json().expect("JSON").expect("a record");
            increases.push(record["increase"].as_i64());
        }
    });
    let requests = requests.await;
    assert_eq!(increases, [Some(100); MONTHS]);
    vec![requests]
}

fn bill(order: &str, number: usize, net: i64) -> Value {
    json!({"order": order, "number": number, "net": net})
}

async fn write_bill(company: &Company, order: &str, number: usize, net: i64) {
    let key = format!("bills/{order}/{number}");
    write(company, &key, bill(order, number, net)).await;
}

/// Writes an order with `count` bills of 1 each.
async fn fill(company: &Company, order: &str, count: usize) {
    let key = format!("orders/{order}");
    write(company, &key, json!({"buyer": "bob", "cap": 1000})).await;

    for numbers in Vec::from_iter(1..=count).chunks(BILLS_PER_TRANSACTION) {
        let mut bills = Transaction::default();
        for &number in numbers {
            let record = bill(order, number, 1).to_string();
            bills = bills.put(format!("bills/{order}/{number}"), record);
        }
        company.entries.transact(bills).await.expect("bills");
    }
}

#[tokio::test]
async fn many_records_share_the_requests_for_their_inputs() {
    // This is less than one read for each record, which asks two members.
    assert_costs_at_most(2 * RECORDS - 1, costs_of_many_records).await;
}

/// Returns the requests for a transaction, a listing of totals, a proposal and an acceptance.
async fn costs_of_many_records() -> Vec<usize> {
    let ledger = Companies::with_rulebook(RULEBOOK);
    let [alice, bob] = ["alice", "bob"].map(|name| ledger.identity(name));

    // Each bill has an order of its own, and the agreement adds all its bills to the first.
    let mut orders = Transaction::default();
    let mut bills = Transaction::default();
    let mut terms = Transaction::default();
    for number in 10..10 + RECORDS {
        let order = number.to_string();
        let fields = json!({"buyer": "bob", "cap": 1000});
        orders = orders.put(format!("orders/{order}"), fields.to_string());
        let net = number as i64;
        bills = bills.put(format!("bills/{order}/1"), bill(&order, 1, net).to_string());
        terms = terms.put(
            format!("bills/10/{number}"),
            bill("10", number, 1).to_string(),
        );
    }
    alice.entries.transact(orders).await.expect("orders");

    let transact = async {
        alice.entries.transact(bills).await.expect("bills");
    };
    let mut costs = vec![cost(&ledger, Box::pin(transact)).await];

    let list_totals = async {
        let listed = bob.entries.list_totals(b"orders/", None).await;
        let listed = listed.expect("totals").into_iter();
        let sums = Vec::from_iter(listed.map(|(_, mut figures)| figures.remove(0).1));
        let expected = (10..10 + RECORDS).map(|net| Some(net.to_string()));
        assert_eq!(sums, Vec::from_iter(expected));
    };
    costs.push(cost(&ledger, Box::pin(list_totals)).await);

    let mut agreement = None;
    let proposal = async {
        let proposed = propose(&alice, &["bob"], Update::from(terms)).await;
        agreement = Some(proposed.expect("a proposal"));
    };
    costs.push(cost(&ledger, Box::pin(proposal)).await);
    let agreement = agreement.expect("it was proposed");

    // If an input changes after the check, the next round reads it again.
    let opened = bob.entries.open_agreement(&agreement).await.expect("terms");
    let entries = &bob.entries;
    let checked = entries.check_acceptance(&agreement, opened.ordinary_terms());
    let stale = checked.await.expect("terms within the cap");
    write(&alice, "orders/10", json!({"buyer": "bob", "cap": 73})).await;
    assert_refused(stale.submit(None).await, "capped");
    write(&alice, "orders/10", json!({"buyer": "bob", "cap": 74})).await;

    let accept = async {
        bob.entries.accept(&agreement).await.expect("an acceptance");
    };
    costs.push(cost(&ledger, Box::pin(accept)).await);
    assert_eq!(billed(&alice, "orders/10").await.as_deref(), Some("74"));
    costs
}

/// Returns the fewest requests with which a bill of alice is written, because a write sometimes
/// asks again for its result or for its readers. Without a `running` client, each has a new one.
async fn cost_of_bill(
    ledger: &Companies,
    running: Option<&Company>,
    order: &str,
    numbers: RangeInclusive<usize>,
) -> usize {
    let mut fewest = usize::MAX;
    for number in numbers {
        let new = ledger.identity("alice");
        let written = write_bill(running.unwrap_or(&new), order, number, 1);
        fewest = fewest.min(cost(ledger, written).await);
    }
    fewest
}

#[tokio::test]
async fn a_write_costs_the_same_however_many_records_its_total_has() {
    let ledger = Companies::with_rulebook(RULEBOOK);
    let [alice, bob] = ["alice", "bob"].map(|name| ledger.identity(name));
    fill(&alice, "S", 10).await;
    fill(&alice, "L", LARGE).await;

    for (running, first) in [(Some(&alice), 1), (None, 4)] {
        let small = cost_of_bill(&ledger, running, "S", 10 + first..=12 + first).await;
        let numbers = LARGE + first..=LARGE + first + 2;
        let large = cost_of_bill(&ledger, running, "L", numbers).await;
        assert!(
            large <= small + REQUESTS_SPREAD,
            "{large} instead of {small}"
        );
    }

    another_order_adds_nothing_to_a_total(&alice).await;
    a_saved_sum_follows_later_writes(&ledger, &alice, &bob).await;
}

/// The bills of the order `S/1` have the prefix of those of `S`.
async fn another_order_adds_nothing_to_a_total(alice: &Company) {
    fill(alice, "S/1", 3).await;
    write_bill(alice, "S", 17, 984).await;
    assert_eq!(billed(alice, "orders/S").await.as_deref(), Some("1000"));
    assert_eq!(billed(alice, "orders/S/1").await.as_deref(), Some("3"));
}

/// Each new client of bob starts from the sum that the one before it has saved.
async fn a_saved_sum_follows_later_writes(ledger: &Companies, alice: &Company, bob: &Company) {
    let refuses = async |net: i64, why: &str| {
        let restarted = ledger.identity("bob").entries;
        let record = bill("L", 700, net);
        assert_refused(restarted.write_json("bills/L/700", &record).await, why);
    };

    // The 606 bills so far have 1 each, and the cap is 1000.
    write_bill(bob, "L", 607, 4).await;
    write_bill(alice, "L", 7, 91).await;
    refuses(301, "capped").await;
    write_bill(&ledger.identity("bob"), "L", 8, 101).await;
    refuses(201, "capped").await;

    spoil(alice, "bills/L/9", json!({}), json!({"net": 5000})).await;
    refuses(1, "'bills/L/9' that is in breach").await;
    assert_eq!(billed(bob, "orders/L").await, None);

    write_bill(&ledger.identity("bob"), "L", 9, 51).await;
    refuses(151, "capped").await;
    write_bill(&ledger.identity("bob"), "L", 700, 150).await;
    for reader in [alice, bob, &ledger.identity("alice")] {
        assert_eq!(billed(reader, "orders/L").await.as_deref(), Some("1000"));
    }
}
