//! The mutable state of `records` while a block executes.
//!
//! Changed rows are buffered, and applied in batches to the ordered tree and to the map, if the
//! state has one. This module also moves replaced versions into the history. The features decide
//! whether a change is allowed.
//!
//! Invariants:
//! - The map contains the digest of each current value in the tree, except for those in dropped
//!   pages, and the tree's root under the empty key. It contains nothing else. Tested by
//!   `outside_of_spaces_outcomes_values_and_proofs_are_those_of_kv`.

use std::mem;
use std::ops::Range;

use bytes::Bytes;
use consortium_application::kv::{ENTRY_BYTES, STATE_BYTES_MAX};
use consortium_application::{Change, Signers};
use consortium_blocks::{Feature, LedgerRules};

use super::counters::{Counters, Position};
use super::lookahead::{DropsOldest, Lookahead};
use super::ranges::{self, Retired};
use super::trees::{State, binding};
use super::waiting::{RowBuffer, Waiting};
use crate::encoding::paid::Paid;
use crate::encoding::rows::{self, ENTRY, ERASED, Head, Version, WITHOUT_MAP};
use crate::encoding::size_class::SizeClass;
use crate::encoding::space::{Keep, Space};
use crate::merkle::map::MapCache;
use crate::merkle::tree::{Cache, Pin, Place, Tree};

/// The limit on the total size of all rows, including history. Above it, a put fails with `Full`.
/// Results depend on this limit, so it must not change.
pub const ROWS_BYTES_MAX: u64 = 64 << 30;

/// When the buffered rows exceed this size, they are applied to the tree before the block ends. The
/// moment at which rows are applied affects how the tree splits into pages, and thus the state
/// root. This constant must therefore not change, and neither must `DROPPED_MAX`.
const WAITING_BYTES_MAX: u64 = 4 << 20;
/// The maximum number of versions of one key that are dropped in one step.
pub(crate) const DROPPED_MAX: u64 = 16;
/// The work of visiting a row, in addition to the size of its page.
const ROW_WORK: u64 = 256;

/// The state together with its buffered changes.
#[derive(Debug)]
pub(crate) struct Draft {
    pub(crate) state: State,
    pub(crate) cache: Cache,
    pub(crate) map_cache: MapCache,
    pub(crate) counters: Counters,
    pub(crate) ahead: Lookahead,
    /// How often the buffered rows have been applied. Each time rewrites the pages that they touch.
    pub(crate) applications: u64,
    rows: Waiting,
    pub(crate) buffer: RowBuffer,
    /// Temporary space for a row's key or metadata.
    scratch: Vec<u8>,
    /// The changes to the map, in order.
    edits: Vec<Change>,
    /// The total size of all buffered row writes, including those that were overwritten.
    waiting: u64,
    /// The changes that the local database has not received yet, in the order in which they were
    /// made.
    changes: Vec<Change>,
    /// The number of changed values since the last image, if the member saves images.
    pub(crate) changed_keys: Option<usize>,
    /// [`ROWS_BYTES_MAX`], except in tests.
    pub(crate) rows_bytes_max: u64,
    /// The rules of the block that is executing.
    rules: LedgerRules,
    pub(super) retired: Retired,
    /// The size class that the operation which is executing has declared.
    pub(crate) declared_class: Option<SizeClass>,
    /// The person of each acceptor of the agreement that is executing.
    pub(crate) acceptors_people: Vec<Option<String>>,
    /// Whether the rows stay buffered, however many there are. That is always so in a trial copy.
    pub(crate) is_holding_rows: bool,
}

impl Draft {
    pub(crate) fn new(state: State, cache: Cache, counters: Counters) -> Self {
        Self {
            state,
            cache,
            map_cache: MapCache::default(),
            counters,
            ahead: Lookahead::default(),
            applications: 0,
            rows: Waiting::default(),
            buffer: RowBuffer::default(),
            scratch: Vec::new(),
            edits: Vec::new(),
            waiting: 0,
            changes: Vec::new(),
            changed_keys: None,
            rows_bytes_max: ROWS_BYTES_MAX,
            rules: LedgerRules::default(),
            retired: Retired::default(),
            declared_class: None,
            acceptors_people: Vec::new(),
            is_holding_rows: false,
        }
    }

