//! An in-memory Merkle map, which can prove a key's value or its absence under one root digest.
//!
//! The map is a persistent PATRICIA trie (Morrison, 1968), also known as a crit-bit tree, hashed
//! with BLAKE3. A key's *path* is its digest. Each branch tests the first bit in which the paths
//! below it differ, and its hash covers that bit index. Following a key's bits therefore leads to
//! exactly one leaf, which is either the key's own or proves that the key is absent.
//!
//! Branches are slots in one array that all versions share (`nodes`), and hold the hashes of their
//! children, so a change reads no sibling. Subtrees of up to six entries are packed into
//! *buckets*. An entry then takes about 95 bytes besides its key and value. A block's edits are
//! sorted, walk down together, and are hashed level by level (`update`). An application
//! can keep the same trie in another layout, for example on disk ([`trie`]).
//!
//! Invariants:
//! - The trie's shape depends only on the set of keys, so the root depends only on the contents.
//!   Tested by `the_root_is_a_function_of_the_contents`.
//! - Bit indexes strictly increase from the root down. Tested by `it_does_what_a_plain_map_does`.

mod bucket;
mod hash;
mod iter;
mod jobs;
mod nodes;
mod proof;
pub mod trie;
mod update;
mod value_cache;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::Digest;

use self::bucket::{Bucket, Entry};
pub use self::hash::value_digest;
use self::hash::{empty_hash, key_paths, side};
pub use self::iter::{Entries, Pieces};
use self::nodes::Root;
pub use self::proof::{MapProof, PROOF_BYTES_MAX, ProofError};
use self::trie::last_edits;
pub(crate) use self::trie::{Edit, key_path};
use self::update::{Scratch, Size, update};
use self::value_cache::ValueCache;
use super::Change;
use super::read::Bound;

/// The maximum length of a key in bytes. Decoders reject longer keys.
pub const KEY_BYTES_MAX: usize = 1024;

/// The maximum length of a value in bytes. Decoders reject longer values.
pub const VALUE_BYTES_MAX: usize = 128 * 1024;

/// The limits of a key.
pub const KEY: Bound = Bound {
    field: "key",
    min: 1,
    max: KEY_BYTES_MAX,
};
/// The limits of a value.
pub const VALUE: Bound = Bound {
    field: "value",
    min: 0,
    max: VALUE_BYTES_MAX,
};

/// The number of edits that walk down together. Their paths fit in the processor's cache, and
/// readers wait only while the nodes of one such group are stored.
const EDITS_AT_ONCE: usize = if cfg!(test) { 16 } else { 64 };

/// A Merkle map. Cloning it takes constant time, and the clone is an independent snapshot.
#[derive(Clone, Debug, Default)]
pub struct Map {
    root: Option<Arc<Root>>,
    size: Size,
    value_cache: ValueCache,
}

impl Map {
    /// Creates an empty map.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of keys.
    pub fn len(&self) -> u64 {
        self.size.count
    }

    /// Returns whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// Returns the total size of all keys and values.
    pub fn bytes(&self) -> u64 {
        self.size.bytes
    }

    /// Returns the value of `key`. A short value is copied into a cache that lasts until the map
    /// changes or is dropped, so prefer [`Map::read`] for a map that lives for a long time.
    pub fn get(&self, key: &[u8]) -> Option<&Bytes> {
        let path = key_path(key);
        self.find(&path, |bucket, entry| {
            self.value_cache.get(&path, || bucket.value(entry))
        })
    }

    /// Like [`Map::get`], but returns a slice. It fills the same cache.
    pub fn value(&self, key: &[u8]) -> Option<&[u8]> {
        self.get(key).map(|value| &value[..])
    }

    /// Returns the value of `key` without caching it. A short value is copied.
    pub fn read(&self, key: &[u8]) -> Option<Bytes> {
        self.value_at(&key_path(key))
    }

    /// Returns the value of the key whose digest is `path`, without caching it.
    pub(crate) fn value_at(&self, path: &Digest) -> Option<Bytes> {
        self.find(path, Bucket::value)
    }

