//! The changed rows that have not been applied to the ordered tree yet.
//!
//! A put looks its rows up and sets them, which a hash table does fastest. Only the few operations
//! that scan a prefix need the rows in order, so the ordered index is brought up to date on demand.
//! Nothing that this module returns depends on the hash table's order.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Bound::{Included, Unbounded};

use bytes::{Bytes, BytesMut};
use consortium_application::Change;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use crate::merkle::tree::LEAF_BYTES_MAX;

/// The size of the buffers that short keys and bodies share.
const BUFFER_BYTES: usize = 32 << 10;

/// The latest change to each row.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    /// The rows in the order in which they were first set.
    rows: Vec<Change>,
    /// Each row's hash and its index in `rows`. Clients choose the keys, so the hash is keyed.
    by_hash: HashTable<(u64, usize)>,
    hasher: RandomState,
    /// The indexes of the rows that existed at the last scan.
    by_key: BTreeMap<Bytes, usize>,
}

impl Waiting {
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the change to the row `key`, which is `Some(&None)` for a removal.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        let hash = self.hasher.hash_one(key);
        let is_row = |&(other, index): &(u64, usize)| other == hash && self.rows[index].0 == key;
        let (_, index) = self.by_hash.find(hash, is_row)?;
        Some(&self.rows[*index].1)
    }

    pub(crate) fn insert(&mut self, key: Bytes, body: Option<Bytes>) {
        let hash = self.hasher.hash_one(&key[..]);
        let is_row = |&(other, index): &(u64, usize)| other == hash && self.rows[index].0 == key;
        match self.by_hash.entry(hash, is_row, |(hash, _)| *hash) {
            Entry::Occupied(entry) => self.rows[entry.get().1].1 = body,
            Entry::Vacant(entry) => {
                entry.insert((hash, self.rows.len()));
                self.rows.push((key, body));
            }
        }
    }

    /// Returns the changes to the rows that start with `prefix`, in key order.
    pub(crate) fn with_prefix(&mut self, prefix: &[u8]) -> impl Iterator<Item = &Change> {
        for (index, (key, _)) in self.rows.iter().enumerate().skip(self.by_key.len()) {
            self.by_key.insert(key.clone(), index);
        }

        let later = self.by_key.range::<[u8], _>((Included(prefix), Unbounded));
        let within = later.take_while(move |(key, _)| key.starts_with(prefix));
        within.map(|(_, index)| &self.rows[*index])
    }

    /// Removes all changes, and returns them in key order.
    pub(crate) fn take(&mut self) -> Vec<Change> {
        // Keep enough capacity for a similar block, but free the excess after a very large one.
        self.by_hash.clear();
        self.by_hash
            .shrink_to(2 * self.rows.len(), |(hash, _)| *hash);
        self.by_key.clear();

        let room = Vec::with_capacity(self.rows.len());
        let mut rows = std::mem::replace(&mut self.rows, room);
        rows.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        rows
    }
}

/// Allocates the keys and bodies of changed rows, which are all freed at about the same time.
#[derive(Debug, Default)]
pub(crate) struct RowBuffer(BytesMut);

impl RowBuffer {
    /// Returns the concatenation of `parts`.
    pub(crate) fn concat(&mut self, parts: &[&[u8]]) -> Bytes {
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        // A result can share a long value, and must not keep other rows in memory.
        if bytes > LEAF_BYTES_MAX {
            return parts.concat().into();
        }

        if self.0.capacity() < bytes {
            self.0 = BytesMut::with_capacity(BUFFER_BYTES);
        }
        for part in parts {
            self.0.extend_from_slice(part);
        }
        self.0.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn lookups_and_scans_between_changes_agree_with_an_ordered_map() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let (mut waiting, mut buffer) = (Waiting::default(), RowBuffer::default());
        for _ in 0..10 {
            let mut plain = BTreeMap::new();
            for step in 0..200_u8 {
                let key = buffer.concat(&[&[rng.random_range(0..9)], &[rng.random_range(0..9)]]);
                assert_eq!(waiting.get(&key), plain.get(&key));
                let body = rng.random_bool(0.8).then(|| buffer.concat(&[&[step; 90]]));
                waiting.insert(key.clone(), body.clone());
                plain.insert(key.clone(), body);
                if rng.random_bool(0.1) {
                    let rows = waiting
                        .with_prefix(&key[..1])
                        .map(|(key, body)| (key, body));
                    assert!(rows.eq(plain.iter().filter(|(other, _)| other[0] == key[0])));
                }
            }
            assert_eq!(waiting.take(), Vec::from_iter(plain));
            assert!(waiting.is_empty());
        }
    }
}
