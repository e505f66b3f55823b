//! Writing, reading, following, handing over and erasing records through the Rust client.

use consortium::application::records::{
    Condition, FieldSet, Proposal, Query, Range, Transaction, is_for_fields,
};
use consortium::client::entries::{Change, Hidden};
use consortium::documents;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::companies::{Companies, Company, assert_refused, invoice, total_and_terms};

#[tokio::test]
async fn each_company_sees_its_own_fields_of_one_record() {
    let ledger = Companies::start();
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| ledger.identity(name));

    parties_see_all_fields_and_others_the_public_ones(&alice, &bob, &carol).await;
    a_company_that_is_no_party_keeps_the_fields(&bob, &carol).await;
    a_retry_writes_once(&ledger, &alice).await;
    concurrent_writes_all_take_effect(&alice, &bob).await;
    a_handover_shows_only_what_it_states(&alice, &bob, &carol).await;
    any_party_erases_all_versions(&alice, &bob, &carol).await;
    a_document_is_a_private_field(&alice, &bob, &carol).await;
    a_new_key_reads_the_past_and_a_removed_one_no_future(&ledger, &alice, &bob).await;
    a_new_reader_gets_old_values_only_with_a_private_write(&ledger, &alice, &carol).await;
    ledger.assert_nowhere("hush");
}

