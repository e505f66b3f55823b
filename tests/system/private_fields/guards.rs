//! Tests private fields against slips and hostile writers, through the Rust client.

use consortium::application::records::{
    Agreement, Condition, FieldSet, Operation, Proposal, Query, Range, Transaction, Update,
};
use consortium::client::Bytes;
use consortium::client::api::Wait;
use consortium::client::entries::{Change, Error, Hidden};
use serde_json::{Value, json};

use super::companies::{Companies, Company, assert_refused, invoice, total_and_terms};

/// Returns a transaction that gives `key` this `part` from alice to bob, without any check.
pub(super) fn unchecked(key: &str, number: u8, status: &str, part: Value) -> Transaction {
    let id = format!("{number:032x}");
    let references = json!({"buyer,seller": format!("alice/alice,bob/{id}")});
    let public = invoice(json!({"status": status, "_private": references}));

    let part_key = format!("_private/alice/_fields/lasting/alice,bob/{key}/{id}");
    let record = Transaction::default().put(key.to_owned(), public.to_string());
    record.put(part_key, part.to_string())
}

pub(super) async fn force(writer: &Company, transaction: Transaction) {
    let submitted = writer
        .keyring
        .transact(transaction)
        .await
        .expect("a result");
    assert_eq!(submitted.result.map(|result| result.code), Some(0));
}

fn encoded(operation: Operation) -> Bytes {
    operation.to_bytes().expect("within bounds").into()
}

async fn agreement(party: &Company, result: Option<consortium::client::api::Outcome>) -> Agreement {
    let id = result.expect("a result").value;
    let query = Query::AgreementTerms(id.parse().expect(&id));
    let page = party.client.query(query).await.expect("an answer");
    page.answer.agreements[0].clone()
}

pub(super) async fn propose(
    proposer: &Company,
    parties: &[&str],
    update: Update,
) -> Result<Agreement, Error> {
    let parties = parties.iter().map(|name| name.parse().expect("a name"));
    let proposal = if update.sets.is_empty() {
        Proposal::new(parties.collect(), 600, update.transaction)
    } else {
        Proposal::of_update(parties.collect(), 600, update)
    };
    let proposal = proposal.with_title("Terms").expect("a valid title");
    let operation = encoded(Operation::Propose(proposal));
    let (submitted, _) = proposer
        .entries
        .submit(operation, None, Wait::Durable)
        .await?;
    Ok(agreement(proposer, submitted.result).await)
}

