//! One remembered transaction in 80 bytes, and what many of them have in common.
//!
//! In: names with what they gave. Out: the same.
//! Holds: what comes out is what went in, its result cut to [`OUTCOME_BYTES_MAX`]; a client, and a
//! result with its digest, are kept once for all that have them.
//! Elsewhere: finding and forgetting entries (`memory`).

use super::shared::Shared;
use super::slab::Number;
use crate::committee::Height;
use crate::consortium::OUTCOME_BYTES_MAX;
use crate::consortium::contract::{Executed, Outcome};
use crate::consortium::ledger::{Name, result_bytes};
use crate::crypto::{Digest, PublicKey};

/// Bytes before the result in a packed outcome: its code, and the digest of the whole result.
const HEAD: usize = 2 + 32;

/// A packed outcome, at its longest.
type Room = [u8; HEAD + OUTCOME_BYTES_MAX];

/// One remembered transaction.
#[derive(Clone, Debug)]
pub(in crate::consortium::ledger) struct Entry {
    /// The digest of its operation.
    pub(in crate::consortium::ledger) operation: Digest,
    /// The last height at which it is remembered.
    pub(in crate::consortium::ledger) expiry: Height,
    /// Its place in the receipt log.
    pub(super) place: u64,
    height: Height,
    /// The client's number for it.
    sequence: u64,
    /// Its place in the block.
    index: u32,
    client: Number,
    outcome: Number,
    /// The next one in a list of the memory.
    pub(super) next: Option<Number>,
}

/// What entries have in common.
#[derive(Clone, Debug, Default)]
pub(super) struct Common {
    clients: Shared<PublicKey>,
    /// Each as [`pack`] writes it.
    outcomes: Shared<Vec<u8>>,
}

impl Entry {
    /// What it is found by.
    pub(super) fn key(&self) -> (Number, u64) {
        (self.client, self.sequence)
    }
}

impl Common {
    /// What an entry of `name` is found by; none where nothing of its client is kept.
    pub(super) fn key(&self, (client, sequence): &Name) -> Option<(Number, u64)> {
        Some((self.clients.find(client)?, *sequence))
    }

    /// Makes an entry.
    pub(super) fn entry(&mut self, (client, sequence): &Name, executed: &Executed) -> Entry {
        Entry {
            operation: executed.operation,
            expiry: executed.expiry,
            place: executed.sequence,
            height: executed.height,
            sequence: *sequence,
            index: executed.index,
            client: self.clients.hold(client),
            outcome: self.outcomes.hold(pack(executed, &mut [0; _])),
            next: None,
        }
    }

    /// Ends an entry.
    pub(super) fn release(&mut self, entry: &Entry) {
        self.clients.release::<PublicKey>(entry.client);
        self.outcomes.release::<[u8]>(entry.outcome);
    }

    /// The name of an entry.
    pub(super) fn name(&self, entry: &Entry) -> Name {
        (*self.clients.get(entry.client), entry.sequence)
    }

    /// What an entry gave.
    pub(super) fn executed(&self, entry: &Entry) -> Executed {
        let (outcome, outcome_digest) = unpack(self.outcomes.get(entry.outcome));
        Executed {
            sequence: entry.place,
            height: entry.height,
            index: entry.index,
            operation: entry.operation,
            expiry: entry.expiry,
            outcome,
            outcome_digest,
        }
    }
}

/// Writes into `room` what is remembered of an outcome: its code, the digest of the whole result,
/// and the result.
fn pack<'a>(executed: &Executed, room: &'a mut Room) -> &'a [u8] {
    let bytes = &executed.outcome.bytes;
    let bytes = &bytes[..bytes.len().min(OUTCOME_BYTES_MAX)];
    let end = HEAD + bytes.len();
    room[..2].copy_from_slice(&executed.outcome.code.to_le_bytes());
    room[2..HEAD].copy_from_slice(executed.outcome_digest.as_bytes());
    room[HEAD..end].copy_from_slice(bytes);
    &room[..end]
}

fn unpack(packed: &[u8]) -> (Outcome, Digest) {
    let head = "an outcome begins with its code and its digest";
    let (code, rest) = packed.split_first_chunk().expect(head);
    let (digest, bytes) = rest.split_first_chunk().expect(head);
    let outcome = Outcome {
        code: u16::from_le_bytes(*code),
        bytes: result_bytes(bytes),
    };
    (outcome, Digest(*digest))
}
