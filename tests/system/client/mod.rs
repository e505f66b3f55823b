//! A program that uses the library's client, against members that run.
//!
//! Source: `docs/use/write-a-client.md`. In: a `dev` of four members. Out: values, with their
//! proofs. Holds: what was written durably is read back certified, also while a member is down.
//! Elsewhere: submissions on a simulated clock, and members that lie (`client::tests`).

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use crate::support::{Dev, Place, signal};
use consortium::api::Wait;
use consortium::application::kv::{KEY_BYTES_MAX, Operation};
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, ClientError, HttpTransport, Options, TrustRoot};
use consortium::crypto::SecretKey;
use serde_json::Value;

mod behaviours;
mod calls;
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
        let read = |name| fs::read_to_string(place.path(name)).expect("is there");
        let cluster: Value = serde_json::from_str(&read("ledger/cluster.json")).expect("JSON");
        let members = cluster["members"].as_array().expect("a list").iter();
        let address = |member: &Value| member["api"].as_str().expect("an address").to_owned();
        let doors = members.map(|member| Api::new(&address(member)).expect("an address"));
        Self {
            genesis: Genesis::from_json(&read("ledger/genesis.json")).expect("a document"),
            doors: doors.collect(),
        }
    }

    fn client(&self, rules: TrustRoot) -> Client {
        let options = Options {
            limit: Duration::from_secs(10),
            ..Options::default()
        };
        let doors = Arc::new(HttpTransport(self.doors.clone()));
        let secret = SecretKey::from_seed([7; 32]);
        Client::new(doors, rules, &self.genesis.parameters, secret, options)
    }
}

#[tokio::test]
async fn what_a_client_wrote_it_reads_back_with_a_proof() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &[]);
    let ledger = Ledger::of(&place);
    let client = ledger.client(TrustRoot::of(&ledger.genesis).expect("it makes a view"));

    for (number, member) in Dev::members(&place).into_iter().take(2).enumerate() {
        let key = format!("order/{number}");
        let put = Operation::Put {
            key: key.as_bytes(),
            value: b"paid",
        };
        let put = put.to_bytes().expect("in bounds").into();
        let told = client
            .submit(put, Wait::Durable)
            .await
            .expect("it executes");
        let held = consortium_testing::until_async("a state with the put", async || {
            let held = client.get(key.as_bytes()).await.expect("it is proved");
            (held.height >= told.height).then_some(held)
        })
        .await;
        assert_eq!(held.value.as_deref(), Some(&b"paid"[..]));
        fs::write(place.path("order.proof"), held.proof.to_json()).expect("written");
        let verify = ["verify", "--genesis", "ledger/genesis.json", "--proof"];
        place.done(&[&verify[..], &["order.proof"]].concat());
        if number == 0 {
            signal("KILL", member);
        }
    }

    let absent = client.get(b"order/2").await.expect("that is proved too");
    assert_eq!(absent.value, None);
    let long = client.get(&[b'a'; KEY_BYTES_MAX + 1]).await;
    assert!(matches!(long, Err(ClientError::Refused { .. })), "{long:?}");
    let blind = ledger.client(TrustRoot::unchecked(ledger.genesis.chain(), 4));
    let unproved = blind.get(b"order/0").await;
    assert!(
        matches!(unproved, Err(ClientError::Unproved { .. })),
        "{unproved:?}"
    );
}
