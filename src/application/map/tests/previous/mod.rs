//! A simple reference implementation of the map, with a reference-counted pointer for each node.
//! Tests compare roots, proofs and snapshot pieces with it, because those must never change.

mod node;
mod part;

use bytes::Bytes;
use consortium_crypto::Digest;

use self::node::{Edit, Node, Trie, merge, stored_digest};
use crate::Change;
use crate::map::MapProof;
use crate::map::hash::{empty_hash, key_path, side};

#[derive(Clone, Debug, Default)]
pub(super) struct Map {
    root: Option<Node>,
}

impl Map {
    pub(super) fn apply(&mut self, changes: &[Change]) {
        let edit = |(key, value): &Change| Edit::new(key_path(key), key.clone(), value.clone());
        let mut edits: Vec<Edit> = changes.iter().rev().map(edit).collect();
        edits.sort_by_key(|edit| edit.path);
        edits.dedup_by_key(|edit| edit.path);
        self.root = merge(self.root.as_ref(), &edits);
    }

    pub(super) fn root(&self) -> Digest {
        self.root.as_ref().map_or_else(empty_hash, Node::hash)
    }

    pub(super) fn prove(&self, key: &[u8]) -> MapProof {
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
        let (found, held) = trie.take_first().expect("one entry");
        if found == key {
            return MapProof::present(held, steps);
        }
        let digest = stored_digest(&held, is_digest);
        MapProof::other(path, key_path(&found), digest, steps)
    }

    pub(super) fn pieces(&self, overhead: u64, most: u64) -> Vec<Vec<(Bytes, Bytes)>> {
        let mut todo: Vec<Trie> = self.root.iter().map(Trie::new).collect();
        let mut pieces = Vec::new();
        while let Some(trie) = todo.pop() {
            match trie.fork().filter(|_| trie.weight(overhead) > most) {
                Some((_, [low, high])) => todo.extend([high, low]),
                None => pieces.push(entries(trie)),
            }
        }
        pieces
    }
}

fn entries(mut trie: Trie) -> Vec<(Bytes, Bytes)> {
    match trie.fork() {
        Some((_, sides)) => sides.map(entries).concat(),
        None => Vec::from_iter(trie.take_first()),
    }
}