    /// Returns a copy on which operations on spaces can be tried, in the middle of a block.
    pub(crate) fn trial_copy(&mut self, signers: &Signers) -> Self {
        self.apply();

        let mut copy = Self::new(self.state.clone(), Cache::default(), Counters::default());
        copy.is_holding_rows = true;
        copy.applications = self.applications;
        copy.counters.key_bytes = self.counters.key_bytes.clone();
        copy.counters.stored_bytes = self.counters.stored_bytes.clone();
        copy.begin_block(signers);
        copy
    }

    /// Takes note of the format and the members of the block that is about to execute.
    pub(crate) fn begin_block(&mut self, signers: &Signers) {
        self.rules = signers.rules();
        if self.has(Feature::ExpiringMarkers) {
            self.prepare_ranges(signers.members());
        }
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.rules.has(feature)
    }

    /// Returns whether puts must be rejected on a ledger without quotas. The Merkle map has the
    /// same size limit as in `kv`, although here it stores digests instead of values.
    pub(crate) fn is_full(&self) -> bool {
        let State { map, tree } = &self.state;
        let is_map_full = map.as_ref().is_some_and(|map| {
            let entries = map.len() + self.edits.len() as u64;
            map.bytes() + entries * ENTRY_BYTES > STATE_BYTES_MAX
        });
        is_map_full || tree.bytes() + self.waiting > self.rows_bytes_max
    }

    /// Returns the newest version of `key`, including buffered changes.
    pub(crate) fn head(&self, key: &[u8]) -> Option<Head> {
        let body = self.row(&rows::row(ENTRY, key))?;
        Some(Head::from_body(&body).expect("a stored entry must decode"))
    }

    /// Like [`Draft::head`], but first passes the row's leaf and its buffered size to `charge`,
    /// which can refuse the read. The leaf then stays in memory for the change that may follow.
    pub(crate) fn metered_head<E>(
        &mut self,
        key: &[u8],
        drops_oldest: DropsOldest<'_>,
        charge: impl FnOnce(Place, Option<u64>) -> Result<(), E>,
    ) -> Result<Option<Head>, E> {
        let row = &mut self.scratch;
        row.clear();
        row.push(ENTRY);
        row.extend_from_slice(key);

        let tree = &self.state.tree;
        let buffered = self.rows.get(row);
        let located = self.ahead.take(row, tree, &mut self.cache, drops_oldest);
        let found = match located {
            Some(leaf) => leaf.found(row),
            None => tree.find(row),
        };
        charge(found.place(), buffered.map(body_bytes))?;

        let body = match buffered {
            Some(body) => body.clone(),
            None => found.load(&mut self.cache),
        };
        Ok(body.map(|body| Head::from_body(&body).expect("a stored entry must decode")))
    }

    /// Like [`Draft::metered_head`], for a key whose work is counted elsewhere.
    pub(crate) fn cached_head(&mut self, key: &[u8]) -> Option<Head> {
        let Ok(head) = self.metered_head(key, &|_, _| false, |_, _| Ok::<_, !>(()));
        head
    }

    pub(crate) fn set_head(&mut self, key: &[u8], head: &Head) {
        let body = self.encode_head(head, head.version.value.as_deref());
        let row = self.buffer.concat(&[&[ENTRY], key]);
        self.set(row, Some(body));
    }

    /// Returns the body of an entry, which is the metadata of `head` followed by `value`.
    fn encode_head(&mut self, head: &Head, value: Option<&[u8]>) -> Bytes {
        self.scratch.clear();
        head.write_metadata(&mut self.scratch);
        let value = value.unwrap_or_default();
        self.buffer.concat(&[&self.scratch, value])
    }

