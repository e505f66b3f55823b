//! A Merkle map of digests whose lowest subtrees are on disk. It has the same roots and proofs as a
//! [`Map`](consortium_application::map::Map) with the same contents, and needs about a tenth of
//! its memory.
//!
//! The upper levels are a binary trie in memory (`node`). Each of its leaves stands for about 85
//! entries, which are in one page of the member's store (`page`). Paths are random, so nearly every
//! change reaches another page. A leaf therefore keeps its last few changes in memory, and its page
//! is rewritten only when there are too many (`leaf`). The trie itself is saved in *groups* of
//! several hundred leaves, which are read on first use (`saved`).
//!
//! Invariants:
//! - The division into groups, leaves and pending changes is local to a member, and affects no root
//!   or proof. Tested by `every_version_has_the_roots_and_proofs_of_the_map_in_memory`.

mod builder;
mod cache;
mod group;
mod hashing;
mod leaf;
mod node;
mod page;
mod patch;
mod saved;
mod update;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use consortium_application::Change;
use consortium_application::map::MapProof;
use consortium_application::map::trie::{Edit, empty_hash, key_path, last_edits, side};
use consortium_crypto::Digest;

pub(crate) use self::builder::Builder;
pub(crate) use self::cache::MapCache;
use self::node::{Node, Subtree};
pub(crate) use self::saved::{GROUP, SavedGroups};
use crate::merkle::workers;

/// Stands for the hash of an empty subtree, and for the digest of a removed value. Finding an input
/// with this hash is infeasible.
const ABSENT: Digest = Digest::ZERO;

/// The size that each value has in [`PagedMap::bytes`]. Results of formats 1 and 2 depend on it.
pub(crate) const DIGEST_BYTES: u64 = 32;

/// The path of a key, and the digest of its value.
type Entry = [[u8; 32]; 2];

/// One version of the map. Cloning it takes constant time. A method that cannot read a page unwinds
/// through `saving::unreadable`.
#[derive(Clone, Debug)]
pub(crate) struct PagedMap {
    top: Subtree,
    bytes: u64,
    /// The number of changes that created this version, which estimates the work of dropping it.
    changes_count: usize,
}

impl Default for PagedMap {
    fn default() -> Self {
        Self::new(Subtree::EMPTY.into_groups(), 0)
    }
}

impl Drop for PagedMap {
    fn drop(&mut self) {
        if !self.top.is_shared() {
            let top = std::mem::replace(&mut self.top, Subtree::EMPTY);
            workers::drop_later(self.changes_count, || top.drop_by_levels());
        }
    }
}

impl PagedMap {
    fn new(top: Subtree, bytes: u64) -> Self {
        Self {
            top,
            bytes,
            changes_count: 0,
        }
    }

    pub(crate) fn len(&self) -> u64 {
        self.top.count
    }

    /// Returns the total size of all keys and digests.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn root(&self) -> Digest {
        if self.top.count == 0 {
            return empty_hash();
        }
        self.top.hash
    }

    /// Sets each key to its value, or removes it. If a key appears several times, its last change
    /// wins.
    pub(crate) fn apply(&mut self, changes: &[Change], cache: &MapCache) {
        if changes.is_empty() {
            return;
        }

        let share = changes.len().div_ceil(workers::count(changes.len()));
        let edits = workers::map(changes.len(), changes.chunks(share).collect(), Edit::all);
        let edits = last_edits(edits.iter().flatten());

        let (top, added_bytes) = update::update(&self.top, 0, &edits, cache);
        self.top = top;
        self.bytes = self.bytes.strict_add_signed(added_bytes);
        cache.write_overflow();
    }

    /// Applies `changes`, and then the change that `job` returns. If there are workers, `job` runs
    /// at the same time as the others are applied.
    pub(crate) fn apply_beside(
        &mut self,
        mut changes: Vec<Change>,
        cache: &MapCache,
        job: impl FnOnce() -> Change + Send,
    ) {
        let count = changes.len();
        self.changes_count = count;
        if workers::count(count) == 1 {
            changes.push(job());
            return self.apply(&changes, cache);
        }

        let (last, ()) = workers::join(count, job, || {
            self.apply(&changes, cache);
            drop(changes);
        });
        self.apply(&[last], cache);
    }

    /// Returns a proof of the value or the absence of `key`. The caller supplies the key's `value`.
    pub(crate) fn prove_with(&self, key: &[u8], value: Option<Bytes>) -> MapProof {
        let path = key_path(key);
        if self.top.count == 0 {
            return MapProof::nothing(path);
        }

        let mut steps = Vec::new();
        let mut subtree = &self.top;
        let mut depth = 0;
        let [found, digest] = loop {
            match &subtree.node {
                Node::Empty => unreachable!("a proof must not enter an empty subtree"),
                Node::Group(group) => subtree = group.content(),
                Node::Leaf(leaf) => break leaf.open().prove(&path, &mut steps),
                Node::Branch(sides) => {
                    let hashes = [sides[0].hash, sides[1].hash];
                    subtree = &sides[take_step(&path, depth, hashes, &mut steps)];
                    depth += 1;
                }
            }
        };

        if found == path.0 {
            return MapProof::present(value.unwrap_or_default(), steps);
        }
        MapProof::other(path, Digest(found), Digest(digest), steps)
    }
}

/// Returns the side on which the proof for `path` continues at `bit`. If neither side is empty, the
/// Merkle trie has a branch here, which is added to `steps`.
fn take_step(path: &Digest, bit: u8, hashes: [Digest; 2], steps: &mut Vec<(u8, Digest)>) -> usize {
    if let Some(empty) = hashes.iter().position(|hash| *hash == ABSENT) {
        return 1 - empty;
    }

    let taken = side(path, bit);
    steps.push((bit, hashes[1 - taken]));
    taken
}

/// Splits sorted entries, whose paths agree before `bit`, by that bit.
fn split(entries: &[Entry], bit: u8) -> (&[Entry], &[Entry]) {
    entries.split_at(entries.partition_point(|[path, _]| side(&Digest(*path), bit) == 0))
}
