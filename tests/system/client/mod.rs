//! A program that uses the library's client, against members that run.
//!
//! `behaviours` has what all clients share. The unit tests of the client have submissions on a
//! simulated clock.

use std::sync::Arc;
use std::time::Duration;

use crate::support::{Dev, Place, apis, signal};
use bytes::Bytes;
use consortium::api::Wait;
use consortium::application::kv::{KEY_BYTES_MAX, Operation};
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, ClientError, HttpTransport, Options, TrustRoot};
use consortium::crypto::SecretKey;
use futures_util::future::try_join_all;
use serde_json::Value;

mod batches;
mod behaviours;
mod calls;
mod current;
mod drivers;
mod impostor;
pub(crate) mod liar;
mod scene;
mod topic;

/// What a program makes its client of.
struct Ledger {
    genesis: Genesis,
    doors: Vec<Api>,
}

impl Ledger {
    fn of(place: &Place) -> Self {
        Self {
            genesis: place.genesis(),
            doors: apis(&place.urls()),
        }
    }

    fn client(&self, rules: TrustRoot) -> Client {
        self.client_with(rules, Options::default())
    }

    fn client_with(&self, rules: TrustRoot, mut options: Options) -> Client {
        options.limit = Duration::from_secs(10);
        let doors = Arc::new(HttpTransport(self.doors.clone()));
        let secret = SecretKey::from_seed([7; 32]);
        Client::new(doors, rules, &self.genesis.parameters, secret, options)
    }
}

#[tokio::test]
async fn a_read_needs_a_valid_key_and_the_genesis_file() {
    let place = Place::new();
    let _dev = Dev::start(&place, &[]);
    let ledger = Ledger::of(&place);

    let client = ledger.client(TrustRoot::of(&ledger.genesis).expect("it makes a view"));
    let long = client.get(&[b'a'; KEY_BYTES_MAX + 1]).await;
    assert!(matches!(long, Err(ClientError::Refused { .. })), "{long:?}");

    client.put(b"order", b"paid").await.expect("it executes");
    let size = consortium_testing::members();
    let blind = ledger.client(TrustRoot::unchecked(ledger.genesis.chain(), size));
    let unproved = blind.get(b"order").await;
    assert!(
        matches!(unproved, Err(ClientError::Unproved { .. })),
        "{unproved:?}"
    );
}

#[tokio::test]
async fn concurrent_puts_share_a_proof_only_on_request() {
    const PUTS: usize = 6;
    let place = Place::new();
    let _dev = Dev::start(&place, &[]);
    let ledger = Ledger::of(&place);
    let rules = TrustRoot::of(&ledger.genesis).expect("it makes a view");
    let put = |key: &str| {
        let key = key.as_bytes();
        let operation = Operation::Put { key, value: b"7" }.to_bytes();
        Bytes::from(operation.expect("in bounds"))
    };

    for (options, wait, is_shared) in [
        (Options::default(), Wait::Durable, false),
        (Options::default(), Wait::Executed, false),
        (Options::grouping(), Wait::Durable, true),
    ] {
        let client = ledger.client_with(rules.clone(), options);
        let puts = (0..PUTS).map(|number| client.submit(put(&format!("salary/{number}")), wait));
        let mut results = try_join_all(puts).await.expect("they execute");

        let last = results.pop().expect("a result");
        let limit = Duration::from_secs(30);
        let proof = client.prove(&last, Some(&ledger.genesis), limit).await;
        let file = proof.expect("a proof").to_json();
        let shown = file.matches(&hex::encode("salary/")).count();
        assert_eq!(shown > 1, is_shared, "{file}");
    }

    // The ledger would reject this put, but its value would stay in a block.
    let client = ledger.client(rules);
    let reserved = client.put(b"_tables/member-0/salary", b"7").await;
    assert!(
        matches!(reserved, Err(ClientError::Refused { .. })),
        "{reserved:?}"
    );
}

#[test]
fn a_rejected_write_is_not_shown_as_a_success() {
    let place = Place::new();
    let _dev = Dev::start(&place, &[]);
    let words = |line: &'static str| Vec::from_iter(line.split(' '));
    let cas = words("submit cas order due paid --proof cas.proof --dir ledger");
    place.fails(&cas, 1, "mismatch");

    let verify = words("verify --proof cas.proof --genesis ledger/genesis.json -o json");
    place.fails(&verify, 1, "rejected");
    let report: Value = serde_json::from_slice(&place.run(&verify).stdout).expect("JSON");
    assert_eq!(report["ok"], false);

    assert_eq!(place.json(&words("tail --dir ledger"))["rejected"], true);
    let line = place.done(&words("tail --dir ledger"));
    assert!(line.contains("  rejected  "), "{line}");
    let export = place.done(&words("tail -o csv --dir ledger"));
    assert!(export.contains(r#""order","","#), "{export}");
}
