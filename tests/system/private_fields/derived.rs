//! Computed fields, numbers and private totals through the Rust client.

use consortium::application::records::{Transaction, Update};
use consortium::client::entries::{Error, Hidden};
use futures_util::future::join_all;
use serde_json::json;

use super::companies::{Companies, Company, assert_refused};
use super::guards::propose;

const RULEBOOK: &str = r#"
edition = 2
members = ["alice", "bob", "carol"]

[spaces.orders]
owner = "alice"
fields.payer = { type = "member", fixed = true }
fields.payee = { type = "member", fixed = true }
fields.limit = { type = "integer", readers = ["payer", "payee"] }
totals.claimed = { sum = "claims.amount" }
totals.claims = { count = "claims" }
totals.spent = { sum = "expenses.amount" }
fields.budget = { type = "integer", default = 10, readers = ["payer"] }
rules = { "within the order" = "claimed <= limit", "within the budget" = "spent <= budget" }

[spaces.expenses]
owner = "alice"
writers = ["order.payee"]
key = "{order}/{number}"
mode = "once"
fields.order = { refers_to = "orders" }
fields.number = { type = "integer", default = "next" }
fields.amount = { type = "integer", readers = ["order.payer", "order.payee"] }

[spaces.claims]
owner = "alice"
writers = ["order.payer", "order.payee"]
key = "{order}/{number}"

[spaces.claims.fields]
order = { refers_to = "orders" }
number = { type = "integer", default = "next" }
amount = { type = "integer", fixed = true, readers = ["order.payer", "order.payee"] }
left = { type = "integer", computed = "order.limit - order.claimed - amount" }
status = { one_of = ["due", "paid"], default = "due" }

[spaces.notes]
owner = "alice"
key = "{number}"
fields.number = { type = "integer", default = "next" }
fields.text = "text"
fields.length = { type = "integer", computed = "size(text)" }
"#;

const LIMIT: &str = "within the order";

#[tokio::test]
async fn writers_fill_in_records_and_keep_within_a_private_limit() {
    let ledger = Companies::with_rulebook(RULEBOOK);
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| ledger.identity(name));
    let order = json!({"payer": "alice", "payee": "bob", "limit": 1000});
    let orders = ["orders/A", "orders/B", "orders/C"].into_iter();
    let orders = orders.fold(Transaction::default(), |all, key| {
        all.put(key, order.to_string())
    });
    alice.entries.transact(orders).await.expect("three orders");

    a_retry_gets_its_first_number_and_figures(&ledger, &alice, &bob).await;
    a_wrong_figure_is_named_and_a_stranger_learns_nothing(&alice, &carol).await;
    concurrent_writers_do_not_pass_the_limit_together(&alice, &bob).await;
    open_agreements_are_checked_when_they_are_accepted(&alice, &bob, &carol).await;
    a_public_record_is_computed_again_if_its_input_changes(&ledger, &alice).await;
    records_are_computed_from_others_of_their_transaction(&alice).await;

    // Bob cannot read the budget, so he cannot tell whether he would exceed it.
    let expense = bob.entries.write("expenses/", claim("A", 11)).await;
    assert_refused(expense, "propose the write");
}

fn claim(order: &str, amount: i64) -> String {
    json!({"order": order, "amount": amount}).to_string()
}

/// Returns the sum and the number of an order's claims.
async fn totals(company: &Company, key: &str) -> Vec<Option<String>> {
    let totals = company.entries.totals(key).await.expect("totals");
    totals.into_iter().map(|(_, value)| value).take(2).collect()
}

async fn a_retry_gets_its_first_number_and_figures(
    ledger: &Companies,
    alice: &Company,
    bob: &Company,
) {
    let first = || claim("A", 300);
    let written = alice
        .entries
        .write("claims/", first())
        .with_id("first")
        .await;
    let written = written.expect("a claim");
    assert_eq!(written.keys, ["claims/A/1"]);
    bob.entries
        .write("claims/", claim("A", 50))
        .await
        .expect("a claim");

    let restarted = ledger.identity("alice").entries;
    let again = restarted.write("claims/", first()).with_id("first").await;
    assert_eq!(again.expect("a retry").keys, written.keys);
    assert!(
        restarted
            .write("claims/", claim("A", 301))
            .with_id("first")
            .await
            .is_err()
    );

    // Neither a later claim nor a change of its status alters the figure of the first.
    let paid = json!({"status": "paid"});
    bob.entries.set("claims/A/1", &paid).await.expect("a set");
    let expected = json!({"order": "A", "number": 1, "amount": 300, "left": 700, "status": "paid",
        "payer": "alice", "payee": "bob"});
    assert_eq!(bob.record("claims/A/1").await, expected);
    assert_eq!(alice.record("claims/A/2").await["left"], 650);
    assert_eq!(bob.breach("claims/A/1").await, "");
    assert_eq!(
        totals(bob, "orders/A").await,
        [Some("350".into()), Some("2".into())]
    );

    let lower = json!({"limit": 349});
    assert_refused(alice.entries.set("orders/A", &lower).await, LIMIT);
}

