//! Filters out inconsistent erasure-coded shards. Without this filter, some participants could
//! decode a proposal while others could not.
//!
//! The hbbft crate reconstructs only its missing shards before it checks the Merkle root. A faulty
//! proposer could therefore alter one shard and compute the root over the altered set. Participants
//! that received the altered shard would accept the value, and the others would reject it.
//!
//! To prevent that, this filter passes shards with the same root only if they belong to one
//! Reed-Solomon codeword. A correct proposer's shards always pass.

use std::collections::BTreeMap;

use hbbft::broadcast::Message;
use reed_solomon_erasure::ReedSolomon;

use super::group::{Group, Index};

type Shard = Option<Box<[u8]>>;

/// The shards seen in one epoch.
pub(super) struct Shards {
    me: Index,
    /// `None` if f is 0, because any set of shards is then a codeword.
    code: Option<ReedSolomon>,
    /// The shards for each proposer and Merkle root. Once enough have arrived to determine the
    /// codeword, the entry holds the whole codeword.
    codewords: BTreeMap<(Index, [u8; 32]), Vec<Shard>>,
}

impl Shards {
    pub(super) fn new(group: &Group) -> Self {
        Self {
            me: group.me,
            code: ReedSolomon::new(group.n() - 2 * group.f(), 2 * group.f()).ok(),
            codewords: BTreeMap::new(),
        }
    }

    /// Returns whether `message` may be passed to the hbbft crate.
    pub(super) fn admit(&mut self, proposer: Index, from: Index, message: &Message) -> bool {
        let (proof, at) = match message {
            Message::Value(proof) => (proof, usize::from(self.me)),
            Message::Echo(proof) => (proof, usize::from(from)),
            Message::Ready(_) => return true,
        };
        if proposer == self.me {
            return true;
        }
        let Some(code) = &self.code else {
            return true;
        };

        let n = code.total_shard_count();
        let shard = proof.value().as_slice();
        let codeword = self.codewords.entry((proposer, *proof.root_hash()));
        let codeword = codeword.or_insert_with(|| vec![None; n]);
        if let Some(known) = &codeword[at] {
            return **known == *shard;
        }

        let is_as_long = codeword
            .iter()
            .flatten()
            .all(|held| held.len() == shard.len());
        if !is_as_long || proof.index() != at || !proof.validate(n) {
            return false;
        }

        codeword[at] = Some(shard.into());
        if codeword.iter().flatten().count() == code.data_shard_count() {
            let filled = code.reconstruct_shards(codeword);
            filled.expect("there must be enough non-empty shards of equal length to decode");
        }
        true
    }

    pub(super) fn held_bytes(&self) -> usize {
        let all = self.codewords.values().flatten();
        all.map(|shard| size_of::<Shard>() + shard.as_deref().map_or(0, <[u8]>::len))
            .sum()
    }
}
