//! Detects censorship: a leader that keeps ordering blocks but leaves out a *ready* batch, one that
//! a quorum has acknowledged.
//!
//! Each ready batch gets an *allowance*, the number of blocks that may overtake it. When that is
//! used up, we *remind* the committee twice by sending the batch and our acknowledgement again, in
//! case the leader lacked either. If blocks still overtake the batch, we complain about the leader.
//!
//! A correct leader closes a block only when it is full or no ready batch is left. Full blocks get
//! a separate, larger allowance, because a faulty member may have sent the leader a long queue of
//! other batches that we have never seen.
//!
//! Invariants:
//! - Only blocks count against a leader, never time alone. Enforced by `passed`.
//! - Blocks from an earlier leader term, blocks proposed before the batch was ready, and fetched
//!   blocks do not count. Tested by
//!   `blocks_of_an_earlier_regency_and_fetched_ones_count_for_nothing`.
//! - A complaint comes at least one progress timeout after the first reminder, because many small
//!   blocks can be decided while a large batch is in transit. Tested by
//!   `blocks_that_outrun_a_reminder_blame_nobody`.

use std::collections::{BTreeMap, BTreeSet};

use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_machine::{Span, Time};

/// The maximum number of overdue batches that we retransmit after one block, as a reminder to the
/// leader. Further batches wait for the next block.
pub(super) const REMIND_MAX: usize = 8;
/// How many times we retransmit an overdue batch before we complain that the leader is censoring
/// it.
const REMINDERS: u32 = 2;

/// The actions that the censorship check requires after a block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overtaken {
    /// The batches to send and acknowledge again.
    pub remind: Vec<Digest>,
    /// Whether to complain about the leader, because it has left out a batch despite the reminders.
    pub is_complaint: bool,
}

/// How many blocks may be ordered without a batch before we suspect the leader of censoring it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Allowance {
    /// After this many blocks have omitted the batch, we retransmit it to remind the leader. We
    /// complain about the leader if this many further blocks omit the batch despite having room for
    /// it.
    pub(super) blocks: u64,
    /// After we first retransmit the batch, this many full blocks may omit it before we complain
    /// about the leader.
    pub(super) full: u64,
}

/// An applied block, as input to censorship detection. If the block omits a batch that we expect
/// the leader to order, it counts as one omission of that batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Passing {
    pub(super) height: Height,
    /// Whether the block may have had no room for another batch.
    pub(super) is_full: bool,
    pub(super) now: Time,
    /// How long a retransmitted batch may take to reach the leader.
    pub(super) patience: Span,
}

/// The state of the censorship check for one batch that a quorum holds.
#[derive(Clone, Copy, Debug)]
struct Watch {
    /// Only blocks above this height count.
    since: Height,
    allowance: Allowance,
    reminders: u32,
    /// Recorded when we first retransmitted the batch: the number of full blocks applied until
    /// then, the time and the height.
    reminded: (u64, Time, Height),
    /// The batch is checked again when a block above this height is applied.
    due: Height,
}

/// The batches that are tracked for censorship, indexed by the height of their next check.
#[derive(Clone, Debug, Default)]
pub(super) struct OvertakenBatches {
    /// Blocks up to this height do not count against the current leader.
    excused: Height,
    /// The number of full blocks applied so far.
    full: u64,
    watches: BTreeMap<Digest, Watch>,
    due: BTreeSet<(Height, Digest)>,
}

impl Watch {
    /// Starts counting again above the height `since`.
    fn restart(&mut self, since: Height) {
        self.since = since;
        self.reminders = 0;
        self.due = since.plus(self.allowance.blocks);
    }

    /// Returns how many more blocks must leave out the batch before we complain about the leader.
    /// `full` is the number of applied blocks so far that had no room for another batch.
    fn wants(&self, full: u64, block: &Passing) -> u64 {
        let (full_before, reminded_at, reminded_height) = self.reminded;
        let blocks_since = block.height.0.saturating_sub(reminded_height.0);
        let full_since = full - full_before;
        let with_room_since = blocks_since.saturating_sub(full_since);

        // We complain as soon as either allowance is used up.
        let with_room_left = self.allowance.blocks.saturating_sub(with_room_since);
        let full_left = self.allowance.full.saturating_sub(full_since);
        let left = with_room_left.min(full_left);

        // The reminder may still be on its way to the leader, so wait for at least one more block.
        let is_soon = block.now - reminded_at < block.patience;
        if is_soon { left.max(1) } else { left }
    }
}

impl OvertakenBatches {
    /// Excludes the blocks up to `height` from all counts.
    pub(super) fn excuse(&mut self, height: Height) {
        self.excused = self.excused.max(height);
    }

    /// Starts to track a batch that a quorum holds. Only blocks above the height `known` count as
    /// having left it out.
    pub(super) fn watch(&mut self, batch: Digest, known: Height, allowance: Allowance) {
        if self.watches.contains_key(&batch) {
            return;
        }

        let mut watch = Watch {
            since: known,
            allowance,
            reminders: 0,
            reminded: (0, Time(0), known),
            due: known,
        };
        watch.restart(known);

        self.due.insert((watch.due, batch));
        self.watches.insert(batch, watch);
    }

    /// Stops tracking a batch that has left the pool.
    pub(super) fn forget(&mut self, batch: &Digest) {
        if let Some(watch) = self.watches.remove(batch) {
            self.due.remove(&(watch.due, *batch));
        }
    }

    /// Counts an applied block and returns the actions that are due. The caller must first
    /// [`forget`](Self::forget) the block's own batches.
    pub(super) fn passed(&mut self, block: &Passing) -> Overtaken {
        let height = block.height;
        self.full += u64::from(block.is_full);

        let mut overtaken = Overtaken::default();
        while let Some((due, batch)) = self.due.first().copied() {
            if due >= height || overtaken.remind.len() >= REMIND_MAX {
                break;
            }

            self.due.remove(&(due, batch));
            let watch = self.watches.get_mut(&batch);
            let watch = watch.expect("an overdue batch must have an entry in `watches`");

            if watch.since < self.excused {
                watch.restart(self.excused);
            } else if watch.reminders < REMINDERS {
                if watch.reminders == 0 {
                    watch.reminded = (self.full, block.now, height);
                }
                watch.reminders += 1;
                let half = watch.allowance.blocks.div_ceil(REMINDERS.into());
                watch.due = height.plus(half);
                overtaken.remind.push(batch);
            } else if let wants @ 1.. = watch.wants(self.full, block) {
                watch.due = height.plus(wants - 1);
            } else {
                overtaken.is_complaint = true;
                watch.restart(height);
            }

            self.due.insert((watch.due, batch));
        }
        overtaken
    }
}
