//! Advances the closings after the operations of each block, with a bounded amount of work.
//!
//! Sealing pins the rows of a prefix. The closing then waits for the members' confirmations, and
//! finally drops the rows and refunds them. Like removals, closings advance only while the ledger
//! produces blocks.
//!
//! Invariants:
//! - After each block, the counters are those that a recount of the remaining rows gives. Earlier
//!   versions are therefore dropped first, because their charges depend on their key's entry.
//!   Tested by `closed_data_stays_provable_and_restarts_in_every_phase_agree`.
//! - Nothing is dropped before f + 1 voting members have confirmed copies at different locations.
//!   Enforced by `count_consent`.
//! - The constants determine the state after each block, so they must not change. Tested by
//!   `dropping_is_bounded_in_each_block_and_a_successor_asks_for_new_confirmations`.

use std::sync::Arc;

use bytes::Bytes;
use consortium_application::map::KEY_BYTES_MAX;
use consortium_application::{Block, Signers};
use consortium_blocks::Feature;
use consortium_blocks::quota::Resource;
use consortium_crypto::{Domain, Hasher};

use super::budget::Limits;
use super::conversion;
use crate::encoding::closing::{
    CLOSING_WAIT_SECONDS, Closing, Phase, Pinned, closed_range, marker,
};
use crate::encoding::rows::{self, DUE, EARLIER, ENTRY, Head, Version};
use crate::encoding::space::Keep;
use crate::state::counters::Position;
use crate::state::draft::Draft;
use crate::state::removals::{Kind, Removals};
use crate::state::spaces::Spaces;

/// The work that all closings together do in one block, and what each of the block's operations
/// adds to that, so that dropping keeps up with writing.
const BLOCK_WORK: u64 = 8 << 20;
const WORK_PER_OPERATION: u64 = 1 << 10;
/// The work in one block is at most the limit of `stored_bytes` divided by this number. That
/// matters only with the small limits of tests, in which a closing still takes several blocks.
const LIMIT_DIVISOR: u64 = 64;
/// The work of looking at one row, closing or member, in addition to its size.
const ITEM_WORK: u64 = 256;
/// The further work of dropping a version in a forgettable space, which reads the pages with its
/// size class and its key's entry.
const FORGETTABLE_WORK: u64 = 4 << 10;
/// The further work of storing when a dropped key was written, in addition to the key's length.
const WRITE_TIME_WORK: u64 = 1 << 10;
/// The work of pinning or releasing one range, which rewrites up to three paths in the tree.
const PIN_WORK: u64 = 32 << 10;
/// The size of the rows that are read together.
const BATCH_BYTES: u64 = 64 << 10;

/// Does one block's work on the closings.
pub(crate) struct Closer<'a> {
    draft: &'a mut Draft,
    spaces: &'a mut Spaces,
    block: &'a Block<'a>,
    work: u64,
    work_max: u64,
}

impl<'a> Closer<'a> {
    pub(crate) fn new(
        draft: &'a mut Draft,
        spaces: &'a mut Spaces,
        block: &'a Block<'a>,
        limits: Limits,
    ) -> Self {
        let mut limits = limits.0.into_iter();
        let stored = limits.find(|(resource, _)| *resource == Resource::StoredBytes);
        let scaled = stored.map_or(BLOCK_WORK, |(_, limit)| limit / LIMIT_DIVISOR);
        let by_operations = WORK_PER_OPERATION * block.operations.len() as u64;

        Self {
            draft,
            spaces,
            block,
            work: 0,
            work_max: scaled.clamp(1, BLOCK_WORK) + by_operations,
        }
    }

    /// Advances the closings. The one that goes first changes with each block, so that a large
    /// closing cannot hold up the others. Returns the work that was done.
    pub(crate) fn run(mut self, removals: &Removals, signers: &Signers) -> u64 {
        let all = Arc::clone(self.spaces.closings.unfinished());
        let first = self.block.height.checked_rem(all.len() as u64).unwrap_or(0);

        for before in all.values().cycle().skip(first as usize).take(all.len()) {
            if self.work >= self.work_max {
                break;
            }
            if is_cancelled(before, self.spaces, removals) {
                continue;
            }

            let mut closing = Closing::clone(before);
            self.advance(&mut closing, signers);
            if closing != **before {
                self.work += self.draft.row_work(&closing.row());
                self.spaces.closings.store(self.draft, closing);
            }
        }

        self.work
    }

    /// Takes at least one step, and more while the block has work left.
    fn advance(&mut self, closing: &mut Closing, signers: &Signers) {
        if closing.phase == Phase::Copying {
            self.count_consent(closing, signers);
        }

        let step = match closing.phase {
            // Old pages that are pinned now could never be converted.
            Phase::Sealing if conversion::is_running(self.draft) => return,
            Phase::Sealing => Self::seal,
            Phase::Dropping => Self::drop_rows,
            Phase::Copying | Phase::Closed => return,
        };

        self.draft.apply();
        let phase = closing.phase;
        step(self, closing);
        while closing.phase == phase && self.work < self.work_max {
            step(self, closing);
        }
    }

