//! Closed-loop clients, each of which sends its next transaction when the previous one is durable.
//!
//! As in the `bench` command, a few keys sign for all clients, and each key submits to one member.

use bytes::Bytes;
use consortium_application::kv::Operation;
use consortium_blocks::Transaction;
use consortium_committee::{Height, Regency};
use consortium_crypto::SecretKey;
use serde::Serialize;

use crate::actors::clients::{Submission, signed};
use crate::world::Ground;

/// The size of each operation.
pub const OPERATION_BYTES: usize = 512;
/// The maximum number of signing keys.
const KEYS_MAX: usize = 8;

/// The number of clients, and how they share signatures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Load {
    /// The number of clients.
    pub clients: usize,
    /// The number of transactions under one signature. It must divide `clients`.
    pub(crate) batch_signature: usize,
}

impl Load {
    /// The standard loads for comparing ledgers.
    pub const ALL: [Self; 3] = [Self::of(1, 1), Self::of(32, 1), Self::of(1_024, 32)];

    const fn of(clients: usize, batch_signature: usize) -> Self {
        Self {
            clients,
            batch_signature,
        }
    }

    /// Returns the number of signed groups of transactions that are in flight at any time.
    pub(super) fn groups(self) -> usize {
        self.clients / self.batch_signature
    }
}

/// A signed group of transactions that is waiting for its response.
pub(super) struct Request {
    /// The index of the key that signed the transactions.
    pub(super) signer: usize,
    /// The member to which the transactions are submitted.
    pub(super) member: usize,
    pub(super) sent_ns: u64,
    pub(super) submission: Submission,
}

/// The clients of an experiment.
pub(super) struct Clients {
    load: Load,
    /// Each key with its next sequence number.
    signers: Vec<(SecretKey, u64)>,
}

impl Clients {
    pub(super) fn new(load: Load, ground: &Ground) -> Self {
        let signers = (0..KEYS_MAX).map(|n| (ground.setting.client_secret(n), 0));
        Self {
            load,
            signers: signers.collect(),
        }
    }

    /// Returns the next group of transactions, signed with the key at index `signer` (modulo the
    /// number of keys).
    pub(super) fn request(&mut self, signer: usize, sent_ns: u64, ground: &Ground) -> Request {
        let signer = signer % KEYS_MAX;
        let (secret, next) = &mut self.signers[signer];
        let first = *next;
        *next += self.load.batch_signature as u64;

        let transactions = (first..*next).map(|sequence| Transaction {
            sequence,
            expiry: Height(ground.genesis.parameters.expiry_blocks_max.into()),
            operation: put(signer),
        });
        Request {
            signer,
            // Client keys are assigned to the followers first and to the leader last. If there is
            // only one client, it therefore talks to a follower, as most real clients do.
            member: ground.view.leader(Regency(signer as u64 + 1)).index(),
            sent_ns,
            submission: signed(ground.view.chain(), secret, transactions.collect()),
        }
    }
}

/// Returns a `put` that overwrites the signer's only entry. This keeps the state small, so that all
/// members fit into one process. The small state does not affect the predictions, because the model
/// charges a fixed cost per transaction.
fn put(signer: usize) -> Bytes {
    let key = &(signer as u64).to_le_bytes();
    let encode = |value: &[u8]| {
        let bytes = Operation::Put { key, value }.to_bytes();
        bytes.expect("the operation must be within the size limits")
    };
    encode(&[b'a'; OPERATION_BYTES][encode(&[]).len()..]).into()
}
