//! Counts the requests of a follower of private records, and compares its entries with a read.

use consortium::client::entries::{Change, Entry, Follower};
use serde_json::{Value, json};

use super::companies::{Companies, RULEBOOK, invoice};
use super::guards::{force, unchecked};

const RECORDS: usize = 120;
const BLOCKS: usize = 12;

async fn next_entry(follower: &mut Follower) -> Entry {
    loop {
        if let Change::Entry(entry) = follower.next().await.expect("a change") {
            return *entry;
        }
    }
}

/// Follows `count` records, and returns them with the number of requests that this took.
async fn follow(ledger: &Companies, follower: &mut Follower, count: usize) -> (Vec<Value>, usize) {
    let before = ledger.requests().await;
    let mut records = Vec::new();
    for _ in 0..count {
        let entry = next_entry(follower).await;
        assert_eq!(entry.breach, None);
        records.push(entry.json().expect("JSON").expect("a record"));
    }
    // The three requests for the metrics count too.
    (records, ledger.requests().await - before - 3)
}

#[tokio::test]
#[ignore = "long: counts the requests for many records"]
async fn a_follower_makes_no_request_for_each_new_part_or_block() {
    // A rule about the old version needs a record's history, which no transaction has.
    let rulebook = RULEBOOK.replace("old == null || new.total <= old.total", "new.total > 0");
    let ledger = Companies::with_rulebook(&rulebook);
    let [alice, bob] = ["alice", "bob"].map(|name| ledger.identity(name));
    let listing = bob.entries.list("invoices/").await.expect("a listing");
    let follower = bob.entries.follow("invoices/", listing.position());
    let follower = &mut follower.expect("a follower");

    let mut rows = "id,seller,buyer,status,total\n".to_owned();
    let mut keys = Vec::new();
    for id in 100..100 + RECORDS {
        rows += &format!("{id},alice,bob,due,7\n");
        keys.push(format!("invoices/{id}"));
    }
    ledger.place.write("rows.csv", rows);
    ledger.run("import rows.csv --prefix invoices/ --key-column id --as alice");
    let (records, requests) = follow(&ledger, follower, RECORDS).await;
    assert!(records.iter().all(|record| record["total"] == 7));
    assert!(requests < RECORDS / 2, "{requests} for new parts");

    // These transactions do not carry the parts, so the follower lists them. Such a write could
    // hide a breach, so a quorum of two is also asked for each record's number and its history.
    ledger.place.write("keys", keys.join("\n"));
    ledger.run("submit set --keys-file keys status=paid --as alice");
    let (records, requests) = follow(&ledger, follower, RECORDS).await;
    let paid = invoice(json!({"status": "paid", "total": 7}));
    assert!(records.iter().all(|record| *record == paid));
    let requests_max = 2 * 2 * RECORDS + RECORDS / 2;
    assert!(requests < requests_max, "{requests} for unchanged parts");

    // Each block needs the proof of its events, and nothing else.
    let mut requests = 0;
    for total in 1..=BLOCKS {
        let record = invoice(json!({"total": total}));
        let written = alice.entries.write_json("invoices/1", &record).await;
        written.expect("a write");
        let (records, count) = follow(&ledger, follower, 1).await;
        assert_eq!(records, [record]);
        requests += count;
    }
    assert!(requests < 2 * BLOCKS, "{requests} for single blocks");

    // The follower still notices a new rulebook, although it is outside its prefix.
    ledger.adopt(|text| text.replace("terms = ", "conditions = "));
    let record = invoice(json!({"total": 1, "conditions": "net 30"}));
    let written = alice.entries.write_json("invoices/2", &record).await;
    written.expect("a write");
    assert_eq!(follow(&ledger, follower, 1).await.0, [record]);
}

#[tokio::test]
async fn a_follower_takes_the_number_of_a_version_from_its_transaction() {
    // This rulebook has a rule about the old version, so a follower must know that there is none.
    let ledger = Companies::start();
    let [alice, bob] = ["alice", "bob"].map(|name| ledger.identity(name));
    let listing = bob.entries.list("invoices/").await.expect("a listing");
    let follower = bob.entries.follow("invoices/", listing.position());
    let follower = &mut follower.expect("a follower");

    // The first record also needs the rulebook and the keys of its field space.
    let mut counts = Vec::new();
    for number in 0..=BLOCKS {
        let record = invoice(json!({"total": number}));
        let key = format!("invoices/{number}");
        let written = alice.entries.write_json(key, &record).await;
        written.expect("a write");

        let (records, count) = follow(&ledger, follower, 1).await;
        assert_eq!(records, [record]);
        counts.push(count);
    }

    // Each block needs the proof of its events. A read of its record would double that at least.
    let requests: usize = counts[1..].iter().sum();
    assert!(requests < 2 * BLOCKS, "{counts:?}");
}

#[tokio::test]
async fn a_follower_shows_of_a_hostile_part_only_what_a_read_does() {
    let ledger = Companies::start();
    let alice = ledger.identity("alice");
    let first = invoice(json!({"total": 1}));
    let written = alice.entries.write_json("invoices/0", &first).await;
    written.expect("a write");
    let listing = alice.entries.list("invoices/").await.expect("a listing");

    let parts = [
        json!({"total": 5, "status": "paid", "margin": "of another group"}),
        json!("no object"),
        json!({"total": "no number"}),
    ];
    for (index, part) in parts.iter().enumerate() {
        let key = format!("invoices/{}", index + 1);
        force(&alice, unchecked(&key, 1, "due", part.clone())).await;
    }

    for name in ["bob", "carol"] {
        let entries = ledger.identity(name).entries;
        let follower = entries.follow("invoices/", listing.position());
        let follower = &mut follower.expect("a follower");
        for _ in &parts {
            let followed = next_entry(follower).await;
            let read = entries.read(&followed.key).await.expect("an entry");
            let shown = |entry: Entry| {
                let breach = entry.breach.map(|breach| breach.message);
                (entry.content, entry.hidden_fields, breach)
            };
            assert_eq!(shown(followed), shown(read), "{name}");
        }
    }
}