async fn parties_see_all_fields_and_others_the_public_ones(
    alice: &Company,
    bob: &Company,
    carol: &Company,
) {
    let start = bob
        .entries
        .list("invoices/")
        .await
        .expect("a listing")
        .position();
    let exact =
        r#"{"seller":"alice","buyer":"bob","status":"due","total":120.50,"terms":"hush-30"}"#;
    let with_margin = exact.replace('}', r#","margin":"hush-4"}"#);
    alice
        .entries
        .write("invoices/1", &with_margin)
        .await
        .expect("a write");

    assert_eq!(
        alice
            .read("invoices/1")
            .await
            .value()
            .expect("readable")
            .expect("a value"),
        &with_margin
    );
    assert_eq!(
        bob.read("invoices/1")
            .await
            .value()
            .expect("readable")
            .expect("a value"),
        exact
    );
    assert_eq!(
        bob.hidden("invoices/1").await,
        [("margin".into(), Hidden::NotParty)]
    );
    assert_eq!(
        carol.record("invoices/1").await,
        invoice(json!({"margin": "hush-4"}))
    );
    assert_eq!(
        carol.hidden("invoices/1").await,
        total_and_terms(Hidden::NotParty)
    );

    let mut follower = bob.entries.follow("invoices/", start).expect("a follower");
    let Change::Entry(entry) = follower.next().await.expect("a change") else {
        panic!("the first change is the invoice");
    };
    assert_eq!(entry.value().expect("readable").expect("a value"), exact);

    // Enough records for their parts to be listed with one request.
    let mut many = Transaction::default();
    for number in 10..20 {
        many = many.put(
            format!("invoices/{number}"),
            invoice(json!({"total": number})).to_string(),
        );
    }
    alice.entries.transact(many).await.expect("a write");
    let mut listing = bob.entries.list("invoices/1").await.expect("a listing");
    let mut totals = Vec::new();
    while let Some(entry) = listing.next().await.expect("a page") {
        assert_eq!(entry.breach, None);
        totals.push(
            entry.json::<Value>().expect("JSON").expect("a record")["total"]
                .as_f64()
                .expect("a number"),
        );
    }
    assert_eq!(
        totals,
        Vec::from_iter([120.5].into_iter().chain((10..20).map(f64::from)))
    );
}

async fn a_company_that_is_no_party_keeps_the_fields(bob: &Company, carol: &Company) {
    carol
        .entries
        .set("invoices/10", &json!({"status": "paid"}))
        .await
        .expect("a set");
    carol
        .entries
        .write_json("invoices/11", &invoice(json!({"status": "paid"})))
        .await
        .expect("a put");
    for (key, total) in [("invoices/10", 10), ("invoices/11", 11)] {
        assert_eq!(
            bob.record(key).await,
            invoice(json!({"status": "paid", "total": total}))
        );
    }

    let whole = invoice(json!({"total": 1, "terms": null}));
    assert_refused(
        carol.entries.write_json("invoices/12", &whole).await,
        "only a reader of",
    );
    assert_refused(carol.entries.delete("invoices/12").await, "rejected");
}

async fn a_retry_writes_once(ledger: &Companies, alice: &Company) {
    let record = invoice(json!({"total": 90, "contact": "hush-ada"}));
    let lower = || {
        FieldSet::new(["invoices/2"], r#"{"total":80}"#).only_if(r#"{"buyer":"bob","total":90}"#)
    };
    let created = alice
        .entries
        .write_json("invoices/2", &record)
        .with_id("create")
        .await
        .expect("a write");
    let lowered = alice
        .entries
        .update(lower())
        .with_id("lower")
        .await
        .expect("a set");

    let restarted = ledger.identity("alice").entries;
    let again = restarted
        .write_json("invoices/2", &record)
        .with_id("create")
        .await;
    assert_eq!(again.expect("a retry").height, created.height);
    let again = restarted.update(lower()).with_id("lower").await;
    assert_eq!(again.expect("a retry").height, lowered.height);
    assert_eq!(alice.read("invoices/2").await.version, Some(2));

    let other = invoice(json!({"total": 91}));
    assert!(
        restarted
            .write_json("invoices/2", &other)
            .with_id("create")
            .await
            .is_err()
    );

    let current = alice
        .read("invoices/2")
        .await
        .value()
        .expect("readable")
        .expect("a value")
        .clone();
    let swap = |old| {
        let guarded = Transaction::default().only_if("invoices/2", Condition::Value(old));
        alice.entries.transact(guarded.put(
            "invoices/2",
            invoice(json!({"total": 70, "contact": "hush-eve"})).to_string(),
        ))
    };
    assert_refused(swap(record.to_string().into()).await, "unmet");
    swap(current).await.expect("the value is the current one");
}

async fn concurrent_writes_all_take_effect(alice: &Company, bob: &Company) {
    let writes = (0..6).map(|number| {
        let writer = if number % 2 == 0 { alice } else { bob };
        let set = FieldSet::new(["invoices/13"], format!(r#"{{"terms":"hush-{number}"}}"#));
        writer
            .entries
            .update(set.only_if(r#"{"buyer":"bob"}"#))
            .into_future()
    });
    try_join_all(writes).await.expect("all writes");

    assert_eq!(bob.read("invoices/13").await.version, Some(7));
    assert_eq!(bob.record("invoices/13").await["total"], 13);
    assert_eq!(alice.breach("invoices/13").await, "");
}

async fn a_handover_shows_only_what_it_states(alice: &Company, bob: &Company, carol: &Company) {
    let set = |fields: Value| alice.entries.set("invoices/1", &fields);
    assert_refused(
        set(json!({"total": 100})).await,
        "buyer decides who can read",
    );

    // The version that the client adds to a proposal does not show that its caller knows them.
    let total = FieldSet::new(["invoices/1"], r#"{"total":100}"#);
    let parties = ["bob".parse().expect("a name")].into();
    let proposal = Proposal::of_update(parties, 60, total.into());
    assert_refused(
        alice.entries.propose(proposal).with_id("unseen").await,
        "buyer decides who can read",
    );

    assert_refused(
        set(json!({"buyer": "carol", "total": 100})).await,
        "must also set terms, because carol will be able to read it",
    );
    set(json!({"buyer": "carol", "total": 100, "terms": null}))
        .await
        .expect("a hand-over");

    assert_eq!(carol.record("invoices/1").await["total"], 100);
    assert_eq!(carol.breach("invoices/1").await, "");
    assert_eq!(
        bob.record("invoices/1").await,
        invoice(json!({"buyer": "carol"}))
    );
    for (company, expected) in [(bob, [None, Some(120.5)]), (carol, [Some(100.0), None])] {
        let mut history = company
            .entries
            .history("invoices/1")
            .await
            .expect("a history");
        for total in expected {
            let version = history.next().await.expect("a page").expect("a version");
            assert_eq!(
                version.json::<Value>().expect("JSON").expect("a record")["total"].as_f64(),
                total
            );
        }
    }
}

async fn any_party_erases_all_versions(alice: &Company, bob: &Company, carol: &Company) {
    let withheld = bob
        .entries
        .withholding()
        .read("invoices/2")
        .await
        .expect("an answer");
    assert_eq!(withheld.hidden_fields[0].reason, Hidden::Withheld);
    assert_eq!(bob.record("invoices/2").await["contact"], "hush-eve");

    assert_refused(
        carol.entries.forget("invoices/2").await,
        "only alice, bob can erase",
    );
    assert_refused(bob.entries.forget("invoices/typo").await, "NothingToErase");
    bob.entries.forget("invoices/2").await.expect("an erasure");

    let mut history = alice
        .entries
        .history("invoices/2")
        .await
        .expect("a history");
    for total in [70, 80, 90] {
        let version = history.next().await.expect("a page").expect("a version");
        assert_eq!(
            version.json().expect("JSON"),
            Some(invoice(json!({"total": total})))
        );
        assert_eq!(version.hidden_fields[0].reason, Hidden::Forgotten);
    }
    alice
        .entries
        .write_json("invoices/2", &invoice(json!({"total": 60})))
        .await
        .expect("a write");
}

async fn a_document_is_a_private_field(alice: &Company, bob: &Company, carol: &Company) {
    let file = &b"hush-scan"[..];
    let scan = documents::upload(&alice.entries, "invoices/5", "hush.pdf", file).await;
    let record = invoice(json!({"total": 5, "scan": scan.expect("an upload")}));
    alice
        .entries
        .write_json("invoices/5", &record)
        .await
        .expect("a write");

    let mut fetched = Vec::new();
    let scan = &alice.record("invoices/5").await["scan"];
    documents::download(&alice.entries, scan, &mut fetched)
        .await
        .expect("a download");
    assert_eq!(fetched, file);
    for other in [bob, carol] {
        assert_eq!(other.record("invoices/5").await.get("scan"), None);
    }
}

async fn a_new_key_reads_the_past_and_a_removed_one_no_future(
    ledger: &Companies,
    alice: &Company,
    bob: &Company,
) {
    ledger.run("client add erp --writes invoices/ --as bob");
    let erp = ["bob/erp".parse().expect("a name")];
    let undeclared = ledger.client("erp");
    assert_eq!(
        undeclared.hidden("invoices/14").await,
        total_and_terms(Hidden::NoKey)
    );
    let new = invoice(json!({"seller": "bob", "buyer": "carol", "total": 5}));
    assert_refused(
        undeclared.entries.write_json("invoices/3", &new).await,
        "does not read private fields for bob",
    );

    bob.keyring
        .change_company_readers(&erp, &[])
        .await
        .expect("a declaration");
    let declared = ledger.client("erp");
    assert_eq!(declared.record("invoices/14").await["total"], 14);
    declared
        .entries
        .write_json("invoices/3", &new)
        .await
        .expect("a write by a limited client");
    assert_eq!(bob.record("invoices/3").await, new);

    bob.keyring
        .change_company_readers(&[], &erp)
        .await
        .expect("a removal");
    let writer = ledger.identity("alice");
    writer
        .entries
        .write_json("invoices/4", &invoice(json!({"total": 4})))
        .await
        .expect("a write");
    assert_eq!(
        ledger.client("erp").hidden("invoices/4").await,
        total_and_terms(Hidden::NoKey)
    );
    assert_eq!(bob.record("invoices/4").await["total"], 4);
    assert_eq!(alice.record("invoices/14").await["total"], 14);
}

async fn a_new_reader_gets_old_values_only_with_a_private_write(
    ledger: &Companies,
    alice: &Company,
    carol: &Company,
) {
    ledger.adopt(|text| {
        text.replace(
            r#"["seller", "buyer"] }"#,
            r#"["seller", "buyer", "carol"] }"#,
        )
    });
    carol
        .entries
        .set("invoices/15", &json!({"status": "paid"}))
        .await
        .expect("a public set");
    assert_eq!(alice.record("invoices/15").await["total"], 15);
    assert_eq!(
        carol.hidden("invoices/15").await,
        total_and_terms(Hidden::NotParty)
    );

    // Alice has approved Carol as a reader, so her next private write passes the total on.
    let terms = FieldSet::new(["invoices/15"], r#"{"terms":"net"}"#).only_if(r#"{"buyer":"bob"}"#);
    alice.entries.update(terms).await.expect("a private set");
    assert_eq!(carol.record("invoices/15").await["total"], 15);

    // One space serves each writer, kind of part and set of parties.
    let spaces = alice
        .client
        .query(Query::Spaces(Range::of("_private/alice/")));
    let spaces = spaces.await.expect("the spaces").answer.spaces;
    assert!(spaces.iter().all(|space| is_for_fields(&space.prefix)));
    assert_eq!(spaces.len(), 5, "{spaces:?}");
}
