//! A bounded map that evicts its oldest digest first.

use std::collections::{BTreeMap, VecDeque};

use consortium_crypto::Digest;

/// The most recently inserted digests, each with a value.
#[derive(Clone, Debug)]
pub(super) struct RecentDigests<V = ()> {
    values: BTreeMap<Digest, V>,
    /// The insertion order. It may still list digests that have been removed.
    order: VecDeque<Digest>,
}

impl<V> Default for RecentDigests<V> {
    fn default() -> Self {
        Self {
            values: BTreeMap::new(),
            order: VecDeque::new(),
        }
    }
}

impl<V> RecentDigests<V> {
    pub(super) fn contains(&self, digest: &Digest) -> bool {
        self.values.contains_key(digest)
    }

    pub(super) fn get_mut(&mut self, digest: &Digest) -> Option<&mut V> {
        self.values.get_mut(digest)
    }

    /// Inserts `digest` unless it is present. Evicts the oldest entries beyond the limit `most`.
    pub(super) fn insert(&mut self, digest: Digest, value: V, most: usize) {
        if self.contains(&digest) {
            return;
        }

        self.values.insert(digest, value);
        self.order.push_back(digest);

        while self.order.len() > most {
            if let Some(oldest) = self.order.pop_front() {
                self.values.remove(&oldest);
            }
        }
        assert!(
            self.values.len() <= most,
            "the map must stay within its bound"
        );
    }

    /// Removes `digest`, and returns whether it was present.
    pub(super) fn remove(&mut self, digest: &Digest) -> bool {
        self.values.remove(digest).is_some()
    }
}