    /// Counts a change of a key's current value, and buffers it for the map if there is one.
    fn note_value(&mut self, edit: impl FnOnce() -> Change) {
        if let Some(count) = &mut self.changed_keys {
            *count += 1;
        }
        if self.state.map.is_some() {
            self.edits.push(edit());
        }
    }

    /// Stores `next` with `value` as the only version of `key`, in place of `replaced`.
    pub(super) fn overwrite(
        &mut self,
        key: &[u8],
        replaced: Option<&Version>,
        next: Version,
        value: &[u8],
    ) {
        let mut head = Head {
            oldest: next.number,
            forgotten: 0,
            is_due: false,
            version: next,
        };
        let row = self.buffer.concat(&[&[ENTRY], key]);
        let body = self.encode_head(&head, Some(value));
        head.version.value = Some(body.slice(body.len() - value.len()..));

        if let Some(replaced) = replaced {
            self.counters.remove_newest(key, replaced);
        }
        self.counters.add_newest(key, &head.version);
        self.note_value(|| (row.slice(1..), head.version.value));
        self.set(row, Some(body));
    }

    /// Stores `next` with `value` as the newest version of `key`, and gives it a version number.
    /// The previous version, `head`, moves into the history. Old versions are then dropped
    /// according to the key's retention rules.
    ///
    /// `next.value` only has to say whether there is a value. The value is copied once, into its
    /// row, which the map's change then shares.
    pub(crate) fn write(
        &mut self,
        key: &[u8],
        space: Option<&Space>,
        head: Option<Head>,
        next: Version,
        value: Option<&[u8]>,
    ) {
        let number = self.next_number(key, space, head.as_ref());
        let (mut next, due_us) = self.next_head(space, head.as_ref(), Version { number, ..next });
        let row = self.buffer.concat(&[&[ENTRY], key]);
        let body = self.encode_head(&next, value);
        next.version.value = value.map(|value| body.slice(body.len() - value.len()..));

        // The order of the following changes decides when the buffer is applied, so it is frozen.
        self.note_value(|| (row.slice(1..), next.version.value.clone()));
        self.counters.add_newest(key, &next.version);
        self.add_class(key, &next.version);

        if let Some(mut head) = head {
            self.move_to_history(key, &head.version);
            while head.oldest < next.oldest {
                self.drop_oldest(key, &mut head);
            }
        }

        if let Some(due_us) = due_us {
            self.set(rows::due(due_us, key), Some(Bytes::new()));
        }
        self.set(row, Some(body));
    }

    /// Returns the entry after `version` has replaced `head`, and the time of the expiry row that
    /// must be added for it, if any.
    fn next_head(
        &self,
        space: Option<&Space>,
        head: Option<&Head>,
        version: Version,
    ) -> (Head, Option<u64>) {
        let Some(head) = head else {
            let first = Head {
                oldest: version.number,
                forgotten: version.number - 1,
                is_due: false,
                version,
            };
            return (first, None);
        };

        let mut next = Head {
            oldest: head.oldest + versions_to_drop(head, space),
            version,
            ..*head
        };

        let keep = keep(space);
        let due_us = if keep.seconds > 0 {
            Some(after(next.version.time_us, keep))
        } else {
            self.marker_expiry(&next, space)
        };

        // A key that already has an expiry row needs no second one.
        if head.is_due {
            return (next, None);
        }
        next.is_due = due_us.is_some();
        (next, due_us)
    }

    fn move_to_history(&mut self, key: &[u8], replaced: &Version) {
        self.count_as_earlier(key, replaced);

        self.scratch.clear();
        replaced.write_metadata(&mut self.scratch);
        let value = replaced.value.as_deref().unwrap_or_default();
        let body = self.buffer.concat(&[&self.scratch, value]);
        self.set(rows::earlier(key, replaced.number), Some(body));
    }

    fn count_as_earlier(&mut self, key: &[u8], replaced: &Version) {
        let class = self.class_of(key, replaced);
        let counters = &mut self.counters;
        if let Some(class) = class {
            counters.revert_class(key, replaced, class, Position::Newest);
        }
        counters.remove_newest(key, replaced);
        counters.add_earlier(key, replaced);
        if let Some(class) = class {
            counters.apply_class(key, replaced, class, Position::Earlier);
        }
    }

