//! The mutable state of `records` while a block executes.
//!
//! The state consists of a B+ tree, which stores the values and their history, and a Merkle map,
//! which proves current values. Changed rows are buffered and applied to both in batches. This
//! module also moves replaced versions into the history and expires them, a bounded number at a
//! time. `execute` decides whether a change is allowed.
//!
//! Invariant: the map contains the digest of each current value in the tree, and the tree's root
//! under the empty key. It contains nothing else.

use std::mem;

use bytes::Bytes;
use consortium_lanes::Region;

use super::super::Change;
use super::super::kv::{ENTRY_BYTES, STATE_BYTES_MAX};
use super::super::map::{Edit, Map};
use super::super::tree::{Cache, Place, Tree};
use super::counters::{Counters, version_charge};
use super::rows::{self, CHARGE, DUE, ENTRY, ERASED, Head, Version};
use super::saved::ChangedDigest;
use super::space::{Keep, Space};
use super::waiting::{RowBuffer, Waiting};

/// The limit on the total size of all rows, including history. Above it, a put fails with `Full`.
/// Results depend on this limit, so it must not change.
pub const ROWS_BYTES_MAX: u64 = 64 << 30;

/// When the buffered rows exceed this size, they are applied to the tree before the block ends. The
/// moment at which rows are applied affects how the tree splits into pages, and thus the state
/// root. This constant must therefore not change, and neither must `DROPPED_MAX` or `EXPIRED_MAX`.
const WAITING_BYTES_MAX: u64 = 4 << 20;
/// The maximum number of versions of one key that are dropped in one step.
const DROPPED_MAX: u64 = 16;
/// The maximum number of keys whose expired versions are dropped before a block executes. The limit
/// is raised by one for each operation in the block.
const EXPIRED_MAX: usize = 64;
/// The work of visiting a row, in addition to the size of its page.
const ROW_WORK: u64 = 256;
/// Charges for expiry rows end on the hour, which bounds the number of their rows for one account.
const CHARGE_STEP_US: u64 = 3_600_000_000;

/// The two Merkle trees of the state at one point in time. Cloning it takes constant time.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) map: Map,
    pub(super) tree: Tree,
}

impl State {
    /// Creates the state from a B+ tree and the Merkle map of the tree's current values.
    pub(super) fn new(map: Map, tree: Tree) -> Self {
        let mut state = Self { map, tree };
        state.map.apply(&Edit::all(&[state.binding()]));
        state
    }

    /// Returns the change that stores the B+ tree's root hash in the map under the empty key. No
    /// operation can write the empty key.
    fn binding(&self) -> Change {
        let root = Bytes::copy_from_slice(&self.tree.root().0);
        (Bytes::new(), Some(root))
    }
}

/// The state together with its buffered changes.
#[derive(Debug)]
pub(super) struct Draft {
    pub(super) state: State,
    pub(super) cache: Cache,
    pub(super) counters: Counters,
    /// How often the buffered rows have been applied. Each time rewrites the pages that they touch.
    pub(super) applications: u64,
    rows: Waiting,
    pub(super) buffer: RowBuffer,
    /// Temporary space for a row's key or metadata.
    scratch: Vec<u8>,
    /// The changes to the map, in order.
    edits: Vec<Change>,
    /// The total size of all buffered row writes, including those that were overwritten.
    waiting: u64,
    /// The changes that the local database has not received yet, in the order in which they were
    /// made.
    changes: Vec<Change>,
    /// The changes to the map since the last image, if the member saves images.
    pub(super) digests: Option<Vec<ChangedDigest>>,
    /// [`ROWS_BYTES_MAX`], except in tests.
    pub(super) rows_bytes_max: u64,
}

impl Draft {
    pub(super) fn new(state: State, cache: Cache, counters: Counters) -> Self {
        Self {
            state,
            cache,
            counters,
            applications: 0,
            rows: Waiting::default(),
            buffer: RowBuffer::default(),
            scratch: Vec::new(),
            edits: Vec::new(),
            waiting: 0,
            changes: Vec::new(),
            digests: None,
            rows_bytes_max: ROWS_BYTES_MAX,
        }
    }

    /// Returns whether puts must be rejected. The Merkle map has the same size limit as in `kv`,
    /// although here it stores digests instead of values.
    pub(super) fn is_full(&self) -> bool {
        let State { map, tree } = &self.state;
        let entries = map.len() + self.edits.len() as u64;
        map.bytes() + entries * ENTRY_BYTES > STATE_BYTES_MAX
            || tree.bytes() + self.waiting > self.rows_bytes_max
    }