async fn a_wrong_figure_is_named_and_a_stranger_learns_nothing(alice: &Company, carol: &Company) {
    let wrong = json!({"order": "A", "amount": 33, "left": 1});
    let error = alice
        .entries
        .write_json("claims/", &wrong)
        .await
        .expect_err("a wrong figure");
    assert!(!format!("{error} {error:?}").contains("617"), "{error:?}");
    let Error::WrongValue {
        field, expected, ..
    } = error
    else {
        panic!("{error}");
    };
    assert_eq!((&*field, expected.as_str()), ("left", "617"));

    let hidden = [
        ("amount".into(), Hidden::NotParty),
        ("left".into(), Hidden::NotParty),
    ];
    assert_eq!(carol.hidden("claims/A/1").await, hidden);
    assert_eq!(totals(carol, "orders/A").await, [None, Some("2".into())]);
    assert_refused(
        carol.entries.write("claims/", claim("A", 1)).await,
        "may not read",
    );
    assert_refused(
        alice.entries.write("claims/", claim("Z", 1)).await,
        "does not exist",
    );
}

/// The keys differ, so only the condition on the counter makes the writers wait for each other.
async fn concurrent_writers_do_not_pass_the_limit_together(alice: &Company, bob: &Company) {
    let writes = [alice, bob, alice, bob]
        .into_iter()
        .zip(1..)
        .map(|(company, number)| {
            let key = format!("claims/B/{number}");
            company.entries.write(key, claim("B", 400)).into_future()
        });

    let mut remainders = Vec::new();
    for outcome in join_all(writes).await {
        let Ok(written) = outcome else {
            assert_refused(outcome, LIMIT);
            continue;
        };
        let key = String::from_utf8_lossy(&written.keys[0]).into_owned();
        assert_eq!(bob.breach(&key).await, "");
        remainders.push(bob.record(&key).await["left"].as_i64());
    }
    remainders.sort();
    assert_eq!(remainders, [Some(200), Some(600)]);
}

async fn open_agreements_are_checked_when_they_are_accepted(
    alice: &Company,
    bob: &Company,
    carol: &Company,
) {
    let terms = |amount| {
        Update::new(
            Transaction::default().put("claims/", claim("C", amount)),
            Vec::new(),
        )
    };
    let first = propose(alice, &["bob"], terms(600))
        .await
        .expect("a proposal");
    let second = propose(alice, &["bob", "carol"], terms(700))
        .await
        .expect("a proposal");
    assert_eq!(second.ordinary_terms().changes[0].0, "claims/C/2");

    // Carol cannot check the limit, so she must not complete what Bob checked against other totals.
    bob.entries.accept(&second).await.expect("an acceptance");
    bob.entries.accept(&first).await.expect("an acceptance");
    assert_refused(carol.entries.accept(&second).await, "has changed since");
    assert_eq!(totals(alice, "orders/C").await[0].as_deref(), Some("600"));
}

/// One claim precedes its order and one follows it. The first order exists with another limit.
async fn records_are_computed_from_others_of_their_transaction(alice: &Company) {
    let order = |limit: i64| json!({"payer": "alice", "payee": "bob", "limit": limit}).to_string();
    let written = alice.entries.write("orders/D", order(10)).await;
    written.expect("an order");

    let all = Transaction::default()
        .put("claims/D/1", claim("D", 20))
        .put("orders/D", order(500))
        .put("orders/E", order(700))
        .put("claims/E/1", claim("E", 30));
    alice.entries.transact(all).await.expect("four records");
    assert_eq!(alice.record("claims/D/1").await["left"], 480);
    assert_eq!(alice.record("claims/E/1").await["left"], 670);
}

async fn a_public_record_is_computed_again_if_its_input_changes(
    ledger: &Companies,
    alice: &Company,
) {
    let note = json!({"text": "abc"});
    let others = [ledger.identity("alice"), ledger.identity("alice")];
    let writes = others
        .iter()
        .map(|other| other.entries.write_json("notes/", &note).into_future());
    let mut keys = Vec::new();
    for written in join_all(writes).await {
        keys.extend(written.expect("a note").keys);
    }
    keys.sort();
    assert_eq!(keys, ["notes/1", "notes/2"]);

    let longer = json!({"text": "abcde"});
    let change = || alice.entries.set("notes/2", &longer).with_id("longer");
    let height = change().await.expect("a set").height;
    assert_eq!(change().await.expect("a retry").height, height);
    assert_eq!(
        alice.record("notes/2").await,
        json!({"number": 2, "text": "abcde", "length": 5})
    );
    assert_refused(
        alice.entries.set("notes/2", &json!({"length": 4})).await,
        "length must be 5",
    );
}