    /// Returns when a key in `space` is removed, if only its deletion marker is left.
    pub(crate) fn marker_expiry(&self, head: &Head, space: Option<&Space>) -> Option<u64> {
        let is_marker = head.version.value.is_none() && head.oldest == head.version.number;
        if !is_marker || !self.has(Feature::ExpiringMarkers) {
            return None;
        }

        let keep = marker_retention(space?)?;
        Some(after(head.version.time_us, keep))
    }

    /// Returns the number of the next version of `key`. If a vote has removed the key from a
    /// forgettable space, its numbers continue, because members erase all values up to that number.
    /// From format 4, the numbers of every removed key continue.
    pub(crate) fn next_number(
        &mut self,
        key: &[u8],
        space: Option<&Space>,
        head: Option<&Head>,
    ) -> u64 {
        if let Some(head) = head {
            return head.version.number + 1;
        }

        let erased = match space {
            Some(space) if space.rules.is_forgettable => {
                let body = self.row(&rows::row(ERASED, key));
                body.and_then(|body| rows::read_erased(&body)).unwrap_or(0)
            }
            _ => 0,
        };
        erased.max(self.retired_number(key)) + 1
    }

    /// Marks all values of `key` as erased.
    pub(crate) fn forget(&mut self, key: &[u8], mut head: Head) {
        if let Some(class) = self.class_of(key, &head.version) {
            self.counters
                .revert_class(key, &head.version, class, Position::Newest);
        }
        self.counters.forget(key, &head);

        head.forgotten = head.version.number;
        self.set_head(key, &head);
    }

    /// Returns the row at which the lookup of a removed `key` starts, unless there are no ranges.
    pub(crate) fn retired_row(&self, key: &[u8]) -> Option<Bytes> {
        self.retired.row_of(key)
    }

    /// Returns a number that no removed version of `key` has exceeded.
    pub(super) fn retired_number(&mut self, key: &[u8]) -> u64 {
        self.range_of(ranges::bound(key))
            .map_or(0, |range| range.number)
    }

    /// Returns the range of removed keys that contains `key`.
    pub(super) fn range_of(&mut self, key: &[u8]) -> Option<ranges::Range> {
        let row = self.retired_row(key)?;

        // This keeps the page in memory, because the next new key probably needs it too.
        self.state.tree.find(&row).load(&mut self.cache);
        let first = self.ranges(key, &rows::end_of(&[]), 1).pop();
        first.filter(|range| range.low[..] <= *key)
    }

    /// Returns the first `count` ranges whose last keys lie from `start` to before `end`.
    pub(super) fn ranges(&self, start: &[u8], end: &[u8], count: usize) -> Vec<ranges::Range> {
        self.retired
            .within(&self.state.tree, &self.rows, start..end, count)
    }

    /// Removes a key with all its versions, without remembering its version number.
    pub(super) fn drop_key(&mut self, key: &[u8], mut head: Head) {
        while head.oldest < head.version.number {
            self.drop_oldest(key, &mut head);
        }

        self.release_newest(key, &head.version);
        self.set(rows::row(ENTRY, key), None);
    }

    /// Converts up to `pages_max` leaves of the tree, so that they are hashed by rows.
    pub(crate) fn convert_pages(&mut self, pages_max: usize) {
        let State { map, tree } = &mut self.state;
        tree.convert(pages_max, &mut self.cache, &mut self.changes);
        if let Some(map) = map {
            map.apply(&[binding(tree)], &self.map_cache);
        }

        // A member saves its state after a number of puts, each of which also rewrites one leaf.
        if let Some(count) = &mut self.changed_keys {
            *count += pages_max;
        }
    }

    /// Continues without the map, whose pages are freed with the last earlier state.
    pub(crate) fn drop_map(&mut self) {
        assert!(self.state.tree.is_converted(), "old pages need the map");

        self.state.map = None;
        self.edits = Vec::new();
        self.cache.take_share_of_map();
        self.set(WITHOUT_MAP.into(), Some(Bytes::new()));
    }

