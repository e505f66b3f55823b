//! Batches under one signature, and the ids that they leave behind.

use consortium::blocks::proof::Proof;
use consortium::blocks::{SignedGroup, Transaction, codec};
use consortium::committee::Height;

use super::*;

const MEMBER: &str = "ledger/alice";
/// An expiry that marks a transaction as having an id.
const MARKED: Height = Height(1_000);

/// The key of [`Ledger::client`].
fn signer() -> SecretKey {
    SecretKey::from_seed([7; 32])
}

fn put(key: &str) -> Bytes {
    let key = key.as_bytes();
    let operation = Operation::Put { key, value: b"7" };
    operation.to_bytes().expect("a short key").into()
}

fn put_with_id(sequence: u64) -> Transaction {
    Transaction {
        sequence,
        expiry: MARKED,
        operation: put(&format!("salary/{sequence}")),
    }
}

/// Submits `groups` as one request, and returns the response as text.
fn post(place: &Place, groups: &[SignedGroup]) -> String {
    let body = Vec::from_iter(groups.iter().flat_map(codec::encode));
    let (_, response) = place.post_bytes(MEMBER, "", "application/octet-stream", &body);
    response.to_string()
}

#[tokio::test]
async fn from_format_7_concurrent_writes_share_a_signature_but_no_proof() {
    for (format, is_shared) in [("6", false), ("7", true)] {
        let place = Place::new();
        let _dev = Dev::start(&place, &["--names", "alice", "--format", format]);
        let ledger = Ledger::of(&place);
        let client = ledger.client(TrustRoot::of(&ledger.genesis).unwrap());

        let submit = |number| client.submit(put(&format!("salary/{number}")), Wait::Durable);
        let results = try_join_all((0..6).map(submit)).await.unwrap();
        let mut groups = Vec::new();
        for result in &results[4..] {
            let limit = Duration::from_secs(30);
            let proof = client.prove(result, Some(&ledger.genesis), limit).await;
            let proof = proof.unwrap();
            assert_eq!(proof.to_json().matches(&hex::encode("salary/")).count(), 1);
            let Proof::Transaction(proof) = proof else {
                panic!("{proof:?}");
            };
            groups.push(proof.group);
        }
        assert_eq!(groups[0].signature == groups[1].signature, is_shared);

        // One of a batch can be sent alone, but members of an earlier release could not read it.
        let chain = ledger.genesis.chain();
        let batch = [1, 2].map(put_with_id);
        let batch = SignedGroup::sign_together(&chain, &signer(), &batch, &[1; 32]);
        let response = post(&place, &batch[1..]);
        assert_eq!(response.contains("\"durable\""), is_shared, "{response}");
        assert_eq!(response.contains("\"not_ready\""), !is_shared, "{response}");
    }
}

#[tokio::test]
async fn writes_that_arrive_during_the_read_of_a_batch_share_its_block() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice");
    let ledger = Ledger::of(&place);
    let client = ledger.client(TrustRoot::of(&ledger.genesis).unwrap());
    let entries = client.entries();
    entries.write("salary/0", "7").await.unwrap();

    // The paused member cannot answer the first write's read before the others have arrived.
    let member = Dev::members(&place)[0];
    signal("STOP", member);
    let mut writes = Vec::new();
    for number in 1..6 {
        let write = entries.write(format!("salary/{number}"), "7");
        writes.push(tokio::spawn(write.into_future()));
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
    }
    signal("CONT", member);

    let written = try_join_all(writes).await.unwrap();
    let heights = Vec::from_iter(written.into_iter().map(|one| one.unwrap().height.unwrap()));
    assert_eq!(heights, [heights[0]; 5]);
}

#[test]
fn a_member_finds_an_id_in_its_file_before_and_after_a_restart() {
    let place = Place::new();
    place.found("--names alice");
    let chain = place.genesis().chain();
    let mut member = place.start(MEMBER);

    // The first 1,024 ids fill a chunk, which moves to the file.
    let transactions = Vec::from_iter((0..1_100).map(put_with_id));
    for batch in transactions.chunks(100) {
        let groups = SignedGroup::sign_together(&chain, &signer(), batch, &[1; 32]);
        let response = post(&place, &groups);
        assert!(!response.contains("\"error\""), "{response}");
    }

    for _ in 0..2 {
        // Only the table of ids knows that an expired transaction reuses a sequence number.
        for (sequence, code) in [(3, "\"conflict\""), (5_000, "\"expired\"")] {
            let probe = Transaction {
                sequence,
                expiry: Height(0),
                operation: put("other"),
            };
            let probe = [SignedGroup::sign(&chain, &signer(), &[probe])];
            place.until(code, || post(&place, &probe).contains(code).then_some(()));
        }
        assert_eq!(member.end("TERM"), Some(0));
        member = place.start(MEMBER);
    }

    assert_eq!(member.end("TERM"), Some(0));
    let genesis = "ledger/genesis.json";
    let verdict = place.json(&format!("verify --dir {MEMBER} --genesis {genesis}"));
    assert_eq!(verdict["ok"], true, "{verdict:#}");
}