    /// Returns the newest version of `key`, including buffered changes.
    pub(super) fn head(&self, key: &[u8]) -> Option<Head> {
        let body = self.row(&rows::row(ENTRY, key))?;
        Some(Head::from_body(&body).expect("a stored entry must decode"))
    }

    /// Like [`Draft::head`], but first passes the row's leaf and its buffered size to `charge`,
    /// which can refuse the read. The leaf then stays in memory for the change that may follow.
    pub(super) fn metered_head<E>(
        &mut self,
        key: &[u8],
        charge: impl FnOnce(Place, Option<u64>) -> Result<(), E>,
    ) -> Result<Option<Head>, E> {
        let row = &mut self.scratch;
        row.clear();
        row.push(ENTRY);
        row.extend_from_slice(key);
        let (found, buffered) = (self.state.tree.find(row), self.rows.get(row));
        charge(found.place(), buffered.map(body_bytes))?;
        let body = buffered.cloned();
        let body = body.unwrap_or_else(|| found.load(&mut self.cache));
        Ok(body.map(|body| Head::from_body(&body).expect("a stored entry must decode")))
    }

    /// Prefetches the tree nodes for the newest versions of a few dozen `keys`, and returns the
    /// memory of their pages.
    pub(super) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) -> Vec<Region> {
        let (mut rows, mut ends) = (Vec::new(), vec![0]);
        for key in keys {
            rows.push(ENTRY);
            rows.extend_from_slice(key);
            ends.push(rows.len());
        }
        let rows = ends.windows(2).map(|ends| &rows[ends[0]..ends[1]]);
        self.state.tree.prefetch(rows)
    }

    pub(super) fn set_head(&mut self, key: &[u8], head: &Head) {
        self.scratch.clear();
        head.write_metadata(&mut self.scratch);
        let row = self.buffer.concat(&[&[ENTRY], key]);
        self.set_version(row, &head.version);
    }

    /// Sets `row` to the metadata in `scratch`, followed by the value of `version`.
    fn set_version(&mut self, row: Bytes, version: &Version) {
        let value = version.value.as_deref().unwrap_or_default();
        let body = self.buffer.concat(&[&self.scratch, value]);
        self.set(row, Some(body));
    }

    /// Stores the version `next` as the newest one of `key`, and gives it a version number. The
    /// previous version, `head`, moves into the history. Old versions are then dropped according to
    /// the key's retention rules.
    pub(super) fn write(
        &mut self,
        key: &[u8],
        space: Option<&Space>,
        head: Option<Head>,
        next: Version,
    ) {
        self.edits
            .push((self.buffer.concat(&[key]), next.value.clone()));
        self.counters.add_newest(key, &next);
        let now_us = next.time_us;
        let number = self.next_number(key, space, head.as_ref());
        let Some(mut head) = head else {
            let head = Head {
                oldest: number,
                forgotten: number - 1,
                is_due: false,
                version: Version { number, ..next },
            };
            return self.set_head(key, &head);
        };
        let beyond = versions_to_drop(&head, space);
        let replaced = mem::replace(&mut head.version, Version { number, ..next });
        self.counters.remove_newest(key, &replaced);
        self.counters.add_earlier(key, &replaced);
        self.scratch.clear();
        replaced.write_metadata(&mut self.scratch);
        self.set_version(rows::earlier(key, replaced.number), &replaced);
        let keep = keep(space);
        (0..beyond).for_each(|_| self.drop_oldest(key, &mut head));
        if keep.seconds > 0 && !mem::replace(&mut head.is_due, true) {
            self.set(rows::due(after(now_us, keep), key), Some(Bytes::new()));
        }
        self.set_head(key, &head);
    }

    /// Returns the number of the next version of `key`. If a vote has removed the key from a
    /// forgettable space, its numbers continue, because members erase all values up to that number.
    pub(super) fn next_number(
        &self,
        key: &[u8],
        space: Option<&Space>,
        head: Option<&Head>,
    ) -> u64 {
        let erased = || {
            space.filter(|space| space.rules.is_forgettable)?;
            rows::read_erased(&self.row(&rows::row(ERASED, key))?)
        };
        head.map(|head| head.version.number)
            .or_else(erased)
            .unwrap_or(0)
            + 1
    }

    /// Marks all values of `key` as erased.
    pub(super) fn forget(&mut self, key: &[u8], mut head: Head) {
        self.counters.forget(key, &head);
        head.forgotten = head.version.number;
        self.set_head(key, &head);
    }

    /// Removes a key with all its versions.
    pub(super) fn purge(&mut self, key: &[u8], mut head: Head) {
        while head.oldest < head.version.number {
            self.drop_oldest(key, &mut head);
        }
        if head.version.value.is_some() {
            self.edits.push((Bytes::copy_from_slice(key), None));
        }
        self.counters.remove_newest(key, &head.version);
        self.set(rows::row(ENTRY, key), None);
    }

    /// Charges the last writer of a purged key for its expiry row. That row stays until it is due,
    /// because its time is unknown here. The charge is at most what purging `head` has refunded.
    pub(super) fn charge_expiry_row(&mut self, key: &[u8], head: &Head, now_us: u64) {
        if !head.is_due || head.version.is_voted() {
            return;
        }
        let until_us = after(now_us, Keep::OUTSIDE)
            .div_ceil(CHARGE_STEP_US)
            .saturating_mul(CHARGE_STEP_US);
        let (account, more) = (head.version.account(), version_charge(key, None));
        let row = rows::charge(until_us, account);
        let before = self
            .row(&row)
            .and_then(|body| rows::read_charge(&row, &body));
        let amount = more + before.map_or(0, |(.., amount)| amount);
        self.counters.stored_bytes.add(account, more);
        self.set(row, Some(Bytes::copy_from_slice(&amount.to_le_bytes())));
    }

    /// Ends the charges for expiry rows, once all rows up to a charge's time are gone. This runs
    /// before each block, from format 3.
    pub(super) fn end_charges(&mut self, now_us: u64) {
        let (mut before_us, mut ended) = (now_us, Vec::new());
        self.state.tree.scan(&[DUE], |row, _| {
            before_us = rows::read_due(&row).map_or(now_us, |(at, _)| at.min(now_us));
            false
        });
        self.state.tree.scan(&[CHARGE], |row, body| {
            let charge = rows::read_charge(&row, &body).filter(|(at, ..)| *at < before_us);
            let Some((_, account, amount)) = charge else {
                return false;
            };
            self.counters.stored_bytes.subtract(account, amount);
            ended.push(row);
            ended.len() < EXPIRED_MAX
        });
        ended.into_iter().for_each(|row| self.set(row, None));
    }

    /// Returns the size of the buffered body of `row`, if a change to it is buffered.
    pub(super) fn buffered_bytes(&self, row: &[u8]) -> Option<u64> {
        self.rows.get(row).map(body_bytes)
    }

    /// Returns the work of reading or changing `row` on its own.
    pub(super) fn row_work(&self, row: &[u8]) -> u64 {
        let stored = self.state.tree.place_of(row).bytes;
        ROW_WORK + stored.max(self.buffered_bytes(row).unwrap_or(0))
    }

    /// Returns the work of [`Draft::rows_of`]. It stops counting once the work exceeds `most`.
    pub(super) fn scan_work(&mut self, prefix: &Bytes, most: u64) -> u64 {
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
    pub(super) fn rows_of(&mut self, prefix: &Bytes, mut each: impl FnMut(Bytes, Bytes) -> bool) {
        let waiting = self.rows.with_prefix(prefix);
        let mut waiting = waiting.filter_map(|(key, body)| Some((key.clone(), body.clone()?)));
        let goes_on = waiting.all(|(key, body)| each(key, body));
        drop(waiting);
        if goes_on {
            let stored = |key: Bytes, body| self.rows.get(&key).is_some() || each(key, body);
            self.state.tree.scan(prefix, stored);
        }
    }

    /// Drops the old versions of keys whose retention time has passed. This runs before each block,
    /// and processes at most `EXPIRED_MAX + operations` keys. It also stops when its work reaches
    /// `work_max`, if that is given.
    pub(super) fn expire<'a>(
        &mut self,
        now_us: u64,
        operations: usize,
        mut work_max: Option<u64>,
        space_of: impl Fn(&[u8]) -> Option<&'a Space>,
    ) {
        let mut due = Vec::new();
        self.state.tree.scan(&[DUE], |row, _| {
            let is_due = rows::read_due(&row).is_some_and(|(at, _)| at <= now_us);
            due.extend(is_due.then_some(row));
            is_due && due.len() < EXPIRED_MAX + operations
        });
        for row in due {
            if work_max == Some(0) {
                break;
            }
            let (_, key) =
                rows::read_due(&row).expect("an expiry row that parsed once must parse again");
            self.set(row.clone(), None);
            let head = self.head(key);
            if let Some(left) = &mut work_max {
                let numbers = head
                    .iter()
                    .flat_map(|head| head.oldest..head.version.number);
                let earlier = numbers
                    .take(DROPPED_MAX as usize + 1)
                    .map(|it| rows::earlier(key, it));
                let rows = earlier.chain([rows::row(ENTRY, key)]);
                *left = left.saturating_sub(rows.map(|row| self.row_work(&row)).sum());
            }
            if let Some(head) = head {
                self.expire_key(key, space_of(key), head, now_us);
            }
        }
    }

    fn expire_key(&mut self, key: &[u8], space: Option<&Space>, mut head: Head, now_us: u64) {
        let keep = keep(space);
        let mut next = self.expiry(key, &head, keep);
        for _ in 0..DROPPED_MAX {
            if next.is_none_or(|at| at > now_us) {
                break;
            }
            self.drop_oldest(key, &mut head);
            next = self.expiry(key, &head, keep);
        }
        // Remove a deleted key completely once its history has expired, unless the key is in a
        // space (an owned key prefix). Without this, the deletion markers of short-lived keys would
        // eventually fill the state.
        if next.is_none() && space.is_none() && head.version.value.is_none() {
            return self.purge(key, head);
        }
        head.is_due = next.is_some();
        if let Some(at) = next {
            self.set(rows::due(at, key), Some(Bytes::new()));
        }
        self.set_head(key, &head);
    }

    /// Returns when the oldest version of `key` expires. Returns `None` if only the current version
    /// is left, or if versions have no age limit.
    fn expiry(&self, key: &[u8], head: &Head, keep: Keep) -> Option<u64> {
        if keep.seconds == 0 || head.oldest == head.version.number {
            return None;
        }
        let next = self.row(&rows::earlier(key, head.oldest + 1));
        let next = next.and_then(|body| Version::read(&body, 0).ok());
        Some(after(next.as_ref().unwrap_or(&head.version).time_us, keep))
    }

    /// Returns the oldest retained version of `key`, unless that is the newest one.
    pub(super) fn oldest(&self, key: &[u8], head: &Head) -> Option<Version> {
        Version::read(&self.row(&rows::earlier(key, head.oldest))?, head.forgotten).ok()
    }

    /// Drops the oldest version of `key`. The caller must store the changed `head`.
    pub(super) fn drop_oldest(&mut self, key: &[u8], head: &mut Head) {
        if let Some(version) = self.oldest(key, head) {
            self.counters.remove_earlier(key, &version);
        }
        self.set(rows::earlier(key, head.oldest), None);
        head.oldest += 1;
    }

    /// Returns the body of a row, including buffered changes.
    pub(super) fn row(&self, key: &[u8]) -> Option<Bytes> {
        let waiting = self.rows.get(key).cloned();
        waiting.unwrap_or_else(|| self.state.tree.get(key))
    }

    /// Sets or removes a row.
    pub(super) fn set(&mut self, key: Bytes, body: Option<Bytes>) {
        self.waiting += (key.len() + body.as_ref().map_or(0, Bytes::len)) as u64;
        self.rows.insert(key, body);
        // Check the buffer's size after every change. A short operation can move a long value into
        // the history, so even a small block can fill the buffer.
        if self.waiting > WAITING_BYTES_MAX {
            self.apply();
        }
    }

    /// Applies the buffered rows to the tree and the map.
    pub(super) fn apply(&mut self) {
        if self.rows.is_empty() {
            return;
        }
        let rows = self.rows.take();
        let tree = &mut self.state.tree;
        tree.apply(&rows, &mut self.cache, &mut self.changes);
        self.changes.extend(rows);
        let mut values = mem::take(&mut self.edits);
        values.push(self.state.binding());
        let edits = Edit::all(&values);
        self.state.map.apply(&edits);
        if let (Some(digests), [of_keys @ .., _binding]) = (&mut self.digests, &edits[..]) {
            digests.extend(of_keys.iter().map(|edit| (edit.path, edit.digest)));
        }
        self.waiting = 0;
        self.applications += 1;
    }

    /// Returns the last change to each key since the previous call, sorted by key.
    pub(super) fn drain_changes(&mut self) -> Vec<Change> {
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
}

fn body_bytes(body: &Option<Bytes>) -> u64 {
    body.as_ref().map_or(0, Bytes::len) as u64
}

/// Returns how many of a key's oldest versions its next change drops.
pub(super) fn versions_to_drop(head: &Head, space: Option<&Space>) -> u64 {
    match keep(space).versions {
        0 => 0,
        kept => (head.version.number + 2 - head.oldest)
            .saturating_sub(kept.into())
            .min(DROPPED_MAX),
    }
}

fn keep(space: Option<&Space>) -> Keep {
    space.map_or(Keep::OUTSIDE, |space| space.rules.keep)
}

/// Returns when a version that was replaced at `time_us` expires.
fn after(time_us: u64, keep: Keep) -> u64 {
    time_us.saturating_add(u64::from(keep.seconds) * 1_000_000)
}