#[tokio::test]
async fn no_slip_publishes_a_private_field() {
    let ledger = Companies::start();
    let alice = ledger.identity("alice");
    let entries = &alice.entries;
    let good = invoice(json!({"total": 9, "terms": "hush"}));

    let put = Operation::Transact(Transaction::default().put("invoices/1", good.to_string()));
    let tried = entries
        .seal_for_dry_run(encoded(put.clone()))
        .await
        .expect("a trial");
    assert_eq!(
        alice
            .client
            .dry_run(&tried)
            .await
            .expect("a verdict")
            .result
            .code,
        0
    );
    let spaces = alice
        .client
        .query(Query::Spaces(Range::of("_private/")))
        .await;
    assert_eq!(spaces.expect("the spaces").answer.spaces, []);
    entries
        .write_json("invoices/1", &good)
        .await
        .expect("a write");

    for (record, why) in [
        (
            invoice(json!({"total": 9, "trems": "hush"})),
            "no other fields",
        ),
        (invoice(json!({"total": 9, "hush": 1})), "no other fields"),
        (invoice(json!({"total": "hush"})), "total must be a number"),
        (
            invoice(json!({"total": 9, "buyer": "dave", "terms": "hush"})),
            "buyer must",
        ),
        (
            invoice(json!({"total": 9, "_private": {"a": "hush"}})),
            "no other fields",
        ),
        (
            invoice(json!({"total": 9000, "status": "paid"})),
            "only small invoices",
        ),
        (json!("hush"), "must be a JSON object"),
    ] {
        assert_refused(entries.write_json("invoices/2", &record).await, why);
    }
    assert_refused(
        entries.write("invoices/2", r#"{"terms":"hush","#).await,
        "JSON object",
    );
    for key in ["Invoices/2", "invoices", "notes/2"] {
        assert_refused(entries.write_json(key, &good).await, "Undeclared");
        assert_refused(
            entries.set(key, &json!({"total": "hush"})).await,
            "Undeclared",
        );
    }
    assert_refused(
        entries.set("invoices/1", &json!({"trems": "hush"})).await,
        "no other fields",
    );
    let mixed = FieldSet::new(["invoices/1", "notes/2"], r#"{"terms":"hush"}"#);
    assert_refused(entries.update(mixed).await, "would be public for this one");

    // The ledger rejects these, so they stay in their blocks.
    let other_seller = invoice(json!({"seller": "carol", "total": 9, "terms": "hush-2"}));
    assert_refused(
        entries.write_json("invoices/1", &other_seller).await,
        "seller cannot change",
    );
    let compared = Condition::Value(invoice(json!({"terms": "hush-3"})).to_string().into());
    let guarded = Transaction::default()
        .only_if("invoices/1", compared)
        .put("notes/1", "{}");
    assert_refused(entries.transact(guarded).await, "unmet");

    let expecting =
        FieldSet::new(["invoices/1"], r#"{"status":"paid"}"#).only_if(r#"{"terms":"hush"}"#);
    for operation in [put, Operation::Update(expecting.into())].map(encoded) {
        let signed = alice.client.submit(operation.clone(), Wait::Durable).await;
        assert_refused(signed.map_err(Error::from), "Undeclared");
        let tried = alice.client.dry_run(&operation).await;
        assert_refused(tried.map_err(Error::from), "Undeclared");
        let sealed = alice.keyring.submit(operation, None, Wait::Durable).await;
        assert_refused(sealed.map_err(Error::Confidential), "Undeclared");
    }
    ledger.assert_nowhere("hush");
}

#[tokio::test]
#[ignore = "long: a variation of changing the fields"]
async fn changed_fields_cause_neither_a_disclosure_nor_a_breach() {
    let ledger = Companies::start();
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| ledger.identity(name));
    let record = invoice(json!({"total": 9, "terms": "hush"}));
    let written = alice.entries.write_json("invoices/1", &record).await;
    written.expect("a write");

    // The total moves to a group of its own. Carol cannot tell that it is still in the old part.
    let total = r#"total = { type = "decimal", readers = ["seller", "buyer"#;
    ledger.adopt(|text| text.replace(total, &format!(r#"{total}", "carol"#)));
    let paid = json!({"status": "paid"});
    carol.entries.set("invoices/1", &paid).await.expect("a set");
    assert_eq!(carol.breach("invoices/1").await, "");
    let hidden = carol.hidden("invoices/1").await;
    assert_eq!(hidden, total_and_terms(Hidden::NotParty));

    // The terms are removed from the rulebook, but are still in the part.
    let terms = r#"terms = { type = "text", optional = true, readers = ["seller", "buyer"] }"#;
    ledger.adopt(|text| text.replace(terms, ""));

    let read = bob.record("invoices/1").await;
    assert_refused(
        bob.entries.write_json("invoices/1", &read).await,
        "terms was private",
    );
    let set = |fields: &str| {
        let seen = Transaction::default().only_if("invoices/1", Condition::Version(2));
        Update::new(seen, vec![FieldSet::new(["invoices/1"], fields)])
    };
    let lossy = bob.entries.update(set(r#"{"total":8}"#)).await;
    assert_refused(lossy, "would lose terms");
    let misspelt = bob.entries.update(set(r#"{"trems":null}"#)).await;
    assert_refused(misspelt, "no other fields than");
    let long_key = format!("invoices/{}", "k".repeat(1000));
    let short = invoice(json!({"total": 9}));
    let too_long = alice.entries.write_json(long_key, &short).await;
    assert_refused(too_long, "the key has 1009 bytes");

    let lower = set(r#"{"total":8,"terms":null}"#);
    bob.entries.update(lower).await.expect("a set");
    let expected = invoice(json!({"status": "paid", "total": 8}));
    assert_eq!(alice.record("invoices/1").await, expected);
    ledger.assert_nowhere("hush");
}

#[tokio::test]
async fn readers_mark_a_breach_and_parties_do_not_accept_one() {
    let ledger = Companies::start();
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| ledger.identity(name));

    force(
        &alice,
        unchecked(
            "invoices/1",
            1,
            "due",
            json!({"total": 10, "status": "paid"}),
        ),
    )
    .await;
    assert_eq!(
        bob.record("invoices/1").await,
        invoice(json!({"total": 10}))
    );
    assert_eq!(bob.breach("invoices/1").await, "");

    // A further write meets the rule again, and does not hide the breach.
    let rises = r#"version 2: rule "the total never rises" is not met"#;
    let start = bob
        .entries
        .list("invoices/")
        .await
        .expect("a listing")
        .position();
    for number in [2, 3, 4] {
        force(
            &alice,
            unchecked("invoices/1", number, "due", json!({"total": 99})),
        )
        .await;
        assert_eq!(bob.breach("invoices/1").await, rises);
    }
    assert_eq!(carol.breach("invoices/1").await, "");

    let late = ledger.identity("bob").entries;
    let mut follower = late.follow("invoices/", start).expect("a follower");
    for _ in [2, 3, 4] {
        let Change::Entry(entry) = follower.next().await.expect("a change") else {
            panic!("the changes are the three writes");
        };
        assert_eq!(entry.breach.expect("a breach").to_string(), rises);
    }

    force(
        &alice,
        unchecked("invoices/2", 1, "due", json!("no object")),
    )
    .await;
    assert_eq!(
        bob.breach("invoices/2").await,
        "version 1: terms does not decrypt"
    );

    let order = invoice(json!({"total": 9000}));
    alice
        .entries
        .write_json("invoices/3", &order)
        .await
        .expect("a write");
    let wrong = invoice(json!({"total": 8, "order": "3"}));
    assert_refused(
        bob.entries.write_json("invoices/4", &wrong).await,
        "that of the order",
    );
    let right = invoice(json!({"total": 9000, "order": "3"}));
    bob.entries
        .write_json("invoices/4", &right)
        .await
        .expect("a write");
    alice
        .entries
        .write_json("invoices/3", &invoice(json!({"total": 7000})))
        .await
        .expect("a write");
    assert_eq!(alice.breach("invoices/4").await, "");

    parties_check_before_they_accept(&alice, &bob, &carol).await;
}

#[tokio::test]
#[ignore = "long: a variation of the rules that readers check"]
async fn a_rule_that_has_lost_a_value_does_not_pass() {
    let ledger = Companies::start();
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| ledger.identity(name));

    let by_order = invoice(json!({"total": 9, "order": "old/1"}));
    for (key, record) in [
        ("invoices/old/1", &invoice(json!({"total": 9}))),
        (
            "invoices/1",
            &invoice(json!({"total": 9, "contact": "Ada"})),
        ),
        ("invoices/2", &by_order),
    ] {
        let written = alice.entries.write_json(key, record).await;
        written.expect("a write");
        assert_eq!(bob.breach(key).await, "");
    }

    // A reader that withholds erasable fields skips their types.
    let withheld = bob.entries.withholding().read("invoices/1").await;
    assert_eq!(withheld.expect("a record").breach, None);

    ledger.run("forget invoices/1 --as alice");
    for name in ["alice", "bob", "carol"].repeat(2) {
        let line = format!("space close invoices/old/ --archive books-{name} --dir ledger/{name}");
        ledger.place.done(&line);
    }
    ledger.place.forget_archives();

    // Bob's earlier client has checked the record while it could.
    let bob = ledger.identity("bob");
    let why = "needs a closed record";
    let entry = bob.read("invoices/2").await;
    assert!(entry.value().is_err());
    let mark = entry.breach.expect(why);
    assert!(mark.is_unchecked && mark.message.contains(why), "{mark}");
    assert!(!mark.message.contains("invoices/"), "{mark}");
    assert_eq!(carol.breach("invoices/2").await, "");
    let refused = alice.entries.write_json("invoices/4", &by_order).await;
    assert_refused(refused, why);

    // An erased field leaves its own record unmarked.
    assert_eq!(bob.breach("invoices/1").await, "");
}

#[tokio::test]
#[ignore = "long: a variation of cancelling a closing"]
async fn cancelling_a_closing_also_cancels_that_of_its_documents() {
    let ledger = Companies::start();
    ledger.place.write("scan", "An invoice");
    let record = invoice(json!({"total": 9}));
    let put = format!("submit put invoices/1/1 {record} --attach scan=scan --as alice");
    ledger.run(&put);

    // The command never closes documents before their records, but another program can.
    let alice = ledger.identity("alice");
    let close = encoded(Operation::Close("alice/_documents/invoices/1/".into()));
    let submitted = alice.client.submit(close, Wait::Durable).await;
    let result = submitted.expect("a result").result;
    assert_eq!(result.map(|result| result.code), Some(0));
    ledger.run("space close invoices/1/ --as alice");

    let report = ledger.run("space close invoices/1/ --cancel --as alice -o json");
    let report: Value = serde_json::from_str(&report).expect("JSON");
    assert_eq!(report["documents"]["cancelled"], true, "{report}");
    ledger.run(&put);
}

async fn parties_check_before_they_accept(alice: &Company, bob: &Company, carol: &Company) {
    let rising = unchecked("invoices/3", 9, "due", json!({"total": 7001}));
    let proposal = Proposal::new(["bob".parse().expect("a name")].into(), 600, rising);
    let proposed = alice.keyring.propose(proposal).await.expect("a result");
    let hostile = agreement(bob, proposed.result).await;
    assert_refused(bob.entries.accept(&hostile).await, "the total never rises");
    let unchecked = bob.keyring.accept(&hostile).await;
    assert_refused(unchecked.map_err(Error::Confidential), "Entries::accept");

    // Carol cannot see that the invoice is too large to be paid, but bob can.
    let paid = || FieldSet::new(["invoices/3"], r#"{"status":"paid"}"#).into();
    assert_refused(
        propose(alice, &["bob"], paid()).await,
        "only small invoices",
    );
    let blind = propose(carol, &["bob"], paid()).await.expect("a proposal");
    assert_refused(bob.entries.accept(&blind).await, "only small invoices");

    let lower = FieldSet::new(["invoices/3"], r#"{"total":6000,"contact":"hush"}"#);
    let lower = lower.only_if(r#"{"buyer":"bob"}"#).into();
    let honest = propose(alice, &["bob", "carol"], lower)
        .await
        .expect("a proposal");
    assert_eq!(honest.ordinary_terms().title(), Some("Terms"));

    let shown = bob
        .entries
        .open_agreement(&honest)
        .await
        .expect("the terms");
    let [(key, Some(value))] = &shown.ordinary_terms().changes[..] else {
        panic!("the terms show one whole record: {shown:?}");
    };
    let expected = invoice(json!({"total": 6000, "contact": "hush"}));
    assert_eq!(key, "invoices/3");
    assert_eq!(
        serde_json::from_slice::<Value>(value).expect("JSON"),
        expected
    );
    let hidden = carol.entries.hidden_in(&honest).await.expect("the terms");
    assert!(hidden.len() == 3 && hidden.iter().all(|(_, it)| it.reason == Hidden::NotParty));

    carol.entries.accept(&honest).await.expect("an acceptance");
    bob.entries.accept(&honest).await.expect("an acceptance");
    assert_eq!(bob.record("invoices/3").await, expected);

    // An erasure stops the terms from before it, but not a refill that states it.
    let contact = |expected: &str| {
        let set = FieldSet::new(["invoices/3"], r#"{"contact":"hush-new"}"#);
        set.only_if(expected).into()
    };
    let before = propose(alice, &["bob"], contact(r#"{"buyer":"bob"}"#)).await;
    let before = before.expect("a proposal");

    // carol cannot read the erased part. She can read the new one only in the hand-over.
    let witnessed = propose(alice, &["carol"], contact(r#"{"buyer":"bob"}"#)).await;
    let witnessed = witnessed.expect("a proposal");
    let fields = r#"{"buyer":"carol","total":6000,"terms":null,"contact":"hush"}"#;
    let hand_over = propose(
        alice,
        &["carol"],
        FieldSet::new(["invoices/3"], fields).into(),
    )
    .await;
    let hand_over = hand_over.expect("a proposal");

    bob.entries.forget("invoices/3").await.expect("an erasure");
    assert_refused(bob.entries.accept(&before).await, "has been erased");
    assert_refused(carol.entries.accept(&witnessed).await, "has been erased");
    assert_refused(carol.entries.accept(&hand_over).await, "has been erased");
    let erased = carol
        .entries
        .erased_fields(&Bytes::from("invoices/3"))
        .await;
    assert_eq!(Vec::from_iter(erased.expect("a history")), ["contact"]);

    // carol can still ask to take the record over, if she leaves the erased field empty.
    let fields = r#"{"buyer":"carol","total":6000,"terms":null,"contact":null}"#;
    let set = FieldSet::new(["invoices/3"], fields);
    let take_over = propose(carol, &["alice", "bob"], set.into()).await;
    let take_over = take_over.expect("a proposal");
    let checked = bob.entries.refuse_erased_terms(&take_over).await;
    checked.expect("terms that respect the erasure");

    // The client does not propose a refill that ignores the erasure, because bob would refuse it.
    let blind = propose(alice, &["bob"], contact(r#"{"buyer":"bob"}"#)).await;
    assert_refused(blind, "has been erased, so nothing was sent");

    let refill = propose(
        &alice.rewriting_erased(),
        &["bob"],
        contact(r#"{"buyer":"bob"}"#),
    )
    .await;
    let refill = refill.expect("a proposal");
    let checked = carol.entries.refuse_erased_terms(&refill).await;
    checked.expect("a count that needs no key");
    bob.entries.accept(&refill).await.expect("an acceptance");
    assert_eq!(bob.record("invoices/3").await["contact"], "hush-new");
}
