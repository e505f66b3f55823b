//! Packs a remembered transaction into 80 bytes.
//!
//! Client keys and outcomes are stored in [`Common`], where entries can share them. Packing loses
//! nothing except that the result is truncated to [`OUTCOME_BYTES_MAX`].

use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};

use super::shared::Shared;
use super::slab::Number;
use crate::OUTCOME_BYTES_MAX;
use crate::contract::{Executed, Outcome};
use crate::ledger::{Name, result_bytes};

/// The size of a packed outcome's prefix: the result code and the digest of the untruncated result.
const HEAD: usize = 2 + 32;

/// A buffer for the longest packed outcome.
type Room = [u8; HEAD + OUTCOME_BYTES_MAX];

/// A remembered transaction in packed form.
#[derive(Clone, Debug)]
pub(in crate::ledger) struct Entry {
    /// The digest of its operation.
    pub(in crate::ledger) operation: Digest,
    /// The last height at which it is remembered.
    pub(in crate::ledger) expiry: Height,
    /// Its index in the receipt log.
    pub(super) place: u64,
    height: Height,
    /// The sequence number that the client chose.
    sequence: u64,
    /// Its index among the block's executed transactions.
    index: u32,
    client: Number,
    outcome: Number,
    /// The next entry in the same expiry list.
    pub(super) next: Option<Number>,
}

/// The reference-counted client keys and outcomes to which entries refer.
#[derive(Clone, Debug, Default)]
pub(super) struct Common {
    clients: Shared<PublicKey>,
    /// The outcomes, encoded by [`pack`].
    outcomes: Shared<Vec<u8>>,
    /// The highest expiry among each client's entries, indexed by the client's number. Entries are
    /// removed in order of expiry, so it never has to be lowered while the client has any.
    last_expiries: Vec<Height>,
}

impl Entry {
    /// Returns the entry's key in the hash index.
    pub(super) fn key(&self) -> (Number, u64) {
        (self.client, self.sequence)
    }
}

impl Common {
    /// Returns the hash index key for a client and sequence number, or `None` if no entry has that
    /// client.
    pub(super) fn key(&self, name: &Name) -> Option<(Number, u64)> {
        let (client, sequence) = name;
        Some((self.clients.find(client)?, *sequence))
    }

    /// Packs a transaction into an entry, which must later be passed to [`Common::release`].
    pub(super) fn entry(&mut self, name: &Name, executed: &Executed) -> Entry {
        let (client, sequence) = name;
        let entry = Entry {
            operation: executed.operation,
            expiry: executed.expiry,
            place: executed.sequence,
            height: executed.height,
            sequence: *sequence,
            index: executed.index,
            client: self.clients.hold(client),
            outcome: self.outcomes.hold(pack(executed, &mut [0; _])),
            next: None,
        };
        self.note_expiry(&entry);
        entry
    }

    /// Records the expiry of an entry that was just added or extended.
    pub(super) fn note_expiry(&mut self, entry: &Entry) {
        let index = entry.client.index();
        if self.last_expiries.len() <= index {
            self.last_expiries.resize(index + 1, Height(0));
        }
        let last = &mut self.last_expiries[index];
        if self.clients.count(entry.client) == 1 || *last < entry.expiry {
            *last = entry.expiry;
        }
    }

    /// Returns the number of a client's entries, and the highest of their expiry heights.
    pub(super) fn of_client(&self, client: &PublicKey) -> (u64, Height) {
        self.clients.find(client).map_or((0, Height(0)), |number| {
            (
                self.clients.count(number).into(),
                self.last_expiries[number.index()],
            )
        })
    }

    /// Releases an entry's references to its client and outcome.
    pub(super) fn release(&mut self, entry: &Entry) {
        self.clients.release::<PublicKey>(entry.client);
        self.outcomes.release::<[u8]>(entry.outcome);
    }

    /// Returns the entry's client and sequence number.
    pub(super) fn name(&self, entry: &Entry) -> Name {
        (*self.clients.get(entry.client), entry.sequence)
    }

    /// Unpacks an entry.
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

/// Encodes an outcome into the buffer `room` as its code, the digest of the whole result, and the
/// truncated result.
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
    let head = "an encoded transaction result must begin with its code and its digest";
    let (code, rest) = packed.split_first_chunk().expect(head);
    let (digest, bytes) = rest.split_first_chunk().expect(head);
    let outcome = Outcome {
        code: u16::from_le_bytes(*code),
        bytes: result_bytes(bytes),
    };
    (outcome, Digest(*digest))
}
