//! Clients in a closed loop: each sends its next transaction when the last one is durable.
//!
//! Source: `docs/reference/command-line.md`, bench. In: the time. Out: signed groups of puts.
//! Holds: as in `bench`, a few keys submit for all clients, each key to one member.
//! Elsewhere: when a member answers (`server`).

use bytes::Bytes;
use serde::Serialize;

use crate::application::kv::Operation;
use crate::blocks::Transaction;
use crate::committee::{Height, Regency};
use crate::crypto::SecretKey;
use crate::sim::actors::clients::{Submission, signed};
use crate::sim::world::Ground;

/// Bytes of each operation.
pub(crate) const OPERATION_BYTES: usize = 512;
/// Keys that submit, at most.
const KEYS_MAX: usize = 8;

/// How many clients there are, and how they sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Load {
    pub(crate) clients: usize,
    /// Transactions under one signature; it divides `clients`.
    pub(crate) batch_signature: usize,
}

impl Load {
    /// The loads under which ledgers are compared.
    pub(crate) const ALL: [Self; 3] = [Self::of(1, 1), Self::of(32, 1), Self::of(1_024, 32)];

    const fn of(clients: usize, batch_signature: usize) -> Self {
        Self {
            clients,
            batch_signature,
        }
    }

    /// Groups that are under way at any time.
    pub(super) fn groups(self) -> usize {
        self.clients / self.batch_signature
    }
}

/// A group from when it is signed until it is answered.
pub(super) struct Request {
    /// Which key signed.
    pub(super) signer: usize,
    /// The member that is asked.
    pub(super) member: usize,
    pub(super) sent_ns: u64,
    pub(super) submission: Submission,
}

/// All clients.
pub(super) struct Clients {
    load: Load,
    /// Each key and its next sequence.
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

    /// The next group of key `signer`, counted round and round.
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
            // The leader is asked last, so that a lone client meets a follower, as most do.
            member: ground.view.leader(Regency(signer as u64 + 1)).index(),
            sent_ns,
            submission: signed(ground.view.chain(), secret, transactions.collect()),
        }
    }
}

/// Each signer overwrites one entry: execution has a fixed price, and all states share one process.
fn put(signer: usize) -> Bytes {
    let key = &(signer as u64).to_le_bytes();
    let encode = |value: &[u8]| {
        let bytes = Operation::Put { key, value }.to_bytes();
        bytes.expect("within every bound")
    };
    encode(&[b'a'; OPERATION_BYTES][encode(&[]).len()..]).into()
}
