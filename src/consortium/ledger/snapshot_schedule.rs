//! Determines the heights at which all members take a snapshot.
//!
//! A snapshot is due after a number of blocks or bytes, or on a member's request. Time plays no
//! part, so all members choose the same heights.
//!
//! A snapshot becomes a checkpoint when the committee certifies it in a checkpoint block. Only the
//! latest snapshot, called the *open* snapshot, can be certified. It stops being open when it is
//! certified, when the next snapshot is due or when the view ends. A checkpoint block for any other
//! snapshot is treated as an empty block.
//!
//! From format 5, `snapshot_sizes` delays the automatic snapshots of a large state, and such a
//! snapshot stays open in the next view.

use std::sync::Arc;

use consortium_blocks::body::Checkpoint;
use consortium_blocks::{BlockRef, Body, CheckpointRules, Group};
use consortium_committee::Height;
use consortium_crypto::Hasher;
use consortium_membership::register::Register;

use super::snapshot_sizes::Sizes;
use super::{IdChunk, Ledger, Parts};

/// The minimum number of blocks between the last snapshot and one that a member requests, so that a
/// member cannot force one after every block.
const ASKED_BLOCKS_MIN: u64 = 8;

/// If the latest snapshot is not a checkpoint yet, a new snapshot that a member requests is delayed
/// until this many blocks after it. This gives the committee time to certify the latest snapshot.
const TRY_BLOCKS: u64 = 1024;

/// The state of the snapshot schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Snapshots {
    /// The height of the last snapshot that was due, or 0 before the first.
    pub last: Height,
    /// The bytes of operations ordered since the last snapshot, including a fixed overhead per
    /// operation.
    pub bytes: u64,
    /// Whether a member has requested a snapshot.
    pub is_asked: bool,
    /// The block at which the latest snapshot was taken. This is `None` once that snapshot can no
    /// longer become a checkpoint, or already is one.
    pub open: Option<BlockRef>,
    /// This is `None` before the first block of format 5.
    pub(super) sizes: Option<Sizes>,
}

/// The ledger's part of a snapshot, apart from the remembered transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Base {
    /// The last header and the state derived from the chain.
    pub parts: Parts,
    /// The on-chain membership state: the members, governance proposals and clients.
    pub register: Arc<Register>,
    /// The agreed table of ids.
    pub ids: Vec<Arc<IdChunk>>,
}

/// Returns how many bytes a transaction group counts towards the next snapshot: its operations plus
/// a fixed overhead for each.
pub(super) fn weigh(group: &Group) -> u64 {
    group
        .transactions
        .iter()
        .map(|transaction| transaction.operation.len() as u64 + 64)
        .sum()
}

impl Snapshots {
    /// Makes the schedule follow the sizes of the state and the log, with this many `seats`.
    pub(super) fn track_sizes(&mut self, seats: usize) {
        self.sizes.get_or_insert_default().set_seats(seats);
    }

    /// Advances the schedule past the block that `block_ref` identifies. `bytes` is how much the
    /// block's transactions count towards the next snapshot.
    pub(super) fn apply(
        &mut self,
        block_ref: BlockRef,
        body: &Body,
        bytes: u64,
        rules: &CheckpointRules,
    ) {
        if let Body::Checkpoint(checkpoint) = body {
            self.open = None;
            if let Some(sizes) = &mut self.sizes {
                sizes.on_checkpoint(checkpoint.bytes);
            }
        }

        // A large snapshot can take longer than a view lasts, so the next committee votes for it.
        let is_large = self.sizes.is_some_and(|sizes| sizes.is_large(rules));
        if matches!(body, Body::Reconfiguration(_)) && !is_large {
            self.open = None;
        }

        self.bytes = self.bytes.saturating_add(bytes);
        let age = block_ref.height.0.saturating_sub(self.last.0);
        let log_bytes = self
            .bytes
            .saturating_add(age.saturating_mul(self.block_bytes()));

        let is_old = rules.every_blocks > 0 && age >= rules.every_blocks.into();
        let is_full = rules.every_bytes > 0 && self.bytes >= rules.every_bytes;
        let is_automatic = (is_old || is_full) && log_bytes >= self.interval_bytes(rules);
        let is_requested = self.is_asked && age >= self.spacing();
        if !is_automatic && !is_requested {
            return;
        }

        if let Some(sizes) = &mut self.sizes {
            sizes.on_snapshot(log_bytes, is_requested && self.open.is_some());
        }
        self.last = block_ref.height;
        self.bytes = 0;
        self.is_asked = false;
        self.open = Some(block_ref);
    }

    fn block_bytes(&self) -> u64 {
        self.sizes.unwrap_or_default().block_bytes()
    }

    fn interval_bytes(&self, rules: &CheckpointRules) -> u64 {
        self.sizes.map_or(0, |sizes| sizes.interval_bytes(rules))
    }

