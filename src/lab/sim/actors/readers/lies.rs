//! The lies that a member tells clients about values and events.
//!
//! Each lie comes with the best evidence that the member can produce. It can reuse real proofs,
//! change their parts consistently and sign with its own key, but it cannot make a quorum sign.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_api::Outcome;
use consortium_application::{Block, kv};
use consortium_blocks::receipts::outcome_digest;
use consortium_blocks::{Transaction, codec, time};
use consortium_committee::Certificate;
use consortium_crypto::{Digest, Domain};
use consortium_membership::register::describe::operation_json;

use super::Readers;
use super::events::Batch;
use super::values::Response;
use crate::rng::Rng;
use crate::villain::forged_views::{Pads, certify};
use crate::world::World;

const INVENTED: &[u8] = b"invented";

#[derive(Clone, Copy, Debug)]
pub(super) enum ValueLie {
    /// An invented value, proved against an invented state whose header only the lying member has
    /// signed.
    InventedState,
    /// An invented value with a Merkle proof from an invented state, but with the real header and
    /// certificate.
    InventedPath,
    /// The member claims that the key is absent, and sends the real absence proof of a different
    /// key.
    Omitted,
    /// An outdated value: the first true response that the lying member had for this key.
    Stale,
}

/// Every lie about a value, with its counter in the report.
pub(super) const VALUE_LIES: [(ValueLie, &str); 4] = [
    (ValueLie::InventedState, "lies: invented states"),
    (ValueLie::InventedPath, "lies: changed values"),
    (ValueLie::Omitted, "lies: omitted values"),
    (ValueLie::Stale, "lies: stale values"),
];

#[derive(Clone, Copy, Debug)]
pub(super) enum EventLie {
    /// An invented operation, with a transaction and a receipt that are forged to match it.
    Invented,
    /// An invented operation, with the proof of the real one.
    Operation,
    /// An invented result, sometimes with a receipt that is forged to match it.
    Result,
    /// A false block time, sometimes with a header that is forged to match it.
    Time,
    /// The next event is left out. The later ones have their real proofs, and are sometimes
    /// renumbered to hide the gap.
    Omitted,
    /// An event that was already delivered, with its real evidence.
    Stale,
}

/// Every lie about an event, with its counter in the report.
pub(super) const EVENT_LIES: [(EventLie, &str); 6] = [
    (EventLie::Invented, "lies: invented events"),
    (EventLie::Operation, "lies: changed operations"),
    (EventLie::Result, "lies: changed results"),
    (EventLie::Time, "lies: changed times"),
    (EventLie::Omitted, "lies: omitted events"),
    (EventLie::Stale, "lies: stale events"),
];

/// The lying member.
pub(super) struct Liar {
    pub(super) member: usize,
    /// The lying member's first true response for each key, which it replays later.
    first: BTreeMap<Vec<u8>, Response>,
}

impl Liar {
    pub(super) fn new(member: usize) -> Self {
        Self {
            member,
            first: BTreeMap::new(),
        }
    }

    /// Responds to a read with a random lie, or returns `None` if the lying member is unavailable.
    pub(super) fn any_value(
        &mut self,
        world: &mut World,
        key: &[u8],
        rng: &mut Rng,
    ) -> Option<Response> {
        let (lie, counter) = VALUE_LIES[rng.index(VALUE_LIES.len())];
        let response = self.value(world, key, lie)?;
        world.count(counter);
        Some(response)
    }

    pub(super) fn value(&mut self, world: &World, key: &[u8], lie: ValueLie) -> Option<Response> {
        let mut response = world.respond(self.member, key)?;
        let first = self.first.entry(key.to_vec());
        let first = first.or_insert_with(|| response.clone());

        match lie {
            ValueLie::Stale => return Some(first.clone()),
            ValueLie::Omitted => return world.respond(self.member, b"never written"),
            ValueLie::InventedState | ValueLie::InventedPath => {}
        }

        let mut application = world.ground.empty_application();
        let executed = application.execute(&Block {
            height: 1,
            timestamp_us: 1,
            operations: &[&invented_put(key)],
            sealed: true,
        });
        let proof = &mut response.proof;
        let root = executed.state_root?;
        proof.map = application.prove(key, &root).ok()?.into();

        if matches!(lie, ValueLie::InventedState) {
            proof.header.state = Some(root);
            let view = world.oracle.view_of(proof.header.view)?;
            let keys: Vec<_> = world.members[self.member].keys.held().cloned().collect();
            let pads = Pads::Stored(&proof.certificate);
            proof.certificate = certify(view, &proof.header, &keys, &pads);
        }

        response.value = Some(Bytes::from_static(INVENTED));
        Some(response)
    }
}

impl Readers {
    /// Returns a batch with a random lie, or the true one if that lie is not possible here.
    pub(super) fn false_batch(
        &mut self,
        world: &mut World,
        sequences: &[u64],
        certificate: &Certificate,
    ) -> Batch {
        let (lie, counter) = EVENT_LIES[self.rng.index(EVENT_LIES.len())];
        let Some(batch) = self.lie_about_events(lie, sequences, certificate) else {
            return self.batch(sequences, certificate);
        };
        world.count(counter);
        batch
    }

    /// Returns a falsified batch to send instead of the events with these sequence numbers.
    pub(super) fn lie_about_events(
        &mut self,
        lie: EventLie,
        sequences: &[u64],
        certificate: &Certificate,
    ) -> Option<Batch> {
        let mut batch = self.batch(sequences, certificate);
        let index = self.rng.index(sequences.len());
        let is_consistent = self.rng.per_mille(500);
        let claim = &mut batch.claims[index];
        let evidence = &mut batch.evidence;
        let receipt = &mut evidence.receipts[index];
        let operation = invented_put(INVENTED);

        match lie {
            EventLie::Invented | EventLie::Operation => {
                claim.operation = operation_json(&operation, |bytes| {
                    self.history.application.operation_to_json(bytes)
                });
                if matches!(lie, EventLie::Invented) {
                    let group = codec::encode(&vec![Transaction {
                        sequence: receipt.client_sequence,
                        expiry: claim.height,
                        operation: operation.into(),
                    }]);
                    receipt.group = Digest::of(Domain::Group, &group);
                    receipt.index = 0;
                    evidence.groups.insert(receipt.group, group.into());
                }
            }
            EventLie::Result => {
                claim.result = Outcome::new(0, INVENTED);
                if is_consistent {
                    receipt.outcome = outcome_digest(0, INVENTED);
                }
            }
            EventLie::Time => {
                claim.time = Some(time::write(1));
                let mut headers = evidence.headers.iter_mut();
                if is_consistent
                    && let Some(header) = headers.find(|header| header.height == claim.height)
                {
                    header.timestamp_us = 1;
                }
            }
            EventLie::Omitted => {
                let rest = &sequences[1..];
                if rest.is_empty() {
                    return None;
                }
                batch = self.batch(rest, certificate);
                for claim in &mut batch.claims {
                    claim.sequence -= u64::from(is_consistent);
                }
            }
            EventLie::Stale => batch = self.batch(&[sequences[0].checked_sub(1)?], certificate),
        }

        Some(batch)
    }
}

fn invented_put(key: &[u8]) -> Vec<u8> {
    let value = INVENTED;
    let operation = kv::Operation::Put { key, value }.to_bytes();
    operation.expect("the operation must be within the size limits")
}
