//! Remembers the version numbers of removed keys, so that no number stands for two values.
//!
//! A row for each removed key would grow without limit. The rows therefore describe *ranges* of
//! keys, each with the highest number that a removed key in it had. A key without an entry begins
//! above the number of its range, and at 1 if it lies in none.
//!
//! A range starts as a single key, and ranges merge only when their *region* has too many. Regions
//! end wherever a space or a member's reserved prefix begins or ends, so a writer affects only the
//! keys that it could write anyway. The most similar neighbours merge first, so ascending keys,
//! such as those of a queue, begin at 1. A new space inherits the ranges that cover its prefix.
//!
//! Invariants:
//! - Ranges do not overlap, and the number for a key never decreases. Tested by
//!   `numbers_rise_as_in_a_model_that_forgets_no_key`.
//! - After a range has been added or raised, or a space has been removed, the region has at most
//!   [`RANGES_MAX`] ranges. A cut at its end can later add one more. Tested by
//!   `removed_spaces_leave_a_bounded_number_of_rows`.
//! - The state depends on the constants, so they must not change. Tested by
//!   `deletion_markers_expire_on_time_and_leave_16_ranges_of_version_numbers`.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::Feature;
use consortium_confidential::PRIVATE;

use super::draft::Draft;
use super::ranges::{BOUND_BYTES_MAX, Range, bound};
use super::spaces::Spaces;
use crate::encoding::rows::{self, Head, RETIRED, Version, end_of};

/// The number of ranges in one region. They fill about one page at most.
const RANGES_MAX: usize = 16;
/// What precedes `MEMBER/` in the prefixes that are reserved for a member.
const RESERVED_UNDER: [&str; 3] = ["", "_tables/", PRIVATE];

impl Draft {
    /// Prepares the ranges for a block in which `members` have a vote.
    pub(super) fn prepare_ranges(&mut self, members: &BTreeSet<Arc<str>>) {
        let retired = &mut self.retired;
        if !retired.has_ranges {
            self.state.tree.scan(&[RETIRED], |_, _| {
                retired.has_ranges = true;
                false
            });
        }

        if retired.members != *members {
            retired.members.clone_from(members);
            retired.borders.clear();
            for member in members {
                for start in RESERVED_UNDER {
                    let prefix = Bytes::from(format!("{start}{member}/"));
                    retired.borders.extend([end_of(&prefix), prefix]);
                }
            }
            retired.borders.sort_unstable();
        }
    }

    /// Removes a key with all its versions, and takes its value out of the totals.
    pub(crate) fn remove(&mut self, key: &[u8], head: Head, spaces: &Spaces, by: &Version) {
        let old = head.version.value.as_deref();
        self.count_change(&spaces.totals, key, old, None, by);
        self.purge(key, head, spaces);
    }

    /// Removes a key with all its versions. It must have no value that counts in a total.
    pub(crate) fn purge(&mut self, key: &[u8], head: Head, spaces: &Spaces) {
        if self.has(Feature::ExpiringMarkers) {
            self.retire(key, head.version.number, spaces);
        }
        if let Some(space) = spaces.of(key) {
            self.end_intact(&space.prefix);
        }
        self.drop_key(key, head);
    }

    /// Records that `key` is being removed, and that its last version had this `number`.
    fn retire(&mut self, key: &[u8], number: u64, spaces: &Spaces) {
        let key = bound(key);
        if self.retired_number(key) >= number {
            return;
        }

        let (start, end) = self.isolate_region(key, spaces);
        let range = self.range_of(key).unwrap_or_else(|| {
            let high = Bytes::copy_from_slice(key);
            let low = high.clone();
            Range { low, high, number }
        });
        self.set_range(&Range { number, ..range });
        self.merge_between(&start, &end);
    }

    /// Merges ranges until the region of `key` has no more than it may.
    pub(super) fn merge_ranges(&mut self, key: &[u8], spaces: &Spaces) {
        let (start, end) = self.isolate_region(key, spaces);
        self.merge_between(&start, &end);
    }

    /// Like [`Draft::region`], but also cuts the ranges that cross the region's ends. Such a range
    /// is older than a space or a member, and raising its number would affect other regions.
    fn isolate_region(&mut self, key: &[u8], spaces: &Spaces) -> (Bytes, Bytes) {
        let (start, end) = self.region(key, spaces);
        for border in [&start, &end] {
            if border.len() <= BOUND_BYTES_MAX
                && let Some(range) = self.range_of(border)
                && range.low < *border
            {
                let low = border.clone();
                let high = last_before(border);
                self.set_range(&Range {
                    low,
                    ..range.clone()
                });
                self.set_range(&Range { high, ..range });
            }
        }
        (start, end)
    }

    fn merge_between(&mut self, start: &[u8], end: &[u8]) {
        let mut ranges = self.ranges(start, end, usize::MAX);
        while ranges.len() > RANGES_MAX {
            let shared_bytes = |index: &usize| {
                let pairs = ranges[*index].high.iter().zip(&ranges[index + 1].low);
                pairs.take_while(|(one, other)| one == other).count()
            };
            // Of equally similar neighbours, this selects the first.
            let index = (0..ranges.len() - 1).rev().max_by_key(shared_bytes);
            let index = index.expect("a full region must have neighbours");

            let Range { low, high, number } = ranges.remove(index);
            let merged = &mut ranges[index];
            merged.low = low;
            merged.number = merged.number.max(number);

            self.retired.buffered.remove(&high);
            self.set(rows::row(RETIRED, &high), None);
            self.set_range(merged);
        }
    }

    /// Returns the first key of the region of `key`, and the first key after it.
    fn region(&self, key: &[u8], spaces: &Spaces) -> (Bytes, Bytes) {
        let near = [spaces.last_up_to(key), spaces.first_from(key)];
        let of_spaces = near.into_iter().flatten();
        let of_spaces = of_spaces.flat_map(|space| [space.prefix.clone(), end_of(&space.prefix)]);

        let all = &self.retired.borders;
        let next = all.partition_point(|border| border[..] <= *key);
        let of_members = all.iter().skip(next.saturating_sub(1)).take(2).cloned();

        let mut start = Bytes::new();
        let mut end = end_of(&[]);
        for border in of_spaces.chain(of_members) {
            if border[..] <= *key {
                start = start.max(border);
            } else {
                end = end.min(border);
            }
        }

        (start, end)
    }

    fn set_range(&mut self, range: &Range) {
        self.retired.has_ranges = true;
        let high = range.high.clone();
        self.retired.buffered.insert(high, range.clone());

        let body = [&range.number.to_le_bytes()[..], &range.low].concat();
        self.set(rows::row(RETIRED, &range.high), Some(body.into()));
    }
}

/// Returns the highest possible end of a range that is below `border`.
fn last_before(border: &[u8]) -> Bytes {
    let mut last = border.to_vec();
    if let Some(byte) = last.pop().and_then(|byte| byte.checked_sub(1)) {
        last.push(byte);
        last.resize(BOUND_BYTES_MAX, u8::MAX);
    }
    last.into()
}
