//! What a member answers to a signed group proves itself, by the certificate beside it.
//!
//! Source: `docs/reference/formats.md`, receipts. In: groups with results of all lengths.
//! Out: answers. Holds: a group that is sent again gets the same results, whole
//! and proved; what another group had before is named.
//! Elsewhere: liars and who believes what (`client::tests::liars`).

use std::time::Duration;

use crate::support::{Dev, Place};
use consortium::api::{Answers, Settled, Submitted, Wait};
use consortium::application::kv::Operation;
use consortium::blocks::receipts::{Told, outcome_digest};
use consortium::blocks::{Genesis, SignedGroup, Transaction, codec};
use consortium::client::Api;
use consortium::committee::Height;
use consortium::crypto::SecretKey;

/// More than members remember of a result.
const LONG: [u8; 1_000] = [b'a'; 1_000];

struct Door {
    api: Api,
    genesis: Genesis,
    runtime: tokio::runtime::Runtime,
}

impl Door {
    fn of(place: &Place) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread();
        Self {
            api: Api::new(&place.urls()[0]).expect("an address"),
            genesis: place.genesis(),
            runtime: { runtime }.enable_all().build().expect("a runtime"),
        }
    }

    fn group(&self, operations: &[(u64, Operation<'_>)]) -> SignedGroup {
        let signed = operations.iter().map(|(sequence, operation)| Transaction {
            sequence: *sequence,
            expiry: Height(1_000),
            operation: operation.to_bytes().expect("in bounds").into(),
        });
        let secret = SecretKey::from_seed([7; 32]);
        SignedGroup::sign(&self.genesis.chain(), &secret, &signed.collect::<Vec<_>>())
    }

    /// What the member answers, once all of it but `others` is proved.
    fn proved(&self, group: &SignedGroup, others: &[u32]) -> Vec<Submitted> {
        let limit = Duration::from_secs(30);
        let sent = self
            .api
            .submit(codec::encode(group).into(), Wait::Durable, limit);
        let answers: Answers = self.runtime.block_on(sent).expect("an answer");
        let proof = answers.proof.expect("it proves itself");
        assert_eq!(proof.others, others);
        let done = answers
            .transactions
            .into_iter()
            .map(|settled| match settled {
                Settled::Done(submitted) => *submitted,
                Settled::Refused(refused) => panic!("{refused:?}"),
            });
        let done: Vec<Submitted> = done.collect();
        let told = (0..)
            .zip(&done)
            .filter(|(place, _)| !others.contains(place));
        let told = told.map(|(place, submitted)| {
            let result = submitted.result.as_ref().expect("it executed");
            let bytes = result.encoding.read(&result.value).expect("its own form");
            Told {
                place,
                sequence: submitted.sequence,
                height: submitted.height,
                index: submitted.index.expect("it executed"),
                outcome: outcome_digest(result.code, &bytes),
            }
        });
        let certificate = answers.certificate.expect("it is durable");
        let name = (&group.client, &group.digest());
        let told: Vec<Told> = told.collect();
        let blocks = proof.check(name, &told, &certificate.ballot.digest);
        let blocks = blocks.expect("the certificate binds it");
        let named = (0..)
            .zip(&done)
            .filter(|(place, _)| !others.contains(place));
        assert!(
            named
                .zip(blocks)
                .all(|((_, one), block)| one.block == Some(block))
        );
        done
    }
}

#[test]
fn a_group_is_proved_by_its_answer_also_when_it_is_sent_again() {
    let place = Place::new();
    let _dev = Dev::start(&place, &[]);
    let door = Door::of(&place);
    let put = Operation::Put {
        key: b"key",
        value: &LONG,
    };
    let get = Operation::Get { key: b"key" };
    let group = door.group(&[(1, put), (2, get), (3, get)]);
    let first = door.proved(&group, &[]);
    let result = first[1].result.as_ref().expect("a result");
    assert!(result.value.len() >= LONG.len());
    // Far enough above that the newest certificate is not the one that covers them.
    for sequence in 10..60 {
        door.proved(&door.group(&[(sequence, get)]), &[]);
    }
    let again = door.proved(&group, &[]);
    for (first, again) in first.iter().zip(&again) {
        assert_eq!((first.height, first.index), (again.height, again.index));
        assert_eq!((&first.result, first.block), (&again.result, again.block));
    }
    let mixed = door.proved(&door.group(&[(2, get), (70, get)]), &[0]);
    assert_eq!(mixed[0].result, first[1].result);
    assert!(
        mixed[0].reply.is_some(),
        "no path says it, so the member does"
    );
    assert!(mixed[1].reply.is_none());
}