    /// Pins the rows in `range`, none of which may be buffered. Like [`Draft::unpin`] and
    /// [`Draft::drop_leaves`], this changes the tree at once. The map follows with the next row.
    pub(crate) fn pin(&mut self, range: &Range<Bytes>) -> Pin {
        let tree = &mut self.state.tree;
        tree.pin(range, &mut self.cache, &mut self.changes)
    }

    pub(crate) fn unpin(&mut self, low: &[u8]) {
        self.state.tree.unpin(low, &mut self.changes);
    }

    /// See [`Tree::drop_leaves`]. The caller must refund the returned rows.
    pub(crate) fn drop_leaves(&mut self, low: &[u8], bytes_min: u64) -> Vec<(Bytes, Bytes)> {
        let tree = &mut self.state.tree;
        let rows = tree.drop_leaves(low, bytes_min, &self.cache, &mut self.changes);
        for (row, _) in &rows {
            self.changes.push((self.buffer.concat(&[row]), None));
        }
        rows
    }

    /// Refunds the newest `version` of a dropped key, and removes the key from the map.
    pub(crate) fn release_newest(&mut self, key: &[u8], version: &Version) {
        self.remove_class(key, version, Position::Newest);
        if version.value.is_some() {
            self.note_value(|| (Bytes::copy_from_slice(key), None));
        }
        self.counters.remove_newest(key, version);
    }

    /// Returns the size of the buffered body of `row`, if a change to it is buffered.
    pub(crate) fn buffered_bytes(&self, row: &[u8]) -> Option<u64> {
        self.rows.get(row).map(body_bytes)
    }

    /// Returns the work of reading or changing `row` on its own.
    pub(crate) fn row_work(&self, row: &[u8]) -> u64 {
        let stored = self.state.tree.place_of(row).bytes;
        ROW_WORK + stored.max(self.buffered_bytes(row).unwrap_or(0))
    }

    /// Returns the work of [`Draft::rows_of`]. It stops counting once the work exceeds `most`.
    pub(crate) fn scan_work(&mut self, prefix: &Bytes, most: u64) -> u64 {
        let mut work = self.state.tree.scan_bytes(prefix, most);
        for (_, body) in self.rows.with_prefix(prefix) {
            if work > most {
                break;
            }
            work += ROW_WORK + body_bytes(body);
        }
        work
    }

    /// Calls the closure `each` for the rows that start with `prefix`, including buffered ones,
    /// until the closure returns false. The rows are not sorted.
    pub(crate) fn rows_of(&mut self, prefix: &Bytes, mut each: impl FnMut(Bytes, Bytes) -> bool) {
        let waiting = self.rows.with_prefix(prefix);
        let mut waiting = waiting.filter_map(|(key, body)| Some((key.clone(), body.clone()?)));
        let goes_on = waiting.all(|(key, body)| each(key, body));
        drop(waiting);

        if goes_on {
            let stored = |key: Bytes, body| self.rows.get(&key).is_some() || each(key, body);
            self.state.tree.scan(prefix, stored);
        }
    }

    /// Returns the oldest retained version of `key`, unless that is the newest one.
    pub(crate) fn oldest(&self, key: &[u8], head: &Head) -> Option<Version> {
        Version::read(&self.row(&rows::earlier(key, head.oldest))?, head.forgotten).ok()
    }

    /// Drops the oldest version of `key`. The caller must store the changed `head`.
    pub(crate) fn drop_oldest(&mut self, key: &[u8], head: &mut Head) {
        if let Some(version) = self.oldest(key, head) {
            self.remove_class(key, &version, Position::Earlier);
            self.counters.remove_earlier(key, &version);
        }
        self.set(rows::earlier(key, head.oldest), None);
        head.oldest += 1;
    }

    /// Returns the body of a row, including buffered changes.
    pub(crate) fn row(&self, key: &[u8]) -> Option<Bytes> {
        let waiting = self.rows.get(key).cloned();
        waiting.unwrap_or_else(|| self.state.tree.get(key))
    }