    /// Pins the newest versions, or looks for the next key length that has earlier versions.
    fn seal(&mut self, closing: &mut Closing) {
        let prefix = closing.prefix.clone();
        if closing.ranges.is_empty() {
            self.pin(closing, 0);
            closing.cursor = closed_range(&prefix, prefix.len() as u16).start;
            return;
        }

        let mut next = None;
        let tree = &self.draft.state.tree;
        tree.scan_from(&closing.cursor, &[EARLIER], |row, _| {
            next = Some(row);
            false
        });
        let Some(row) = next else {
            return self.end_sealing(closing);
        };
        let length = u16::from_be_bytes([1, 2].map(|at| row.get(at).copied().unwrap_or(0)));
        if usize::from(length) > KEY_BYTES_MAX {
            return self.end_sealing(closing);
        }

        self.work += self.draft.row_work(&row);
        let range = closed_range(&prefix, length);
        if range.contains(&row) {
            self.pin(closing, length);
        }

        closing.cursor = if row < range.start {
            range.start
        } else {
            closed_range(&prefix, length + 1).start
        };
    }

    fn pin(&mut self, closing: &mut Closing, key_length: u16) {
        let range = closed_range(&closing.prefix, key_length);
        self.work += PIN_WORK + self.draft.row_work(&range.start);
        let pin = self.draft.pin(&range);
        let level = pin.level;
        closing.bytes += pin.bytes;
        closing.ranges.push(Pinned { key_length, level });
    }

    fn end_sealing(&mut self, closing: &mut Closing) {
        let mut hasher = Hasher::new(Domain::Map);
        hasher.update(b"closing\0");
        for pinned in &closing.ranges {
            let range = closed_range(&closing.prefix, pinned.key_length);
            hasher.update(self.draft.state.tree.pin_at(&range.start).digest.as_bytes());
        }

        self.work += ITEM_WORK * closing.ranges.len() as u64;
        closing.content = Some(hasher.finish());
        closing.phase = Phase::Copying;
        closing.cursor = Bytes::new();
    }

    /// Starts the waiting time or the dropping. The waiting time starts again if the conditions
    /// lapse, for example because a member with a copy has left.
    fn count_consent(&mut self, closing: &mut Closing, signers: &Signers) {
        self.work += ITEM_WORK * (1 + signers.members().len()) as u64;
        let consent = closing.consent(signers.members());
        let now_us = self.block.timestamp_us;

        let is_ready =
            consent.copies >= consent.copies_needed && consent.missing.len() <= consent.missing_max;
        closing.ready_us = is_ready.then(|| closing.ready_us.unwrap_or(now_us));

        let waited_seconds = closing
            .ready_us
            .map(|ready_us| now_us.saturating_sub(ready_us) / 1_000_000);
        let has_waited = waited_seconds.is_some_and(|seconds| seconds >= CLOSING_WAIT_SECONDS);
        let may_drop = has_waited || (is_ready && consent.missing.is_empty());
        if may_drop && !self.spaces.totals.is_counting(&closing.prefix) {
            closing.phase = Phase::Dropping;
            self.draft.end_resumable(&closing.prefix);
        }
    }

    /// Drops one batch of rows.
    fn drop_rows(&mut self, closing: &mut Closing) {
        let mut ranges = closing.ranges.iter().rev();
        let Some(pinned) = ranges.nth(closing.dropped_ranges.into()) else {
            return self.remove_due_rows(closing);
        };

        let low = closed_range(&closing.prefix, pinned.key_length).start;
        let before = self.draft.state.tree.pin_at(&low);

        // From format 6, a rule about erasure can also protect private fields.
        let keeps_times = (closing.is_forgettable || self.draft.has(Feature::Editions))
            && self.draft.has(Feature::LastingWriteTimes)
            && self.spaces.needs_write_time(&closing.prefix);

        // The key of the previous earlier version, and up to which number its values are erased.
        let mut forgotten = (Bytes::new(), 0);
        for (row, body) in self.draft.drop_leaves(&low, self.batch_bytes()) {
            self.work += ITEM_WORK + u64::from(closing.is_forgettable) * FORGETTABLE_WORK;
            if let [ENTRY, key @ ..] = &row[..] {
                let head = Head::from_body(&body).expect("a stored entry must decode");
                closing.dropped_keys += 1;
                closing.has_due_rows |= head.is_due;
                self.draft.release_newest(key, &head.version);
                if keeps_times {
                    self.work += WRITE_TIME_WORK + key.len() as u64;
                    self.draft.keep_write_time(key, &head.version);
                }
                continue;
            }

            let key = rows::key_in_earlier(&row).unwrap_or_default();
            if closing.is_forgettable && forgotten.0 != key {
                let number = self.draft.head(key).map_or(0, |head| head.forgotten);
                forgotten = (Bytes::copy_from_slice(key), number);
            }

            let version = Version::read(&body, forgotten.1).expect("a stored version must decode");
            self.draft.remove_class(key, &version, Position::Earlier);
            self.draft.counters.remove_earlier(key, &version);
        }

        let after = self.draft.state.tree.pin_at(&low);
        self.work += ITEM_WORK + before.bytes - after.bytes;
        closing.dropped_bytes += before.bytes - after.bytes;
        closing.dropped_ranges += u16::from(after.kept_from.is_none());
        closing.cursor = after.kept_from.unwrap_or_default();
    }

