//! A bounded map that evicts its oldest digest first.

use std::collections::{BTreeMap, VecDeque};

use consortium_crypto::Digest;

/// The most recently inserted digests, each with a value.
#[derive(Clone, Debug)]
pub(super) struct RecentDigests<V = ()> {
    words: BTreeMap<Digest, V>,
    /// The insertion order. It may still list digests that have been removed.
    order: VecDeque<Digest>,
}

impl<V> Default for RecentDigests<V> {
    fn default() -> Self {
        Self {
            words: BTreeMap::new(),
            order: VecDeque::new(),
        }
    }
}

impl<V> RecentDigests<V> {
    pub(super) fn contains(&self, digest: &Digest) -> bool {
        self.words.contains_key(digest)
    }

    pub(super) fn get_mut(&mut self, digest: &Digest) -> Option<&mut V> {
        self.words.get_mut(digest)
    }

    /// Inserts `digest` unless it is present, and evicts the oldest entries beyond `most`.
    pub(super) fn insert(&mut self, digest: Digest, word: V, most: usize) {
        if self.contains(&digest) {
            return;
        }
        self.words.insert(digest, word);
        self.order.push_back(digest);
        while self.order.len() > most {
            if let Some(oldest) = self.order.pop_front() {
                self.words.remove(&oldest);
            }
        }
    }

    /// Removes `digest`, and returns whether it was present.
    pub(super) fn remove(&mut self, digest: &Digest) -> bool {
        self.words.remove(digest).is_some()
    }
}
