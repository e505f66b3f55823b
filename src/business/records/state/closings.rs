//! The index of all closings, which is kept in memory and changed together with their rows.
//!
//! Invariants:
//! - Closings do not overlap. Enforced by `close`.
//! - The tree's pins are exactly the ranges of the closings, and each is dropped exactly as far as
//!   its closing says. No digest covers that, so it is checked whenever a state is loaded. Tested
//!   by `a_state_that_hides_pages_behind_their_digests_is_rejected`.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::read::{ReadError, unknown};

use super::counters::Tally;
use super::draft::Draft;
use crate::encoding::closing::{Closing, Phase, closed_range};
use crate::encoding::rows::{self, CLOSING, EARLIER, ENTRY, RESUMABLE};
use crate::merkle::tree::{Pin, Tree};

/// All closings. Cloning it takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Closings {
    phases: Arc<BTreeMap<Bytes, Phase>>,
    /// The closings that have not reached [`Phase::Closed`].
    unfinished: Arc<BTreeMap<Bytes, Arc<Closing>>>,
    /// The number of closings that each account pays for.
    counts: Tally,
}

impl Closings {
    /// Returns the prefix and the phase of the closing that freezes `key`.
    #[inline]
    pub(crate) fn of(&self, key: &[u8]) -> Option<(&Bytes, Phase)> {
        if self.phases.is_empty() {
            return None;
        }

        let mut below = self.phases.range::<[u8], _>((Unbounded, Included(key)));
        let (prefix, phase) = below.next_back()?;
        key.starts_with(prefix).then_some((prefix, *phase))
    }

    /// Returns the prefix of a closing that overlaps `prefix`.
    pub(crate) fn overlapping(&self, prefix: &[u8]) -> Option<&Bytes> {
        let mut above = self.phases.range::<[u8], _>((Included(prefix), Unbounded));
        let within = above.next().filter(|(other, _)| other.starts_with(prefix));
        let around = self.of(prefix).map(|(other, _)| other);
        around.or(within.map(|(other, _)| other))
    }

    /// Returns whether a closing has begun to drop keys that may lie under `prefix`.
    pub(crate) fn has_dropped(&self, prefix: &[u8]) -> bool {
        let above = self.phases.range::<[u8], _>((Included(prefix), Unbounded));
        let within = above.take_while(|(other, _)| other.starts_with(prefix));
        let around = self.of(prefix).map(|(_, phase)| phase);
        let mut phases = within.map(|(_, phase)| *phase).chain(around);
        phases.any(|phase| phase >= Phase::Dropping)
    }

    /// Returns the end of the frozen rows around `row`, if that is a version of a frozen key.
    pub(crate) fn frozen_until(&self, row: &[u8]) -> Option<Bytes> {
        let (key, key_length) = match row {
            [ENTRY, key @ ..] => (key, 0),
            [EARLIER, high, low, ..] => (
                rows::key_in_earlier(row)?,
                u16::from_be_bytes([*high, *low]),
            ),
            _ => return None,
        };
        Some(closed_range(self.of(key)?.0, key_length).end)
    }

    pub(crate) fn unfinished(&self) -> &Arc<BTreeMap<Bytes, Arc<Closing>>> {
        &self.unfinished
    }

    pub(crate) fn count_of(&self, account: &str) -> u64 {
        self.counts.of(account)
    }

    /// Adds or replaces a closing and its row, and charges its account.
    pub(crate) fn store(&mut self, draft: &mut Draft, closing: Closing) {
        let old = draft.closing(&closing.prefix);
        let used = &mut draft.counters.key_bytes;
        used.subtract(&closing.account, old.map_or(0, |old| old.charge()));
        used.add(&closing.account, closing.charge());

        draft.set(closing.row(), Some(closing.to_body()));
        self.insert(closing);
    }

    /// Removes an unfinished closing and its row. The caller must release its pins.
    pub(crate) fn remove(&mut self, draft: &mut Draft, closing: &Closing) {
        let used = &mut draft.counters.key_bytes;
        used.subtract(&closing.account, closing.charge());

        self.counts.subtract(&closing.account, 1);
        Arc::make_mut(&mut self.phases).remove(&closing.prefix);
        Arc::make_mut(&mut self.unfinished).remove(&closing.prefix);
        draft.set(closing.row(), None);
    }

    fn insert(&mut self, closing: Closing) {
        let prefix = closing.prefix.clone();
        let before = self.phases.get(&closing.prefix);
        if before.is_none() {
            self.counts.add(&closing.account, 1);
        }

        // Readers share the index, so each change copies all of it.
        if before != Some(&closing.phase) {
            Arc::make_mut(&mut self.phases).insert(prefix.clone(), closing.phase);
        }

        let unfinished = Arc::make_mut(&mut self.unfinished);
        if closing.phase == Phase::Closed {
            unfinished.remove(&prefix);
        } else {
            unfinished.insert(prefix, Arc::new(closing));
        }
    }

    /// Reads the closings of a loaded `tree`, passes each to `each`, and checks the tree's pins.
    pub(crate) fn load(tree: &Tree, mut each: impl FnMut(&Closing)) -> Result<Self, ReadError> {
        let invalid = || unknown("pinned or dropped page, or row", CLOSING);
        let mut pins = tree.pins().ok_or_else(invalid)?;

        let mut closings = Self::default();
        let mut is_valid = true;
        tree.scan(&[CLOSING], |row, body| {
            match Closing::read(&row[1..], &body) {
                Ok(closing) if take_pins(&closing, &mut pins) => {
                    each(&closing);
                    closings.insert(closing);
                }
                _ => is_valid = false,
            }
            is_valid
        });

        if is_valid && pins.is_empty() {
            Ok(closings)
        } else {
            Err(invalid())
        }
    }
}

/// Removes the pins of `closing` from `pins`, and returns whether they are as it describes them.
fn take_pins(closing: &Closing, pins: &mut BTreeMap<(Bytes, Bytes), Pin>) -> bool {
    let dropped = usize::from(closing.dropped_ranges);
    let is_partial = closing.phase == Phase::Dropping && !closing.cursor.is_empty();
    let mut ranges = closing.ranges.iter().rev().enumerate();
    ranges.all(|(index, pinned)| {
        let range = closed_range(&closing.prefix, pinned.key_length);
        let kept_from = if index == dropped && is_partial {
            Some(closing.cursor.clone())
        } else {
            (index >= dropped).then(|| range.start.clone())
        };
        let pin = pins.remove(&(range.start, range.end));
        pin.is_some_and(|pin| pin.level == pinned.level && pin.kept_from == kept_from)
    })
}

impl Draft {
    /// Returns the closing with exactly this prefix, including buffered changes.
    pub(crate) fn closing(&self, prefix: &[u8]) -> Option<Closing> {
        let body = self.row(&rows::row(CLOSING, prefix))?;
        Some(Closing::read(prefix, &body).expect("a stored closing must decode"))
    }

    /// Removes the [`RESUMABLE`] row of the closing of `prefix`, and returns whether it had one.
    pub(crate) fn end_resumable(&mut self, prefix: &[u8]) -> bool {
        let row = rows::row_under(RESUMABLE, prefix);
        let exists = self.row(&row).is_some();
        if exists {
            self.set(row, None);
        }
        exists
    }
}
