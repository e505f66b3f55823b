//! Starts the replay from a snapshot if the log does not reach back to genesis.
//!
//! A snapshot is used in place of the missing blocks only if certificates prove that it is genuine.
//! If the log still has blocks below the snapshot, they must form a chain that ends at the
//! snapshot's block.

use consortium_committee::{Height, VoterRecord};
use consortium_datadir::Tip;
use consortium_datadir::store::snapshot_store::SNAPSHOTS;
use consortium_replica::log_records::Name;
use consortium_replica::{Block, Record};
use consortium_storage::Position;

use super::findings::Place;
use super::walk::Walk;

impl Walk<'_> {
    /// Prepares to verify a pruned log. The reconfiguration blocks that started the log's earliest
    /// views (committee epochs) have been pruned, so this loads those views from the snapshot
    /// store.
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
        let Some(held) = self.kept.base_for(first) else {
            return false;
        };
        let Some(snapshot_store) = &self.kept.snapshot_store else {
            return false;
        };

        let height = held.taken.height;
        let rebased = self.replay.rebase(self.context, &held, &|leaf| {
            (self.on_bytes)(leaf.bytes.into());
            snapshot_store.segment(leaf)
        });
        let header = match rebased {
            Ok(header) => header,
            Err(what) => {
                let what = format!("snapshot {height}: {what}");
                self.findings.add(SNAPSHOTS, Place::Height(height), what);
                return false;
            }
        };

        if let Some(compare) = &mut self.compare {
            compare.rebase(&self.replay, self.findings);
        }
        self.last = Tip {
            header,
            digest: held.taken.header,
        };
        self.views.proved(&self.kept.steps, height);
        self.votes.forget_below(height.next());
        self.base = height;

        self.findings.note(format!(
            "blocks up to {height} are pruned, so the replay starts from the snapshot at that \
             height"
        ));
        true
    }

    /// Restarts the replay from a snapshot if `record` shows that the member had just downloaded a
    /// snapshot. There are two signs of a download. Either the record refers to the height of a
    /// snapshot beyond the last block read, or it refers to a view that no earlier block in the log
    /// started.
    pub(super) fn meet(&mut self, record: &Record) {
        let (view, height) = match record {
            Record::Voter(view, VoterRecord::Persisted(height, _)) => (*view, *height),
            Record::Voter(view, _) => (*view, Height(0)),
            Record::Certificate(held) => (held.ballot.view, held.ballot.height),
            // A decision is logged before its block, so its height is no sign of a downloaded
            // snapshot.
            Record::Decision(held) => (held.ballot.view, Height(0)),
            Record::Payload(..) | Record::Batch(_) | Record::Block(_) => return,
            Record::Engine(..) | Record::Fault(_) => return,
        };

        let tip = self.last.header.height;
        let mut bases = self.kept.bases.iter().map(|held| held.taken.height);
        let is_base = height > tip && bases.any(|base| base == height);
        if is_base || self.views.get(view).is_none() {
            // If there is no snapshot, the record is checked as usual.
            self.rebase(tip.next().next());
        }
    }

    /// Verifies that a block at or below the snapshot's height is part of the chain that ends at
    /// the snapshot's block. The block is not executed.
    pub(super) fn pass(&mut self, block: &Block, position: Position) {
        let Block { header, body } = block;
        let height = header.height;
        let digest = header.digest();
        self.known(Name::Block(height), position);

        // Record the header, because the log may later contain this member's PERSIST vote for it.
        let mut wrong = self.votes.block(block, digest).err();
        if let Some((before, digest)) = self.passed.replace((header.clone(), digest))
            && let Err(error) = header.follows(&before, &digest)
        {
            wrong = Some(error.to_string());
        }
        if height == self.base && digest != self.last.digest {
            wrong = Some(format!(
                "its digest is {digest}, but the snapshot was taken after block {}",
                self.last.digest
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