    /// Returns the minimum number of blocks between the last snapshot and a requested one.
    fn spacing(&self) -> u64 {
        match (self.last, self.open) {
            (Height(0), _) => 1,
            // Give the previous snapshot time to become a checkpoint first.
            (_, Some(_)) => TRY_BLOCKS * self.sizes.map_or(1, |sizes| sizes.request_factor()),
            (_, None) => ASKED_BLOCKS_MIN,
        }
    }

    /// Returns whether `body` refers to the snapshot that can currently become a checkpoint.
    pub(super) fn takes(&self, body: &Checkpoint) -> bool {
        let named = BlockRef {
            height: body.height,
            digest: body.header,
        };
        self.open == Some(named)
    }

    /// Returns when the next snapshot is due. The first value is a height, and the second is the
    /// number of further bytes of operations. Whichever is reached first triggers the snapshot, and
    /// a value is `None` if that trigger is inactive. A member can also request an earlier snapshot
    /// once the previous one has become a checkpoint. For a large state, both values are upper
    /// bounds, because blocks and operations together make up the log that it waits for.
    pub fn due(&self, rules: &CheckpointRules) -> (Option<Height>, Option<u64>) {
        let missing_bytes = self.interval_bytes(rules).saturating_sub(self.bytes);
        let count = missing_bytes
            .div_ceil(self.block_bytes())
            .max(rules.every_blocks.into());
        let by_count = (rules.every_blocks > 0).then(|| self.last.plus(count));
        let by_asking = self.is_asked.then(|| self.last.plus(self.spacing()));
        let height = [by_count, by_asking].into_iter().flatten().min();

        let left = rules
            .every_bytes
            .saturating_sub(self.bytes)
            .max(missing_bytes);
        (height, (rules.every_bytes > 0).then_some(left))
    }

    /// Returns how much log cannot be pruned, if several snapshots in a row have not become
    /// checkpoints. It is always `None` before format 5.
    pub fn overdue_bytes(&self, rules: &CheckpointRules) -> Option<u64> {
        self.sizes?.overdue_bytes(rules)
    }

    /// Adds the schedule to the ledger's state digest.
    pub(super) fn hash_into(&self, hasher: &mut Hasher) {
        let open = self.open.unwrap_or_default();
        for number in [
            self.last.0,
            self.bytes,
            self.is_asked.into(),
            self.open.is_some().into(),
            open.height.0,
        ] {
            hasher.update(&number.to_le_bytes());
        }
        hasher.update(open.digest.as_bytes());

        for number in self.sizes.iter().flat_map(Sizes::numbers) {
            hasher.update(&number.to_le_bytes());
        }
    }
}

impl Ledger {
    /// Returns the state to snapshot, if a snapshot is due at the current height.
    pub fn base(&self) -> Option<Base> {
        let open = self.parts.snapshots.open?;

        if open.height != self.height() {
            return None;
        }

        Some(Base {
            parts: self.parts.clone(),
            register: Arc::clone(&self.register),
            ids: self.id_chunks(),
        })
    }

    /// Returns the state of the snapshot schedule.
    pub fn snapshots(&self) -> Snapshots {
        self.parts.snapshots
    }

    /// Returns the block of the snapshot that can still become a checkpoint.
    pub fn open_snapshot(&self) -> Option<BlockRef> {
        self.parts.snapshots.open
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_one_is_due_by_count_by_size_or_as_it_is_asked_for() {
        let rules = |every_blocks, every_bytes| CheckpointRules {
            every_blocks,
            every_bytes,
            ..CheckpointRules::default()
        };
        let at = |last, bytes, is_asked| Snapshots {
            last: Height(last),
            bytes,
            is_asked,
            ..Snapshots::default()
        };
        for (snapshots, rules, height, bytes) in [
            (at(0, 0, false), rules(16, 0), Some(16), None),
            (at(16, 100, false), rules(16, 1024), Some(32), Some(924)),
            (at(16, 0, true), rules(16, 0), Some(24), None),
            (at(16, 0, true), rules(0, 0), Some(24), None),
            (at(0, 0, true), rules(16, 0), Some(1), None),
            (at(40, 5000, false), rules(0, 1024), None, Some(0)),
        ] {
            let due = snapshots.due(&rules);
            assert_eq!(due, (height.map(Height), bytes), "{snapshots:?}");
        }
    }

    #[test]
    fn a_checkpoint_is_overdue_only_after_several_snapshots_have_failed() {
        const GIB: u64 = 1 << 30;
        let rules = CheckpointRules::default();
        let overdue = |sizes| {
            let snapshots = Snapshots {
                sizes: Some(sizes),
                ..Snapshots::default()
            };
            snapshots.overdue_bytes(&rules)
        };

        // The longest regular interval of this state is 40 GiB.
        let mut sizes = Sizes::default();
        sizes.on_checkpoint(10 * GIB);
        sizes.on_snapshot(40 * GIB, false);
        assert_eq!(overdue(sizes), None);

        sizes.on_snapshot(80 * GIB, false);
        assert_eq!(overdue(sizes), Some(120 * GIB));

        sizes.on_checkpoint(10 * GIB);
        assert_eq!(overdue(sizes), None);
    }
}
