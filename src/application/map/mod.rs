//! The authenticated map: keys and values in memory under one root digest.
//!
//! Source: PATRICIA (Morrison, 1968), binary tries also known as crit-bit, with BLAKE3 over each
//! node. In: keys and values. Out: roots, [`MapProof`]s, entries in path order.
//! Holds: the shape is a function of the set of keys alone, so the root is one of the contents;
//! bits grow on the way down; a clone costs one count and shares everything.
//! Elsewhere: what keys mean (`kv`), which roots stay provable (`kv`).
//!
//! A path is the digest of a key. A branch names the first bit in which the paths below it differ
//! and its hash binds that bit, so a walk by one key's bits ends at one leaf: the key's own, or
//! proof that the key is absent.
//!
//! The trie ends in parts: up to eight neighbours in one allocation, with the hashes of the forks
//! between them. So an entry costs about 70 bytes besides its key and value. Parts are hashed when
//! they change, what is above them when a root is asked for, along changed nodes.

mod lent;
mod node;
mod part;
mod proof;

#[cfg(test)]
mod tests;

use bytes::Bytes;

use self::lent::Lent;
pub use self::node::value_digest;
pub(crate) use self::node::{Edit, ValueRef, key_path};
use self::node::{Node, Trie, empty_hash, held_digest, merge, side};
pub use self::proof::{MapProof, PROOF_BYTES_MAX, ProofError};
use super::read::Bound;
use crate::crypto::Digest;

/// Longest key in bytes; a longer one is refused where it is decoded.
pub const KEY_BYTES_MAX: usize = 1024;

/// Longest value in bytes; a longer one is refused where it is decoded.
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

/// A map with a root digest, whose clones are snapshots that cost nothing.
#[derive(Clone, Debug, Default)]
pub struct Map {
    root: Option<Node>,
    lent: Lent,
}

impl Map {
    /// An empty map.
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of keys.
    pub fn len(&self) -> u64 {
        self.root.as_ref().map_or(0, Node::count)
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// Bytes of all keys and values.
    pub fn bytes(&self) -> u64 {
        self.root.as_ref().map_or(0, Node::bytes)
    }

    /// The value of `key`. A short one is copied, and the copy stays until the map changes; where
    /// its bytes do, [`Map::value`] costs less.
    pub fn get(&self, key: &[u8]) -> Option<&Bytes> {
        let path = key_path(key);
        Some(match self.value_at(&path, key)? {
            ValueRef::Slice(value) => self.lent.get(&path, value),
            ValueRef::Shared(value) => value,
        })
    }

    /// The bytes of the value of `key`.
    pub fn value(&self, key: &[u8]) -> Option<&[u8]> {
        Some(match self.value_at(&key_path(key), key)? {
            ValueRef::Slice(value) => value,
            ValueRef::Shared(value) => value,
        })
    }

    /// The value of `key`, whose path is `path`.
    pub(crate) fn value_at(&self, path: &Digest, key: &[u8]) -> Option<ValueRef<'_>> {
        self.root.as_ref()?.value(path, key)
    }

    /// Sets the value of `key` and gives the one before.
    pub fn insert(&mut self, key: Bytes, value: Bytes) -> Option<Bytes> {
        self.replace(key, Some(value))
    }

    /// Removes `key` and gives its value.
    pub fn remove(&mut self, key: &[u8]) -> Option<Bytes> {
        self.replace(Bytes::copy_from_slice(key), None)
    }

    fn replace(&mut self, key: Bytes, value: Option<Bytes>) -> Option<Bytes> {
        let path = key_path(&key);
        let before = self.value_at(&path, &key).map(ValueRef::to_bytes);
        self.apply(vec![Edit::new(path, key, value)]);
        before
    }

    /// Does all `edits` at once; of several with one key the last one counts.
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
        self.lent = Lent::default();
    }

    /// The digest of the contents; hashes what changed since it was last asked for.
    pub fn root(&self) -> Digest {
        self.root.as_ref().map_or_else(empty_hash, Node::hash)
    }

    /// A proof of the value of `key`, or of its absence, under [`Map::root`].
    pub fn prove(&self, key: &[u8]) -> MapProof {
        self.prove_with(key, None)
    }

    /// As [`Map::prove`]; `value` is that of `key`, where the map holds only its digest.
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
        let (found, held) = trie.take_first().expect("what has no fork is an entry");
        if found == key {
            return MapProof::present(value.unwrap_or(held), steps);
        }
        MapProof::other(path, key_path(&found), held_digest(&held, is_digest), steps)
    }

    /// The entries in path order, cut into the largest parts of the trie that have at most `most`
    /// bytes, where an entry counts its key, its value and `overhead`; one that is longer by itself
    /// is a piece of its own.
    pub fn pieces(&self, overhead: u64, most: usize) -> Pieces {
        Pieces {
            todo: self.root.iter().map(Trie::new).collect(),
            overhead,
            most: most as u64,
        }
    }

    /// Every key and value in path order, of the map as it is now, whatever happens to it later.
    pub fn entries(&self) -> Entries {
        Entries {
            todo: self.root.iter().map(Trie::new).collect(),
        }
    }
}

/// The entries of one state of a map, in pieces that follow its shape.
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

/// The entries of one state of a map, in the order of their keys' digests.
#[derive(Clone, Debug)]
pub struct Entries {
    /// What is still to be visited, the next on top; as deep as the trie, at most 257.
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
