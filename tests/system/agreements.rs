//! Agreements through the commands, the events and the Rust client, against running members.

use std::time::Duration;

use consortium::api::EventFilter;
use consortium::application::records::{Agreement, Condition, Proposal, Transaction};
use consortium::client::{AgreementEvent, AgreementStep, Client, Members, TrustRoot};
use consortium::crypto::Digest;
use serde_json::{Value, json};

use crate::support::{Dev, Place, apis, code};

pub(crate) fn words(line: &str) -> Vec<&str> {
    let words = ["--dir", "ledger"].into_iter().chain(line.split(' '));
    words.collect()
}

pub(crate) fn done(place: &Place, line: &str) -> String {
    place.done(&words(line))
}

fn propose(place: &Place, line: &str) -> String {
    done(place, &format!("agreement propose {line}"))
        .trim()
        .to_owned()
}

#[track_caller]
pub(crate) fn assert_fails(place: &Place, line: &str, exit: i32, want: &str) {
    place.fails(&words(line), exit, want);
}

/// Returns the first `count` steps of agreements among the events that `filter` selects.
fn steps(place: &Place, filter: &str, count: usize) -> Vec<Value> {
    place.until("the events", || {
        let lines = done(place, &format!("tail --from 0 -o json {filter}"));
        let events = lines.lines().map(serde_json::from_str::<Value>);
        let steps = events.map(|event| event.expect("JSON")["agreement"].take());
        let steps = Vec::from_iter(steps.filter(Value::is_object).take(count));
        (steps.len() == count).then_some(steps)
    })
}

#[test]
fn an_agreement_executes_when_all_parties_accept_and_can_be_proved_and_followed() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice,bob,carol,dave");
    three_parties(&place);
    rejections(&place);
    repetitions(&place);
    confidential(&place);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(rust_client(&place));
}

