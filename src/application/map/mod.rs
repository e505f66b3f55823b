//! An in-memory Merkle map, which can prove a key's value or its absence under one root digest.
//!
//! The map is a persistent PATRICIA trie (Morrison, 1968), also known as a crit-bit tree, hashed
//! with BLAKE3. A key's *path* is its digest. Each branch tests the first bit in which the paths
//! below it differ, and its hash covers that bit index. Following a key's bits therefore leads to
//! exactly one leaf, which is either the key's own or proves that the key is absent.
//!
//! To save memory, subtrees of up to eight short entries are packed into one allocation, called a
//! *part*. An entry then takes about 70 bytes besides its key and value. Parts are hashed when they
//! change, and the branches above them only when the root is requested.
//!
//! Invariants:
//! - The trie's shape depends only on the set of keys, so the root depends only on the contents.
//! - Bit indexes strictly increase from the root down.

mod node;
mod part;
mod proof;
mod value_cache;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use consortium_crypto::Digest;

pub use self::node::value_digest;
pub(crate) use self::node::{Edit, ValueRef, key_path};
use self::node::{Node, Trie, empty_hash, merge, side, stored_digest};
pub use self::proof::{MapProof, PROOF_BYTES_MAX, ProofError};
use self::value_cache::ValueCache;
use super::read::Bound;

/// The maximum length of a key in bytes. Decoders reject longer keys.
pub const KEY_BYTES_MAX: usize = 1024;

/// The maximum length of a value in bytes. Decoders reject longer values.
pub const VALUE_BYTES_MAX: usize = 128 * 1024;

pub(crate) const KEY: Bound = Bound {
    field: "key",
    min: 1,
    max: KEY_BYTES_MAX,
};
pub(crate) const VALUE: Bound = Bound {
    field: "value",
    min: 0,
    max: VALUE_BYTES_MAX,
};

/// A Merkle map. Cloning it takes constant time, and the clone is an independent snapshot.
#[derive(Clone, Debug, Default)]
pub struct Map {
    root: Option<Node>,
    value_cache: ValueCache,
}

impl Map {
    /// Creates an empty map.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of keys.
    pub fn len(&self) -> u64 {
        self.root.as_ref().map_or(0, Node::count)
    }

    /// Returns whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// Returns the total size of all keys and values.
    pub fn bytes(&self) -> u64 {
        self.root.as_ref().map_or(0, Node::bytes)
    }

    /// Returns the value of `key`. A short value is copied into a cache that lasts until the map
    /// changes, so prefer [`Map::value`] if a slice is enough.
    pub fn get(&self, key: &[u8]) -> Option<&Bytes> {
        let path = key_path(key);
        Some(match self.value_at(&path, key)? {
            ValueRef::Slice(value) => self.value_cache.get(&path, value),
            ValueRef::Shared(value) => value,
        })
    }

    /// Returns the value of `key` as a slice, without copying.
    pub fn value(&self, key: &[u8]) -> Option<&[u8]> {
        Some(match self.value_at(&key_path(key), key)? {
            ValueRef::Slice(value) => value,
            ValueRef::Shared(value) => value,
        })
    }

