//! The path of a write: the bytes that it signs, the requests that a batch shares, and lost races.

use std::collections::BTreeSet;

use consortium::application::kv;
use consortium::application::records::{Code, Condition, Operation, Transaction, stand_in};
use consortium::blocks::Parameters;
use consortium::client::entries::Error;
use consortium::client::{Bytes, Keystore};
use consortium::crypto::{Domain, Hasher, sha256};
use consortium_datadir::keys;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::companies::{Companies, Company};

const RULEBOOK: &str = r#"
edition = 2

[spaces.notes]
owner = "alice"
fields.text = "text"

[spaces.people]
owner = "alice"
forgettable = true
fields.name = "text"

[spaces.invoices]
owner = "alice"
writers = ["alice", "bob"]
key = "{number}"
fields.number = { type = "integer", default = "next" }
fields.seller = "member"
fields.buyer = "member"
fields.total = { type = "integer", readers = ["seller", "buyer"] }
"#;

fn invoice(total: usize) -> Value {
    json!({"seller": "alice", "buyer": "bob", "total": total})
}

fn encoded(transaction: Transaction) -> Bytes {
    let operation = Operation::Transact(transaction).to_bytes();
    operation.expect("within bounds").into()
}

/// Returns the operation that alice has signed with `id`.
fn signed(ledger: &Companies, alice: &Company, id: &str) -> Bytes {
    let keystore = Keystore::at(ledger.place.path("home-alice"));
    let kept = keystore.kept(alice.client.trust().chain(), &alice.client.public(), id);
    let group = kept.expect("a keystore").expect("a saved write").group;
    let transactions = group.transactions(&Parameters::default().bounds());
    transactions.expect("a group").remove(0).operation
}

/// Returns the salted digest that alice's write with `id` has for this value of `people/1`.
fn salted(ledger: &Companies, alice: &Company, id: &str, value: &str) -> Bytes {
    let secret = keys::identity(&ledger.place.path("ledger/alice")).expect("a key");
    let mut hasher = Hasher::new(Domain::Operation);
    hasher.update(b"salt\0").update(secret.seed());
    hasher.update(alice.client.trust().chain().as_bytes());
    for part in [id, "people/1", value] {
        let length = part.len() as u64;
        hasher.update(&length.to_le_bytes()).update(part.as_bytes());
    }
    stand_in(b"people/1", &hasher.finish().0, value.as_bytes())
}

/// A retry must be recognised although the previous release has signed its first attempt. The
/// constants are what that release signs.
#[tokio::test]
async fn each_kind_of_write_keeps_its_signed_bytes() {
    let ledger = Companies::with_rulebook(RULEBOOK);
    let alice = ledger.identity("alice");
    let entries = &alice.entries;
    let assert_signed =
        |id: &str, expected: Bytes| assert_eq!(signed(&ledger, &alice, id), expected);

    let (key, value) = (b"notes/1", br#"{"text":"a"}"#);
    let written = entries.write(key, value).with_id("plain").await;
    written.expect("a write");
    let put = kv::Operation::Put { key, value }.to_bytes();
    assert_signed("plain", put.expect("within bounds").into());

    let ada = r#"{"name":"Ada"}"#;
    let written = entries.write("people/1", ada).with_id("salted").await;
    written.expect("a write");
    let expected = Transaction::default()
        .only_if("_size/4k/kv", Condition::Absent)
        .put("people/1", salted(&ledger, &alice, "salted", ada));
    assert_signed("salted", encoded(expected));

    let set = entries.set("people/1", &json!({"name": "Eve"}));
    set.with_id("secret").await.expect("a write");
    let eve = salted(&ledger, &alice, "secret", r#"{"name":"Eve"}"#);
    let expected = Transaction::default()
        .only_if("people/1", Condition::Version(1))
        .only_if("_size/4k", Condition::Absent)
        .put("people/1", eve);
    assert_signed("secret", encoded(expected));

    let put = entries.write("invoices/", r#"{"seller":"alice","buyer":"bob","total":7}"#);
    put.with_id("plan").await.expect("a write");
    let part_id = "efd2b65614367cf7c90b785e1576dce8";
    let part_key = format!("_private/alice/_fields/lasting/alice,bob/invoices/1/{part_id}");
    let references = format!(r#"{{"buyer,seller":"alice/alice,bob/{part_id}"}}"#);
    let record =
        format!(r#"{{"number":1,"seller":"alice","buyer":"bob","_private":{references}}}"#);
    let public = Transaction::default()
        .only_if("invoices/1", Condition::Version(0))
        .put("invoices/1", record);

    let part = r#"{"total":7}"#;
    let unsealed = encoded(public.clone().put(part_key.clone(), part));
    let nonce = [sha256(&[b"plan"]).0, sha256(&[&unsealed]).0].concat();
    let sealer = alice.keyring.sealer(part_key.as_bytes()).await;
    let sealer = sealer.expect("a field space");
    let sealed = sealer.seal(part_key.as_bytes(), part.as_bytes(), &nonce);
    let envelope = sealed.expect("an envelope").envelope;
    assert_signed("plan", encoded(public.put(part_key, envelope)));
}

#[tokio::test]
async fn a_batch_of_private_writes_needs_fewer_requests_than_it_has_writes() {
    const WRITES: usize = 96;
    let ledger = Companies::with_rulebook(RULEBOOK);
    let alice = ledger.identity("alice");
    let write = |number: usize, id: &str| {
        let mut record = invoice(number);
        record["number"] = json!(number);
        let key = format!("invoices/{number}");
        let create = Transaction::default().only_if(key.clone(), Condition::Version(0));
        let write = alice.entries.transact(create.put(key, record.to_string()));
        write.with_id(id).tried_first().into_future()
    };
    write(1, "first").await.expect("a write");

    let before = ledger.requests().await;
    let writes = (1..=WRITES).map(|number| write(number, &number.to_string()));
    let mut results = join_all(writes).await.into_iter();
    let requests = ledger.requests().await - before;

    // The write whose record exists is not signed, and the others do not notice.
    match results.next().expect("a result") {
        Err(Error::WouldBeRejected { tried, .. }) => {
            assert_eq!(tried.result.code, Code::Unmet as u16);
        }
        other => panic!("{other:?}"),
    }
    for written in results {
        written.expect("a write");
    }
    assert!(requests < WRITES, "{requests} requests");
}

#[tokio::test]
async fn writers_that_want_the_next_number_all_get_one_in_their_own_order() {
    const WRITES: usize = 6;
    let ledger = Companies::with_rulebook(RULEBOOK);
    let companies = ["alice", "bob"].map(|name| ledger.identity(name));

    let numbers_of = async |company: &Company| {
        let write = |total: usize| {
            let put = company.entries.write_json("invoices/", &invoice(total));
            put.with_id(total.to_string()).tried_first().into_future()
        };

        let mut numbers = Vec::new();
        for written in join_all((0..WRITES).map(write)).await {
            let key = written.expect("a write").keys.remove(0);
            let number = str::from_utf8(&key["invoices/".len()..]).expect("text");
            numbers.push(number.parse::<usize>().expect("a number"));
        }
        numbers
    };

    let numbers = join_all(companies.iter().map(numbers_of)).await;
    assert!(numbers.iter().all(|own| own.is_sorted()), "{numbers:?}");
    let all = BTreeSet::from_iter(numbers.into_iter().flatten());
    assert_eq!(all, BTreeSet::from_iter(1..=2 * WRITES));
}