fn three_parties(place: &Place) {
    let line = "--as alice --with bob,carol --id first put orders/17 chairs";
    let id = propose(place, line);
    assert_eq!(
        propose(place, line),
        id,
        "a retry makes no second agreement"
    );
    let listed = place.json(&words("agreement list bob"))["agreements"].take();
    assert_eq!(listed[0]["id"], id);
    assert_eq!(listed[0]["waiting_for"], json!(["bob", "carol"]));
    let unconcerned = place.json(&words("agreement list dave"));
    assert_eq!(unconcerned["agreements"], json!([]));
    assert_fails(
        place,
        &format!("agreement accept {id} --as dave"),
        1,
        "denied: not a party",
    );
    assert_fails(
        place,
        &format!("agreement accept {id} --as alice"),
        1,
        "denied: already accepted it",
    );

    let first = done(place, &format!("agreement accept {id} --as bob"));
    assert!(first.contains(r#""orders/17" "chairs""#), "{first}");
    assert!(first.contains("still waits for carol"), "{first}");
    assert_fails(place, "history orders/17", 1, "no_version");
    let last = place.json(&words(&format!("agreement accept {id} --as carol")));
    assert_eq!(last["state"], "executed");
    let history = place.json(&words("history orders/17"));
    assert_eq!(history["entries"][0]["signer"], "alice,bob,carol");
    assert_fails(
        place,
        &format!("agreement accept {id} --as bob"),
        1,
        "agreement_not_open",
    );

    done(place, &format!("agreement show {id} --proof p"));
    let verify = "verify --genesis ledger/genesis.json --proof";
    let proved = place.done(&format!("{verify} p"));
    for fact in [
        "(executed)",
        "accepted by bob",
        "accepted by carol",
        "chairs",
    ] {
        assert!(proved.contains(fact), "{fact}: {proved}");
    }
    let proof = place.read("p");
    let forged = proof.replace(&hex::encode("chairs"), &hex::encode("tables"));
    place.write("forged", forged);
    assert_eq!(code(&place.run(&format!("{verify} forged"))), 4);

    let followed = steps(place, "--prefix orders/", 3);
    let names = followed.iter().map(|step| &step["step"]);
    assert!(
        names.eq(["proposed", "accepted", "executed"]),
        "{followed:?}"
    );
    let change = json!([{"put": {"key": "orders/17", "value": "chairs"}}]);
    assert_eq!(followed[2]["transact"]["do"], change);
    let text = done(place, "tail --from 0 --prefix orders/");
    assert!(text.contains(r#""value":"chairs""#), "{text}");
}

fn rejections(place: &Place) {
    let id = propose(place, "--as alice --with dave cas --absent orders/17 desks");
    assert_fails(
        place,
        &format!("agreement accept {id} --as dave"),
        1,
        "unmet: still open",
    );
    assert_fails(
        place,
        &format!("agreement reject {id} --as bob"),
        1,
        "denied",
    );
    done(place, &format!("agreement reject {id} --as dave"));
    let shown = place.json(&words(&format!("agreement show {id}")));
    assert_eq!(shown["state"], "rejected");
    assert_eq!(shown["closed_by"]["signer"], "dave");
    // Dave's filter passes the answers to the first agreement, but not its proposal.
    let followed = steps(place, "--party dave", 4);
    let names = followed.iter().map(|step| &step["step"]);
    let want = ["accepted", "executed", "proposed", "rejected"];
    assert!(names.eq(want), "{followed:?}");

    done(place, "space create rust/ --writers alice --as alice");
    done(
        place,
        "space create f/ --writers alice --forgettable --as alice",
    );
    for (rest, exit, want) in [
        (
            "--with bob put f/1 secret",
            1,
            "unsupported: nothing was sent",
        ),
        (
            "--with alice put rust/a b",
            1,
            "agreement: alice is the proposer",
        ),
        (
            "--with everybody put a b",
            2,
            "invalid_arguments: MEMBER/CLIENT",
        ),
        (
            "--with bob --for 91days put a b",
            2,
            "invalid_arguments: 90 days",
        ),
        (
            "--with bob raw 00",
            2,
            "invalid_operation: only put and delete",
        ),
    ] {
        assert_fails(
            place,
            &format!("agreement propose --as alice {rest}"),
            exit,
            want,
        );
    }
}

fn repetitions(place: &Place) {
    done(place, "space create stock/ --writers alice --as alice");
    done(place, "submit --as alice put stock/1 {}");

    for terms in ["put stock/1 {}", "set stock/1 holder=bob"] {
        let line = format!("--as alice --with bob {terms}");
        let first = propose(place, &line);
        assert_eq!(propose(place, &line), first, "{terms} is still open");

        // After a withdrawal, the same terms are a new proposal, which can be repeated too.
        done(place, &format!("agreement reject {first} --as alice"));
        let second = propose(place, &line);
        assert_ne!(second, first, "{terms} was withdrawn");
        assert_eq!(propose(place, &line), second, "{terms} is open again");

        // An agreement does not overwrite what its proposer has not seen.
        done(place, r#"submit --as alice put stock/1 {"holder":"carol"}"#);
        let accept = |id: &str| format!("agreement accept {id} --as bob");
        assert_fails(place, &accept(&second), 1, "unmet: still open");
        let third = propose(place, &format!("{line} --id {second}"));
        done(place, &accept(&third));

        // A retry finds its agreement, although that has changed the version.
        assert_eq!(propose(place, &format!("{line} --id {second}")), third);
        assert_ne!(propose(place, &line), second, "{terms} has a newer record");
    }
}

fn confidential(place: &Place) {
    let space = "_private/alice/deals/";
    let options = "--readers alice,bob --writers alice --hide-keys --as alice";
    done(place, &format!("space create {space} {options}"));
    let id = propose(
        place,
        &format!("--as alice --with bob put {space}17 price-120"),
    );
    let with_price = |price| {
        propose(
            place,
            &format!("--as alice --with bob put {space}17 {price}"),
        )
    };
    assert_eq!(with_price("price-120"), id);
    assert_ne!(with_price("price-130"), id);

    let public = done(place, &format!("agreement show {id} -o json"));
    let is_leaked = public.contains("price-120") || public.contains(&hex::encode("price-120"));
    assert!(!is_leaked, "{public}");
    let accepted = done(place, &format!("agreement accept {id} --as bob"));
    assert!(accepted.contains(r#"deals/17" "price-120""#), "{accepted}");
    assert_eq!(
        done(place, &format!("get {space}17 --as bob")),
        "price-120\n"
    );

    // An agreement for a past epoch is still open, but it cannot execute.
    let line = format!("--as alice --with bob put {space}19 price-140");
    let stale = propose(place, &line);
    done(
        place,
        &format!("space change {space} --new-epoch --as alice"),
    );
    let id = propose(place, &line);
    assert_ne!(id, stale);
    assert_eq!(propose(place, &line), id);
    done(place, &format!("agreement accept {id} --as bob"));

    let id = propose(
        place,
        &format!("--as alice --with carol put {space}18 blind"),
    );
    assert_fails(
        place,
        &format!("agreement accept {id} --as carol"),
        1,
        "not_a_reader",
    );
}

async fn rust_client(place: &Place) {
    let rules = TrustRoot::of(&place.genesis()).expect("a valid genesis file");
    let [alice, bob] = ["alice", "bob"].map(|name| place.client_of(name));
    let order = Transaction::default().put("rust/1", "a").delete("rust/0");
    let with_bob = |terms| Proposal::new(["bob".parse().expect("a name")].into(), 3600, terms);
    let proposed = alice.propose(with_bob(order.clone())).await;
    proposed.expect("it executes");

    // The client has added the versions that it saw.
    let order = order
        .only_if("rust/1", Condition::Version(0))
        .only_if("rust/0", Condition::Version(0));
    let proposal = with_bob(order.clone());

    let members = Members::new(apis(&place.urls()), Duration::from_secs(60));
    let filter = EventFilter::new("rust/", None).for_party("bob".parse().expect("a name"));
    let mut events = members.events(0).only(filter).verified(&rules);
    let mut next = async || AgreementEvent::of(&events.next().await.expect("an event"));
    let proposed = next().await.expect("a step");
    assert_eq!(proposed.step, AgreementStep::Proposed(proposal));
    let agreement = agreement_of(&bob, proposed.id).await;
    bob.accept(&agreement).await.expect("it executes");
    let step = next().await.expect("a step").step;
    let AgreementStep::Executed {
        proposer,
        signers,
        transaction,
        ..
    } = step
    else {
        panic!("{step:?}");
    };
    assert_eq!((proposer, transaction), (alice.public(), order));
    assert_eq!(signers, ["alice", "bob"]);
}

/// Returns an agreement as soon as a member proves it.
async fn agreement_of(client: &Client, id: Digest) -> Agreement {
    consortium_testing::until_async("the agreement", async || {
        let mut page = client.agreement(id).await.expect("it is proved");
        page.answer.agreements.pop()
    })
    .await
}
