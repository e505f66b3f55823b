//! Collects everything from the log that the local database does not contain.
//!
//! The database indexes blocks and batches, so the scan needs only those that are newer than the
//! database. It needs all other records, however old they are: our votes, proposals, decisions,
//! faults, and the certificates that establish the current view.

use std::collections::BTreeSet;

use consortium_blocks::BatchRef;
use consortium_committee::{Certificate, Height};
use consortium_crypto::Digest;
use consortium_machine::mutants::{self, Mutant};
use consortium_replica::Record;
use consortium_replica::log_records::{self, Name};
use consortium_replica::log_replay::LogReplay;

use super::Database;

/// The records that the scan has found. `P` is the position of a record in the log.
#[derive(Debug)]
pub struct LogScan<P> {
    /// The position of the last log record that the local database has processed.
    saved: P,
    top: Height,
    unindexed: Vec<(Name, P)>,
    pub(super) log_replay: LogReplay,
}

impl<P: Copy + Ord> LogScan<P> {
    /// Starts a scan for the records that `database` lacks.
    pub fn new(database: Database<P>) -> Self {
        Self {
            saved: database.saved,
            top: database.height.unwrap_or_default(),
            unindexed: Vec::new(),
            log_replay: LogReplay::default(),
        }
    }

    /// Adds the certificates of view changes whose blocks may no longer be in the log.
    pub(super) fn add_view_changes(&mut self, certificates: Vec<Certificate>) {
        for certificate in certificates {
            self.log_replay.take(&Record::Certificate(certificate));
        }
    }

    /// Returns whether the scan needs the record at `position`, so that the caller can avoid
    /// decoding the others. `is_indexed` says whether the record is a block or a batch.
    pub fn needs(&self, position: P, is_indexed: bool) -> bool {
        position > self.saved || !is_indexed
    }

    /// Processes the next record that the scan [needs](Self::needs).
    pub fn take(&mut self, record: &Record, position: P) {
        let is_covered = position <= self.saved;
        if mutants::is(Mutant::SkippedRecord) && is_covered && matches!(record, Record::Voter(..)) {
            return;
        }

        self.log_replay.take(record);
        if let Record::Block(block) = record {
            self.top = self.top.max(block.header.height);
        }

        let name = log_records::name(record);
        if !is_covered && name != Name::Nameless {
            self.unindexed.push((name, position));
        }
    }

    /// Returns the height of the last block in the log or in the database.
    pub fn top(&self) -> Height {
        self.top
    }

    /// Returns the blocks, batches and certificates that the database has yet to index, in the
    /// order of the log.
    pub fn unindexed(&self) -> &[(Name, P)] {
        &self.unindexed
    }

    /// Returns whether the scan has found every block from height 1 to the top of the log.
    pub(super) fn has_every_block(&self) -> bool {
        let mut next = Height(1);
        for (name, _) in &self.unindexed {
            if *name == Name::Block(next) {
                next = next.next();
            }
        }
        next > self.top
    }

    /// Drops the scanned records that are obsolete because the database was restored from the
    /// snapshot at height `base`. `read` must return the log record at a given position.
    ///
    /// Returns the batches that are used only by blocks at or below `base`. These batches are no
    /// longer waiting to be ordered.
    ///
    /// # Errors
    ///
    /// Returns any error from `read`.
    pub fn discard_up_to<E>(
        &mut self,
        base: Height,
        read: impl Fn(P) -> Result<Record, E>,
    ) -> Result<BTreeSet<Digest>, E> {
        let used_by = |is_wanted: &dyn Fn(Height) -> bool| {
            let mut used = BTreeSet::new();
            for (name, position) in &self.unindexed {
                if matches!(name, Name::Block(height) if is_wanted(*height))
                    && let Record::Block(block) = read(*position)?
                {
                    used.extend(block.body.batches().map(BatchRef::digest));
                }
            }
            Ok(used)
        };

        let mut finished = used_by(&|height| height <= base)?;
        if !finished.is_empty() {
            // A faulty leader may have referred to the same batch again in a later block.
            let above = used_by(&|height| height > base)?;
            finished.retain(|digest| !above.contains(digest));
        }

        self.unindexed.retain(|(name, _)| match name {
            Name::Block(height) | Name::Certificate(height) => *height > base,
            Name::Batch(digest) => !finished.contains(digest),
            Name::Nameless => true,
        });
        Ok(finished)
    }
}