    /// Returns the length of the value of the key whose digest is `path`.
    pub(crate) fn value_bytes_at(&self, path: &Digest) -> Option<usize> {
        self.find(path, |_, entry| entry.value.len())
    }

    fn find<T>(&self, path: &Digest, read: impl FnOnce(&Bucket, &Entry<'_>) -> T) -> Option<T> {
        let root = self.root.as_ref()?;
        let nodes = root.arena.read();
        let bucket = nodes.descend(root.id, path, |_| ());
        let entry = bucket.entries().find(|entry| *entry.path == path.0)?;
        Some(read(bucket, &entry))
    }

    /// Loads the paths of a few dozen `keys` into the processor's cache, which is much faster than
    /// waiting for each path when its key is looked up.
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        if let Some(root) = &self.root {
            let paths = key_paths(keys);
            root.arena.read().prefetch(root.id, paths.iter());
        }
    }

    /// Sets the value of `key`, and returns the previous value.
    pub fn insert(&mut self, key: Bytes, value: Bytes) -> Option<Bytes> {
        self.replace(&key, Some(&value))
    }

    /// Removes `key`, and returns its value.
    pub fn remove(&mut self, key: &[u8]) -> Option<Bytes> {
        self.replace(key, None)
    }

    /// Sets each key to its value, or removes it if the value is `None`. If a key appears several
    /// times, its last change wins. This is much faster than one [`Map::insert`] for each key,
    /// because every call hashes the paths that it has changed.
    pub fn change_all(&mut self, changes: &[Change]) {
        self.apply(&Edit::all(changes));
    }

    fn replace(&mut self, key: &[u8], value: Option<&[u8]>) -> Option<Bytes> {
        let change = [(key, value)];
        let edits = Edit::all(&change);
        let before = self.value_at(&edits[0].path);
        self.apply(&edits);
        before
    }

    /// Applies `edits`. If several have the same key, the last one wins.
    pub fn apply(&mut self, edits: &[Edit<'_>]) {
        let mut scratch = Scratch::new(edits.len().min(EDITS_AT_ONCE));
        for edits in last_edits(edits.iter()).chunks(EDITS_AT_ONCE) {
            let root = update(self.root.as_deref(), edits, &mut self.size, &mut scratch);
            self.root = root.map(Arc::new);
        }

        self.value_cache = ValueCache::default();
    }

    /// Returns the root digest.
    pub fn root(&self) -> Digest {
        self.root.as_ref().map_or_else(empty_hash, |root| root.hash)
    }

    /// Returns a proof of the value or the absence of `key` under [`Map::root`].
    pub fn prove(&self, key: &[u8]) -> MapProof {
        let path = key_path(key);
        let Some(root) = &self.root else {
            return MapProof::nothing(path);
        };

        let mut steps = Vec::new();
        let bucket = Bucket::clone(root.arena.read().descend(root.id, &path, |branch| {
            let other = branch.child_hash(1 - side(&path, branch.bit()));
            steps.push((branch.bit(), Digest(*other)));
        }));

        let found = bucket::prove(&Vec::from_iter(bucket.entries()), &path, &mut steps);
        if found.path() == path {
            return MapProof::present(bucket.value(&found), steps);
        }
        MapProof::other(path, found.path(), Digest(*found.digest), steps)
    }

    /// Splits the map into subtrees, in the order of the keys' digests. Each subtree is as large as
    /// possible without exceeding `most` bytes. The size of an entry is its key, its value and
    /// `overhead` extra bytes. An entry that alone exceeds the limit forms its own subtree.
    pub fn pieces(&self, overhead: u64, most: usize) -> Pieces {
        Pieces::new(self.root.as_ref(), overhead, most as u64)
    }

    /// Returns all entries in the order of their keys' digests. Later changes to the map do not
    /// affect the iterator.
    pub fn entries(&self) -> Entries {
        Entries::new(self.root.as_ref())
    }
}
