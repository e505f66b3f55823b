//! Rereads the stored snapshots slowly, so that damage is repaired before they are needed.
//!
//! A snapshot reuses the unchanged segments of the previous one without reading them, so a damaged
//! segment would be inherited forever. Reading it removes it from the index, and the next snapshot
//! then writes it again from the state. The scrubber runs on the `checkpointer` thread, because
//! that thread also deletes snapshots.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use consortium_checkpoint::Leaf;
use consortium_committee::Height;
use consortium_datadir::store::snapshot_store::{self, SnapshotStore};
use consortium_membership::register::Operation;

use super::own_transaction::OwnTransaction;
use crate::status::SharedStatus;

/// The bytes that are read at once. With [`PAUSE`], that is about 90 GiB a day.
const SLICE_BYTES: u64 = 16 << 20;
/// How long the thread must be idle before it reads a slice.
pub(super) const PAUSE: Duration = Duration::from_secs(15);
/// How often a pass reads from the disk instead of the page cache, and includes the small files.
const FULL_PASS_EVERY: Duration = Duration::from_secs(86_400);

/// The progress of the current pass over all snapshots.
#[derive(Default)]
pub(crate) struct Scrubber {
    /// Requests the checkpoint that repairs a segment.
    requests: Option<OwnTransaction>,
    unread: Vec<Leaf>,
    last_full_pass: Option<Instant>,
    /// The reconfiguration blocks that could not be read.
    damaged_steps: Vec<Height>,
    /// Whether this full pass has requested a checkpoint. A checkpoint costs every member work, so
    /// a failing disk must not cause many.
    has_requested: bool,
}

impl Scrubber {
    pub(crate) fn new(requests: OwnTransaction) -> Self {
        Self {
            requests: Some(requests),
            ..Self::default()
        }
    }

    /// Continues the current pass, or starts one if a full pass is due.
    pub(super) fn on_idle(&mut self, store: &SnapshotStore) {
        if !self.unread.is_empty() || self.is_full_pass_due() {
            self.read_slice(store);
        }
    }

    /// Reads the next segments. It is also called before each snapshot, because the thread of a
    /// busy member is never idle.
    pub(super) fn read_slice(&mut self, store: &SnapshotStore) {
        if self.unread.is_empty() {
            self.start_pass(store);
        }

        let mut bytes = 0;
        while bytes < SLICE_BYTES
            && let Some(leaf) = self.unread.pop()
        {
            // The segment may have been deleted with its snapshot since the pass began.
            if store.packs().has(&leaf.digest) {
                bytes += u64::from(leaf.bytes);
                if let Err(error) = store.segment(&leaf) {
                    tracing::error!(%error, "a snapshot is damaged; the next one will repair it");
                }
            }
        }
    }

    fn is_full_pass_due(&self) -> bool {
        self.last_full_pass
            .is_none_or(|at| at.elapsed() >= FULL_PASS_EVERY)
    }

    fn start_pass(&mut self, store: &SnapshotStore) {
        if self.is_full_pass_due() {
            self.last_full_pass = Some(Instant::now());
            self.has_requested = false;

            snapshot_store::evict_from_cache(store);
            self.damaged_steps = store.steps().into_iter().map(|(at, _)| at).collect();
            self.damaged_steps
                .retain(|at| !matches!(store.step(*at), Ok(Some(_))));
            if let Err(error) = snapshot_store::repair_descriptions(store) {
                tracing::error!(%error, "cannot repair the description of a snapshot");
            }
        }

        let held = store.held();
        let mut seen = BTreeSet::new();
        let leaves = held.iter().flat_map(|snapshot| snapshot.manifest.leaves());
        self.unread = leaves
            .filter(|leaf| seen.insert(leaf.digest))
            .copied()
            .collect();
        self.unread.reverse();
    }

    /// Reports the damage that remains, and requests a checkpoint if that would repair it.
    pub(super) fn report(&mut self, store: &SnapshotStore, status: &SharedStatus) {
        let damaged = store.newest().filter(|newest| {
            let mut leaves = newest.manifest.leaves().iter();
            leaves.any(|leaf| !store.packs().has(&leaf.digest))
        });
        if let Some(requests) = &mut self.requests
            && damaged.is_some()
            && !self.has_requested
            && self.last_full_pass.is_some()
        {
            self.has_requested = requests.submit(status.tip().header.height, &Operation::Snapshot);
        }

        self.damaged_steps
            .retain(|at| !matches!(store.step(*at), Ok(Some(_))));
        let step = self.damaged_steps.first().map(|height| {
            format!(
                "the file for block {height} in data/views is damaged or missing. Check the disk, \
                 and copy that file from another member"
            )
        });
        let snapshot = damaged.map(|snapshot| {
            format!(
                "the newest snapshot, at height {}, is damaged. Check the disk. The next \
                 checkpoint repairs it, and `consortium checkpoint now` requests one",
                snapshot.taken.height
            )
        });

        status.findings.set("damage", step.or(snapshot));
    }
}
