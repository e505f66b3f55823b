//! Deletes the rows of pruned blocks, and determines which log files are no longer needed.

use std::collections::BTreeSet;

use consortium_crypto::Digest;
use consortium_storage::{Batch, Position, Range, TableError};

use super::{Boundary, Pruning, STANDING, TableWriter, thin_out};
use crate::store::index::{BATCHES, BLOCKS, CERTIFICATES, META, RESULTS, SEQUENCES, place};
use crate::store::long_results;
use crate::store::pages::pages;
use crate::store::receipt_tiles::{ReceiptTiles, TILES};

/// The number of rows of the `batches` table that one scan reads.
const BATCHES_AT_ONCE: usize = 4096;

impl TableWriter {
    /// Deletes the rows of blocks up to `pruning.floor`, and returns the first log file that is
    /// still needed. Returns `None` if the database has not reached that height yet.
    ///
    /// The database then covers all log records so far, so the caller must commit first.
    pub fn prune(&mut self, pruning: &Pruning) -> Result<Option<u64>, TableError> {
        if self.parts.tip.height < pruning.floor {
            return Ok(None);
        }

        let mut batch = Batch::new();
        self.put_records(&mut batch);
        self.prune_with(pruning, batch).map(Some)
    }

    /// Like [`TableWriter::prune`], but the database keeps covering only the log records of the
    /// last commit. A restart would otherwise skip the blocks that have arrived since that commit
    /// began.
    pub fn prune_committed(&mut self, pruning: &Pruning) -> Result<Option<u64>, TableError> {
        if self.parts.tip.height < pruning.floor {
            return Ok(None);
        }

        self.prune_with(pruning, Batch::new()).map(Some)
    }

    fn prune_with(&mut self, pruning: &Pruning, mut batch: Batch) -> Result<u64, TableError> {
        assert!(self.begun.is_none(), "a commit must finish before pruning");

        let floor = pruning.floor;
        let before = pruning.before;
        let held = &pruning.held;
        let waiting: BTreeSet<Digest> = self
            .blocks
            .iter()
            .flat_map(|block| block.batches.iter().map(|(digest, _)| *digest))
            .collect();

        // Some batches in old log files are not in any block. Keep those that the transaction pool
        // still holds. The others will never be ordered.
        let is_wanted = |digest: &Digest, at: &mut Position| {
            at.file >= before || held.contains(digest) || waiting.contains(digest)
        };
        self.open.retain(is_wanted);

        // An uncommitted block may refer to a batch that a pruned block also referred to.
        let named = self.blocks.iter().flat_map(|block| {
            let named = block.batches.iter().filter(|(_, is_named)| *is_named);
            named.map(|(digest, _)| (*digest, block.header.height))
        });
        let named = named.filter(|(digest, _)| !self.open.contains_key(digest));
        for (digest, height) in named.collect::<Vec<_>>() {
            if let Some(position) = self.index.batch_place(&digest)? {
                self.need(position.file, height);
            }
        }

        let used = self.needed.iter().filter(|(_, height)| **height > floor);
        let open = self.open.values().map(|position| position.file);
        let files = used.map(|(file, _)| *file).chain(open);
        // Never delete a file that startup reads.
        let first = files.fold(before.min(self.covered.settled), u64::min);
        self.needed.retain(|file, _| *file >= first);

        // Commit the boundary before deleting any row, so that a crash can leave extra rows but no
        // missing ones.
        self.pruned = self.pruned.max(Boundary {
            height: floor,
            receipts: pruning.receipts,
        });
        batch.put(META, STANDING, self.standing());
        self.index.tables().commit(batch)?;
        self.index
            .committed(self.covered.saved, self.parts.tip.height);

        self.delete_rows(pruning, first)?;
        Ok(first)
    }

    /// Deletes the pruned rows in several commits, from the lowest key up. `first` is the first log
    /// file that remains.
    ///
    /// A crash between commits is safe, because the checkpoint above the pruned blocks is durable.
    /// Sequence numbers are deleted before their blocks, because the lowest stored sequence number
    /// determines which events are reported as pruned.
    fn delete_rows(&self, pruning: &Pruning, first: u64) -> Result<(), TableError> {
        assert!(
            pruning.receipts <= self.parts.frontier.size(),
            "receipts must be committed before they are pruned"
        );

        // Keep the results of the last `span` pruned blocks. Their transactions may not have
        // expired yet, and future snapshots must include the results of all unexpired transactions.
        let remembered = pruning.floor.minus(self.span);
        let above = pruning.floor.next().0;
        let below = |end: u64| Range::between(&[], &end.to_be_bytes());
        let ranges = [
            (SEQUENCES, below(pruning.receipts)),
            (BLOCKS, below(above)),
            (CERTIFICATES, below(above)),
            (RESULTS, below(remembered.0)),
            (TILES, ReceiptTiles::forgotten(pruning.receipts)),
        ];

        let tables = &**self.index.tables();
        thin_out(tables, ranges.clone())?;
        long_results::prune(tables, remembered)?;
        self.forget_batches(first)?;

        let mut rest = Batch::new();
        for (table, range) in ranges {
            rest.delete_range(table, range);
        }
        tables.commit(rest)
    }

    /// Deletes the rows of batches in the log files numbered below `first`, in several commits.
    fn forget_batches(&self, first: u64) -> Result<(), TableError> {
        let tables = self.index.tables();
        for page in pages(&**tables, BATCHES, Range::all(), BATCHES_AT_ONCE) {
            let mut batch = Batch::new();
            for (digest, row) in page? {
                if place(&row).is_none_or(|position| position.file < first) {
                    batch.delete(BATCHES, digest);
                }
            }

            if !batch.is_empty() {
                tables.commit(batch)?;
            }
        }

        Ok(())
    }
}
