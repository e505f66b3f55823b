//! Looks up the ranges of removed keys, which `retired` maintains and explains.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;

use super::waiting::Waiting;
use crate::encoding::rows::{self, RETIRED};
use crate::merkle::tree::Tree;

/// Ranges compare only this many bytes of a key, so they cover all keys that begin alike.
pub(super) const BOUND_BYTES_MAX: usize = 128;

#[derive(Clone, Debug)]
pub(super) struct Range {
    pub(super) low: Bytes,
    /// The last key in the range.
    pub(super) high: Bytes,
    pub(super) number: u64,
}

impl Range {
    fn read(row: &Bytes, body: &Bytes) -> Self {
        let (number, low) = body
            .split_first_chunk()
            .expect("a stored range must decode");
        Self {
            low: body.slice_ref(low),
            high: row.slice(1..),
            number: u64::from_le_bytes(*number),
        }
    }
}

/// What a draft keeps in memory about the ranges. It follows from the rows and the members.
#[derive(Debug, Default)]
pub(super) struct Retired {
    /// Whether there is any range. Until then, a new key needs no lookup.
    pub(super) has_ranges: bool,
    /// The ranges that have been set since the rows were last applied, by their last keys. They are
    /// also among the buffered rows, but sorting all of those would slow down every put.
    pub(super) buffered: BTreeMap<Bytes, Range>,
    pub(super) members: BTreeSet<Arc<str>>,
    /// The starts and ends of the members' reserved prefixes, in ascending order.
    pub(super) borders: Vec<Bytes>,
}

impl Retired {
    /// Takes note that the buffered rows are now in the tree.
    pub(super) fn on_apply(&mut self) {
        self.buffered.clear();
    }

    /// Returns the row at which the lookup of `key` starts, unless there are no ranges.
    pub(super) fn row_of(&self, key: &[u8]) -> Option<Bytes> {
        self.has_ranges.then(|| rows::row(RETIRED, bound(key)))
    }

    /// Returns the first `count` ranges whose last keys lie in `keys`. `waiting` has the rows that
    /// are not in `tree` yet.
    pub(super) fn within(
        &self,
        tree: &Tree,
        waiting: &Waiting,
        keys: std::ops::Range<&[u8]>,
        count: usize,
    ) -> Vec<Range> {
        let from = rows::row(RETIRED, keys.start);
        let mut found = Vec::new();
        tree.scan_from(&from, &[RETIRED], |row, body| {
            let is_within = row[1..] < *keys.end;
            if is_within && waiting.get(&row).is_none() {
                found.push(Range::read(&row, &body));
            }
            is_within && found.len() < count
        });

        let later = self
            .buffered
            .range::<[u8], _>((Included(keys.start), Unbounded));
        let within = later.take_while(|(high, _)| high[..] < *keys.end);
        found.extend(within.map(|(_, range)| range.clone()).take(count));

        found.sort_unstable_by(|one, other| one.high.cmp(&other.high));
        found.truncate(count);
        found
    }
}

/// Returns the part of `key` that ranges compare.
pub(super) fn bound(key: &[u8]) -> &[u8] {
    &key[..key.len().min(BOUND_BYTES_MAX)]
}
