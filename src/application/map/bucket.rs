//! A *bucket* is a small subtree at the bottom of the trie, packed into one immutable allocation.
//!
//! It stores no hashes of leaves or branches. Computing those again in vector lanes when the bucket
//! changes costs about as much as fetching them would, and saves a third of the map's memory.
//!
//! The layout is the number of entries (u8) and each entry's path and value digest, in path order.
//! The entries' lengths (two u32), keys and values follow in the same order.

use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_lanes::Region;

use super::hash::{branch_hash, first_difference, leaf_hash, side};

/// The maximum number of entries in a bucket. With a higher limit, each change hashes more. With a
/// lower one, the trie needs more branches.
pub(super) const ENTRIES_MAX: usize = 6;

/// The maximum size of the key and value of an entry that shares its bucket. A longer entry is
/// alone, so that it is not copied when a neighbour changes.
const SHARED_BYTES_MAX: usize = 256;

#[derive(Clone, Debug)]
pub(super) struct Bucket(Arc<[u8]>);

/// An entry of the map.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The digest of the key.
    pub path: &'a [u8; 32],
    /// The digest of the value.
    pub digest: &'a [u8; 32],
    /// The key, which no hash depends on directly.
    pub key: &'a [u8],
    /// The value, which no hash depends on directly.
    pub value: &'a [u8],
}

impl Entry<'_> {
    pub(super) fn path(&self) -> Digest {
        Digest(*self.path)
    }

    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }

    pub(super) fn is_long(&self) -> bool {
        self.bytes() > SHARED_BYTES_MAX
    }
}

/// Returns whether `entries` may form one bucket.
pub(super) fn fits(entries: &[Entry<'_>]) -> bool {
    entries.len() == 1 || entries.len() <= ENTRIES_MAX && !entries.iter().any(Entry::is_long)
}

/// Returns the bit of the top branch above `entries`, and the number of entries on its low side.
/// Returns `None` for a single entry. The entries must be sorted by path.
pub(super) fn fork(entries: &[Entry<'_>]) -> Option<(u8, usize)> {
    let [first, .., last] = entries else {
        return None;
    };

    let bit = first_difference(&first.path(), &last.path());
    let bit = bit.expect("different entries must have different paths");
    let low_count = entries.partition_point(|entry| side(&entry.path(), bit) == 0);
    Some((bit, low_count))
}

/// Returns the hash of the subtree that consists of `entries`.
pub(super) fn hash_of(entries: &[Entry<'_>]) -> Digest {
    let Some((bit, low_count)) = fork(entries) else {
        return leaf_hash(&entries[0].path(), &Digest(*entries[0].digest));
    };

    let (low, high) = entries.split_at(low_count);
    branch_hash(bit, [&hash_of(low), &hash_of(high)])
}

/// Adds the steps of the proof for `path` within `entries`, and returns the entry at their end.
pub fn prove<'a>(
    mut entries: &[Entry<'a>],
    path: &Digest,
    steps: &mut Vec<(u8, Digest)>,
) -> Entry<'a> {
    while let Some((bit, low_count)) = fork(entries) {
        let (low, high) = entries.split_at(low_count);
        let (taken, other) = match side(path, bit) {
            0 => (low, high),
            _ => (high, low),
        };
        steps.push((bit, hash_of(other)));
        entries = taken;
    }

    entries[0]
}

impl Bucket {
    /// Packs `entries`, which must be sorted by path and [fit](fits). `buffer` is temporary space.
    pub(super) fn new(entries: &[Entry<'_>], buffer: &mut Vec<u8>) -> Self {
        buffer.clear();
        buffer.push(entries.len() as u8);
        for entry in entries {
            buffer.extend_from_slice(entry.path);
            buffer.extend_from_slice(entry.digest);
        }

        for entry in entries {
            for length in [entry.key.len(), entry.value.len()] {
                let length = u32::try_from(length).expect("a key or value must be under 4 GiB");
                buffer.extend_from_slice(&length.to_le_bytes());
            }
            buffer.extend_from_slice(entry.key);
            buffer.extend_from_slice(entry.value);
        }

        Self(buffer[..].into())
    }

    pub(super) fn len(&self) -> usize {
        self.0[0].into()
    }

    /// Returns whether this bucket and `other` together have few enough entries for one bucket.
    pub(super) fn can_join(&self, other: &Self) -> bool {
        self.len() + other.len() <= ENTRIES_MAX
    }

    /// Prefetches the part of the bucket that a change reads.
    pub(super) fn prefetch(&self) {
        let short = Region::of(&*self.0).first(ENTRIES_MAX * SHARED_BYTES_MAX);
        short.with_counts().prefetch();
    }

    /// Prefetches the part of the bucket that is read when it is dropped.
    pub(super) fn prefetch_counts(&self) {
        Region::of(&*self.0).first(0).with_counts().prefetch();
    }

    /// Returns the entries in path order.
    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let (digests, mut rest) = self.0[1..].split_at(self.len() * 64);
        let pairs = digests.as_chunks::<32>().0.as_chunks::<2>().0;

        pairs.iter().map(move |[path, digest]| {
            let lengths = rest.split_first_chunk();
            let (&[a, b, c, d, e, f, g, h], after) = lengths.expect("an entry must have lengths");
            let (key, after) = after.split_at(u32::from_le_bytes([a, b, c, d]) as usize);
            let (value, after) = after.split_at(u32::from_le_bytes([e, f, g, h]) as usize);
            rest = after;

            Entry {
                path,
                digest,
                key,
                value,
            }
        })
    }

    /// Returns the value of `entry`, which must be in this bucket. A long value is shared, and a
    /// short one is copied so that it does not keep its neighbours in memory.
    pub(super) fn value(&self, entry: &Entry<'_>) -> Bytes {
        if entry.is_long() {
            Bytes::from_owner(Arc::clone(&self.0)).slice_ref(entry.value)
        } else {
            Bytes::copy_from_slice(entry.value)
        }
    }
}
