//! A set of key prefixes, which may contain each other.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;

#[derive(Debug, Default)]
pub(super) struct Prefixes(BTreeSet<Bytes>);

impl Prefixes {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds a copy of `prefix`, so that the set does not keep the page alive that it came from.
    pub(super) fn insert(&mut self, prefix: &[u8]) {
        if !self.0.contains(prefix) {
            self.0.insert(Bytes::copy_from_slice(prefix));
        }
    }

    /// Returns the shortest prefix in the set with which `key` begins.
    pub(super) fn around(&self, key: &[u8]) -> Option<&Bytes> {
        (1..=key.len()).find_map(|length| self.0.get(&key[..length]))
    }

    /// Returns whether some key begins both with `prefix` and with a prefix in the set.
    pub(super) fn overlaps(&self, prefix: &[u8]) -> bool {
        let mut later = self.0.range::<[u8], _>((Included(prefix), Unbounded));
        let has_longer = later.next().is_some_and(|other| other.starts_with(prefix));
        has_longer || self.around(prefix).is_some()
    }
}

impl<'a> FromIterator<&'a Bytes> for Prefixes {
    fn from_iter<I: IntoIterator<Item = &'a Bytes>>(prefixes: I) -> Self {
        Self(prefixes.into_iter().cloned().collect())
    }
}

/// Returns the first key after all keys that begin with `prefix`, if there is one.
pub(super) fn end_of(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat().into())
}