    /// Removes one batch of the rows that schedule the expiry of dropped keys. They are sorted by
    /// time, so all of them must be looked at, but they could otherwise stay for years.
    fn remove_due_rows(&mut self, closing: &mut Closing) {
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut next = None;
        let bytes_max = self.batch_bytes();

        if closing.has_due_rows {
            let tree = &self.draft.state.tree;
            tree.scan_from(&closing.cursor, &[DUE], |row, _| {
                let row = Bytes::copy_from_slice(&row);
                if bytes >= bytes_max {
                    next = Some(row);
                    return false;
                }
                bytes += ITEM_WORK + row.len() as u64;
                if rows::read_due(&row).is_some_and(|(_, key)| key.starts_with(&closing.prefix)) {
                    found.push(row);
                }
                true
            });
        }

        self.work += bytes + ITEM_WORK * found.len() as u64;
        for row in found {
            self.draft.set(row, None);
        }

        if next.is_none() {
            closing.phase = Phase::Closed;
        }
        closing.cursor = next.unwrap_or_default();
    }

    fn batch_bytes(&self) -> u64 {
        self.work_max
            .saturating_sub(self.work)
            .clamp(1, BATCH_BYTES)
    }
}

/// Returns whether `closing` has been cancelled. A vote also does that by removing its account, or
/// its space with the entries, because an abuser could otherwise protect them by freezing them.
pub(crate) fn is_cancelled(closing: &Closing, spaces: &Spaces, removals: &Removals) -> bool {
    let space = spaces.of(&closing.prefix);
    closing.phase < Phase::Dropping
        && (removals.has(Kind::Reopen, &closing.prefix)
            || removals.has(Kind::Account, closing.account.as_bytes())
            || space.is_some_and(|space| removals.has(Kind::Space, &space.prefix)))
}

/// Begins to cancel a closing: its rows can change again, but its keys stay frozen. Returns the
/// work that this took.
pub(crate) fn release_pins(closing: &Closing, draft: &mut Draft, spaces: &mut Spaces) -> u64 {
    for pinned in &closing.ranges {
        let low = closed_range(&closing.prefix, pinned.key_length).start;
        draft.unpin(&low);

        // Only an edit merges the pages that pinning has split. Without this one, an owner could
        // fill the tree with empty pages for free by closing and cancelling in a loop.
        if draft.has(Feature::AgreedClosings) {
            draft.set(low.clone(), draft.row(&low));
        }
    }

    let prefix = closing.prefix.clone();
    let closed_by = closing.closed_by.clone();
    let mut released = Closing::new(prefix, closed_by, &closing.account);
    released.is_forgettable = closing.is_forgettable;
    spaces.closings.store(draft, released);

    PIN_WORK * closing.ranges.len() as u64
}

/// Removes a cancelled closing that has no pins.
pub(crate) fn remove(
    prefix: &[u8],
    draft: &mut Draft,
    spaces: &mut Spaces,
    removals: &mut Removals,
) {
    let closing = &draft.closing(prefix).expect("a closing must have a row");
    if draft.head(&closing.prefix) == Some(marker()) {
        draft.set(rows::row(ENTRY, &closing.prefix), None);
    }

    spaces.closings.remove(draft, closing);
    if removals.has(Kind::Reopen, prefix) {
        removals.set(draft, Kind::Reopen, prefix, None);
    }

    // Versions did not expire while they were frozen, and their expiry rows may be gone. An owner
    // cannot cause that from format 5, or it could have its space scanned over and over.
    if !draft.end_resumable(prefix)
        && let Some(space) = spaces.of(prefix)
        && space.rules.keep != Keep::default()
    {
        removals.set(draft, Kind::Trim, &space.prefix, Some(Bytes::new()));
    }
}

/// Clears the confirmations of the closings that have dropped nothing. A successor ledger does this
/// in its first block, because its members may not be those that made the copies.
pub(crate) fn clear_confirmations(draft: &mut Draft, spaces: &mut Spaces) {
    let all = Arc::clone(spaces.closings.unfinished());
    for closing in all.values() {
        if closing.phase != Phase::Copying {
            continue;
        }

        let closing = Closing {
            confirmations: Vec::new(),
            ready_us: None,
            ..Closing::clone(closing)
        };
        spaces.closings.store(draft, closing);
    }
}