    /// Returns the value of `key`, whose digest `path` the caller has already computed.
    pub(crate) fn value_at(&self, path: &Digest, key: &[u8]) -> Option<ValueRef<'_>> {
        self.root.as_ref()?.value(path, key)
    }

    /// Sets the value of `key`, and returns the previous value.
    pub fn insert(&mut self, key: Bytes, value: Bytes) -> Option<Bytes> {
        self.replace(key, Some(value))
    }

    /// Removes `key`, and returns its value.
    pub fn remove(&mut self, key: &[u8]) -> Option<Bytes> {
        self.replace(Bytes::copy_from_slice(key), None)
    }

    fn replace(&mut self, key: Bytes, value: Option<Bytes>) -> Option<Bytes> {
        let path = key_path(&key);
        let before = self.value_at(&path, &key).map(ValueRef::to_bytes);
        self.apply(vec![Edit::new(path, key, value)]);
        before
    }

    /// Applies `edits` in one pass. If several have the same key, the last one wins.
    pub(crate) fn apply(&mut self, mut edits: Vec<Edit>) {
        edits.sort_by_key(|edit| edit.path);
        edits.dedup_by(|later, kept| {
            let is_same = later.path == kept.path;
            if is_same {
                std::mem::swap(later, kept);
            }
            is_same
        });
        self.root = merge(self.root.as_ref(), &edits);
        self.value_cache = ValueCache::default();
    }

    /// Returns the root digest. Only nodes that have changed since the last call are hashed.
    pub fn root(&self) -> Digest {
        self.root.as_ref().map_or_else(empty_hash, Node::hash)
    }

    /// Returns a proof of the value or the absence of `key` under [`Map::root`].
    pub fn prove(&self, key: &[u8]) -> MapProof {
        self.prove_with(key, None)
    }

    /// Like [`Map::prove`], for a map that stores only digests. The caller supplies the key's
    /// `value`.
    pub(crate) fn prove_with(&self, key: &[u8], value: Option<Bytes>) -> MapProof {
        let path = key_path(key);
        let Some(root) = &self.root else {
            return MapProof::nothing(path);
        };
        let (mut trie, mut steps) = (Trie::new(root), Vec::new());
        while let Some((bit, [low, high])) = trie.fork() {
            let (taken, other) = match side(&path, bit) {
                0 => (low, high),
                _ => (high, low),
            };
            steps.push((bit, other.hash()));
            trie = taken;
        }
        let is_digest = trie.is_digest();
        let (found, held) = trie
            .take_first()
            .expect("a subtree without a branch must have one entry");
        if found == key {
            return MapProof::present(value.unwrap_or(held), steps);
        }
        MapProof::other(
            path,
            key_path(&found),
            stored_digest(&held, is_digest),
            steps,
        )
    }

    /// Splits the map into subtrees, in the order of the keys' digests. Each subtree is as large as
    /// possible without exceeding `most` bytes. The size of an entry is its key, its value and
    /// `overhead` extra bytes. An entry that alone exceeds the limit forms its own subtree.
    pub fn pieces(&self, overhead: u64, most: usize) -> Pieces {
        Pieces {
            todo: self.root.iter().map(Trie::new).collect(),
            overhead,
            most: most as u64,
        }
    }

    /// Returns all entries in the order of their keys' digests. Later changes to the map do not
    /// affect the iterator.
    pub fn entries(&self) -> Entries {
        Entries {
            todo: self.root.iter().map(Trie::new).collect(),
        }
    }
}

/// An iterator over the subtrees of a map, created by [`Map::pieces`].
#[derive(Clone, Debug)]
pub struct Pieces {
    todo: Vec<Trie>,
    overhead: u64,
    most: u64,
}

impl Iterator for Pieces {
    type Item = Entries;
    fn next(&mut self) -> Option<Entries> {
        loop {
            let trie = self.todo.pop()?;
            let is_long = trie.weight(self.overhead) > self.most;
            match trie.fork().filter(|_| is_long) {
                Some((_, [low, high])) => self.todo.extend([high, low]),
                None => return Some(Entries { todo: vec![trie] }),
            }
        }
    }
}

/// An iterator over the entries of a map, in the order of their keys' digests.
#[derive(Clone, Debug)]
pub struct Entries {
    /// The stack of subtrees to visit. The depth of the trie limits it to 257 entries.
    todo: Vec<Trie>,
}

impl Iterator for Entries {
    type Item = (Bytes, Bytes);
    fn next(&mut self) -> Option<(Bytes, Bytes)> {
        loop {
            if let Some(entry) = self.todo.last_mut()?.take_first() {
                return Some(entry);
            }
            let done = self.todo.pop()?;
            if let Some((_, [low, high])) = done.fork() {
                self.todo.extend([high, low]);
            }
        }
    }
}