    /// Sets or removes a row.
    pub(crate) fn set(&mut self, key: Bytes, body: Option<Bytes>) {
        self.waiting += (key.len() + body.as_ref().map_or(0, Bytes::len)) as u64;
        self.rows.insert(key, body);
        // Check the buffer's size after every change. A short operation can move a long value into
        // the history, so even a small block can fill the buffer.
        if self.waiting > WAITING_BYTES_MAX {
            self.apply();
        }
    }

    /// Applies the buffered rows to the tree and the map.
    pub(crate) fn apply(&mut self) {
        if self.rows.is_empty() || self.is_holding_rows {
            return;
        }

        self.retired.on_apply();

        let State { map, tree } = &mut self.state;
        let mut apply_rows = |tree: &mut Tree| {
            let rows = self.rows.take();
            tree.apply(&rows, &mut self.cache, &mut self.changes);
            self.changes.extend(rows);
        };
        match map {
            Some(map) => map.apply_beside(mem::take(&mut self.edits), &self.map_cache, || {
                apply_rows(tree);
                binding(tree)
            }),
            None => apply_rows(tree),
        }

        self.waiting = 0;
        self.applications += 1;
    }

    /// Returns the last change to each key since the previous call, sorted by key.
    pub(crate) fn drain_changes(&mut self) -> Vec<Change> {
        let mut changes = mem::take(&mut self.changes);
        changes.sort_by(|(one, _), (other, _)| one.cmp(other));
        changes.dedup_by(|later, kept| {
            let is_same = later.0 == kept.0;
            if is_same {
                mem::swap(later, kept);
            }
            is_same
        });

        changes
    }

    /// Returns the paid row with the key `row`, including buffered changes.
    pub(crate) fn paid(&self, row: &Bytes) -> Option<Paid> {
        let body = self.row(row)?;
        Some(Paid::read(row, &body).expect("a stored paid row must decode"))
    }

    /// Adds or replaces a paid row.
    pub(crate) fn set_paid(&mut self, paid: &Paid) {
        self.refund(&paid.row);
        self.counters.stored_bytes.add(&paid.account, paid.amount);
        self.set(paid.row.clone(), Some(paid.to_body()));
    }

    pub(crate) fn remove_paid(&mut self, row: &Bytes) {
        self.refund(row);
        self.set(row.clone(), None);
    }

    fn refund(&mut self, row: &Bytes) {
        if let Some(old) = self.paid(row) {
            let used = &mut self.counters.stored_bytes;
            used.subtract(&old.account, old.amount);
        }
    }
}

fn body_bytes(body: &Option<Bytes>) -> u64 {
    body.as_ref().map_or(0, Bytes::len) as u64
}

/// Returns how many of a key's oldest versions its next change drops.
pub(crate) fn versions_to_drop(head: &Head, space: Option<&Space>) -> u64 {
    match keep(space).versions {
        0 => 0,
        kept => (head.version.number + 2 - head.oldest)
            .saturating_sub(kept.into())
            .min(DROPPED_MAX),
    }
}

pub(crate) fn keep(space: Option<&Space>) -> Keep {
    space.map_or(Keep::OUTSIDE, |space| space.rules.keep)
}

/// Returns how long `space` retains a deletion marker from format 4, or `None` if it does for ever.
///
/// In a forgettable space, the marker tells a member that was offline which values to erase. It
/// also pays for the file that tells the archives.
pub(crate) fn marker_retention(space: &Space) -> Option<Keep> {
    let keep = space.rules.keep;
    if space.rules.is_forgettable {
        None
    } else if keep.seconds > 0 {
        Some(keep)
    } else {
        (keep.versions == 1).then_some(Keep::OUTSIDE)
    }
}

/// Returns when a version that was replaced at `time_us` expires.
pub(crate) fn after(time_us: u64, keep: Keep) -> u64 {
    time_us.saturating_add(u64::from(keep.seconds) * 1_000_000)
}
