//! Scans of a handler's state in key order.
//!
//! The Merkle map is ordered by the digests of its keys, so scans need an index. The first scan
//! builds it, so that a handler that never scans pays nothing for it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::OnceLock;

use bytes::Bytes;

use super::Kv;

/// The keys of a state in ascending order.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyIndex(OnceLock<BTreeSet<Bytes>>);

impl KeyIndex {
    /// Notes that `key` has been set or removed.
    pub(super) fn update(&mut self, key: &Bytes, exists: bool) {
        if let Some(keys) = self.0.get_mut() {
            update(keys, key, exists);
        }
    }

    pub(super) fn keys(&self, kv: &Kv) -> &BTreeSet<Bytes> {
        self.0.get_or_init(|| {
            let mut keys = kv.map().entries().map(|(key, _)| key).collect();
            for (key, value) in &kv.changes {
                update(&mut keys, key, value.is_some());
            }
            keys
        })
    }
}

fn update(keys: &mut BTreeSet<Bytes>, key: &Bytes, exists: bool) {
    if exists {
        keys.insert(key.clone());
    } else {
        keys.remove(key);
    }
}

/// An iterator over the keys and values in a range, including the operation's own writes.
pub(super) struct Scan<'a> {
    pub(super) kv: &'a Kv,
    pub(super) keys: &'a BTreeSet<Bytes>,
    pub(super) writes: &'a BTreeMap<Bytes, Option<Bytes>>,
    /// The bounds of the keys that have not been visited.
    pub(super) start: Bound<Bytes>,
    pub(super) end: Bound<Bytes>,
}

impl Scan<'_> {
    /// Returns the remaining range, or `None` if its ends have met, for which `range` can panic.
    fn remaining(&self) -> Option<(Bound<&Bytes>, Bound<&Bytes>)> {
        if let (Bound::Included(start) | Bound::Excluded(start), Bound::Excluded(end)) =
            (&self.start, &self.end)
            && start >= end
        {
            return None;
        }
        Some((self.start.as_ref(), self.end.as_ref()))
    }

    fn entry(&self, key: Bytes) -> Option<(Bytes, Bytes)> {
        let value = match self.writes.get(&key) {
            Some(written) => written.clone(),
            None => self.kv.value(&key),
        };
        Some((key, value?))
    }
}

impl Iterator for Scan<'_> {
    type Item = (Bytes, Bytes);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let range = self.remaining()?;
            let stored = self.keys.range::<Bytes, _>(range).next();
            let written = self.writes.range::<Bytes, _>(range).next();
            let key = stored
                .into_iter()
                .chain(written.map(|(key, _)| key))
                .min()?
                .clone();

            self.start = Bound::Excluded(key.clone());
            if let Some(entry) = self.entry(key) {
                return Some(entry);
            }
        }
    }
}

impl DoubleEndedIterator for Scan<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        loop {
            let range = self.remaining()?;
            let stored = self.keys.range::<Bytes, _>(range).next_back();
            let written = self.writes.range::<Bytes, _>(range).next_back();
            let key = stored
                .into_iter()
                .chain(written.map(|(key, _)| key))
                .max()?
                .clone();

            self.end = Bound::Excluded(key.clone());
            if let Some(entry) = self.entry(key) {
                return Some(entry);
            }
        }
    }
}

/// Returns the end of the range of the keys that start with `prefix`.
pub(super) fn prefix_end(prefix: &[u8]) -> Bound<Bytes> {
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
        return Bound::Unbounded;
    };

    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Bound::Excluded(end.into())
}
