//! The digest of the ledger's state, by which members can compare their ledgers.
//!
//! Members that have applied the same blocks have the same digest. The state is hashed field by
//! field, as `src/consortium/FORMATS.md` specifies, so that it does not depend on a serialisation
//! library. `checkpoints::snapshot` uses the same functions for a checkpoint's state digest.

use std::sync::Arc;

use consortium_crypto::{Digest, Domain, Hasher};
use consortium_membership::register::Register;

use super::{IdChunk, Ledger, Name, Parts};
use crate::contract::Executed;

impl Ledger {
    /// Returns a digest of the chain state, the membership state and the table of executed
    /// transactions that detects duplicates. The transactions are hashed in order of expiry, client
    /// and sequence number. This visits the whole table, so it can be slow.
    pub fn digest(&self) -> Digest {
        let mut hasher = Hasher::new(Domain::State);
        hash_base(&self.parts, &self.register, &mut hasher);
        hash_ids(&self.id_chunks(), &mut hasher);

        hasher.update(&(self.memory.len() as u64).to_le_bytes());
        let mut entry = Vec::new();
        for (name, executed) in self.all_executed() {
            entry.clear();
            write_entry(&name, &executed, &mut entry);
            hasher.update(&entry);
        }

        hasher.finish()
    }
}

/// Hashes the chain state (`parts`) and the on-chain membership state (`register`).
pub(crate) fn hash_base(parts: &Parts, register: &Register, hasher: &mut Hasher) {
    hasher.update(parts.tip.digest().as_bytes());
    for block_ref in [&parts.checkpoint, &parts.reconfiguration] {
        hasher.update(&block_ref.height.0.to_le_bytes());
        hasher.update(block_ref.digest.as_bytes());
    }

    hasher.update(&parts.frontier.size().to_le_bytes());
    for node in parts.frontier.nodes() {
        hasher.update(node.as_bytes());
    }

    for mark in parts.marks.iter() {
        hasher.update(mark.digest.as_bytes());
    }

    parts.views.hash_into(hasher);
    parts.snapshots.hash_into(hasher);
    register.hash_into(hasher);
}

/// Hashes the agreed table of ids. It adds nothing if the table is empty, as it is before format 4.
pub(crate) fn hash_ids(chunks: &[Arc<IdChunk>], hasher: &mut Hasher) {
    if !chunks.is_empty() {
        hasher.update(b"ids");
        hasher.update(&(chunks.len() as u64).to_le_bytes());
    }

    for chunk in chunks {
        hasher.update(&chunk.to_bytes());
    }
}

/// Appends the bytes that are hashed for one remembered transaction to `out`.
pub(crate) fn write_entry(name: &Name, executed: &Executed, out: &mut Vec<u8>) {
    let (client, sequence) = name;
    out.extend_from_slice(client.as_bytes());
    for number in [
        *sequence,
        executed.sequence,
        executed.height.0,
        executed.index.into(),
        executed.expiry.0,
        executed.outcome.code.into(),
        executed.outcome.bytes.len() as u64,
    ] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    out.extend_from_slice(&executed.outcome.bytes);
    out.extend_from_slice(executed.operation.as_bytes());
    out.extend_from_slice(executed.outcome_digest.as_bytes());
}
