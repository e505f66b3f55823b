//! Starts the replay from a snapshot if the log does not reach back to genesis.
//!
//! A snapshot replaces blocks only if certificates prove it. Any blocks below it that are still in
//! the log must lead to it.

use super::findings::Place;
use super::walk::Walk;
use crate::committee::{Height, VoterRecord};
use crate::consortium::log_records::Name;
use crate::consortium::{Block, Record};
use crate::node::store::snapshot_store::SNAPSHOTS;
use crate::storage::Position;

impl Walk<'_> {
    /// Prepares for a pruned log. Its first records belong to views whose reconfiguration blocks
    /// are no longer in the log, so those views are loaded from the snapshot store.
    pub(super) fn begin(&mut self) {
        if let Some(held) = self.kept.bases.first() {
            let height = held.taken.height;
            self.views.proved(&self.kept.steps, height);
            self.votes.begin(height.next());
            self.base = height;
        }
    }

    /// Continues the replay from a snapshot, because the blocks below `first` are missing. Returns
    /// whether a suitable snapshot was found.
    pub(super) fn rebase(&mut self, first: Height) -> bool {
        let Some((held, snapshot_store)) = self
            .kept
            .base_for(first)
            .zip(self.kept.snapshot_store.as_ref())
        else {
            return false;
        };
        let height = held.taken.height;
        match self.replay.rebase(self.context, snapshot_store, &held) {
            Err(what) => {
                let what = format!("snapshot {height}: {what}");
                self.findings.add(SNAPSHOTS, Place::Height(height), what);
                return false;
            }
            Ok(tip) => {
                if let Some(compare) = &mut self.compare {
                    compare.rebase(&self.replay, self.findings);
                }
                self.last = (tip, held.taken.header);
            }
        }
        self.views.proved(&self.kept.steps, height);
        self.votes.forget_below(height.next());
        self.base = height;
        self.findings.note(format!(
            "blocks up to {height} are pruned, so the replay starts from the snapshot at that \
             height"
        ));
        true
    }

    /// Restarts the replay from a snapshot if `record` shows that the member had just downloaded
    /// one. That is the case if the record refers to a snapshot's height above the last block, or
    /// to a view that the log has not introduced.
    pub(super) fn meet(&mut self, record: &Record) {
        let (view, height) = match record {
            Record::Voter(view, VoterRecord::Persisted(height, _)) => (*view, *height),
            Record::Voter(view, _) => (*view, Height(0)),
            Record::Certificate(held) => (held.ballot.view, held.ballot.height),
            // A decision is logged before its block.
            Record::Decision(held) => (held.ballot.view, Height(0)),
            Record::Payload(..) | Record::Batch(_) | Record::Block(_) => return,
            Record::Engine(..) | Record::Fault(_) => return,
        };
        let tip = self.last.0.height;
        let mut bases = self.kept.bases.iter().map(|held| held.taken.height);
        let is_base = height > tip && bases.any(|base| base == height);
        if is_base || self.views.get(view).is_none() {
            // If there is no snapshot, the record is checked as usual.
            self.rebase(tip.next().next());
        }
    }

    /// Handles a block that a snapshot covers. It is not executed, but it must lead to the
    /// snapshot.
    pub(super) fn pass(&mut self, block: &Block, position: Position) {
        let Block { header, body } = block;
        let (height, digest) = (header.height, header.digest());
        self.known(Name::Block(height), position);
        // Record the header, because its PERSIST vote may follow.
        let mut wrong = self.votes.block(block, digest).err();
        if let Some((before, digest)) = self.passed.replace((header.clone(), digest))
            && let Err(error) = header.follows(&before, &digest)
        {
            wrong = Some(error.to_string());
        }
        if height == self.base && digest != self.last.1 {
            wrong = Some(format!(
                "its digest is {digest}, but the snapshot was taken after block {}",
                self.last.1
            ));
        }
        if header.body != body.root() {
            wrong = Some("its body does not match its header".into());
        }
        if let Some(what) = wrong {
            self.findings.at(position, height, what);
        }
        if let Some(compare) = &mut self.compare {
            compare.passed(height, body);
        }
        for batch in body.batches() {
            self.batches.release(&batch.digest());
        }
    }
}
