//! Commits applied blocks to the local database, and prunes it.
//!
//! Three streams arrive independently: durable log records, applied blocks, and the application's
//! changes at each *sealed* height (one whose header the committee signs). They are buffered, and
//! everything up to a sealed height is then written in one atomic commit. Its contents are fixed
//! when it begins, however long its pages take to write. The writer also tracks which log files are
//! still needed.
//!
//! Invariants:
//! - The database is never ahead of the durable log, because it commits only applied blocks, and
//!   the replica saves a block before it reports it as applied. Enforced by `on_executed`.
//! - All tables take effect at the same height, in one commit. Long results and the rows of a run
//!   may be written earlier, but nothing refers to them until then. Enforced by `finish_commit`.

mod prune;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use consortium_application::Paged;
use consortium_blocks::receipts::ReceiptTree;
use consortium_blocks::{BatchRef, BlockRef, Body, Header};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_membership::register::Register;
use consortium_replica::Applied;
use consortium_replica::ledger::{IdChange, IdChunk, IdScope, Parts, Snapshots, Views};
use consortium_replica::log_records::Name;
use consortium_storage::{Batch, Direction, PageFile, Position, Range, TableError, Tables};
use serde::{Deserialize, Serialize};

use super::index::{
    BATCHES, BLOCKS, CERTIFICATES, Index, META, RESULTS, SEQUENCES, StoredResult, row,
};
use super::long_results::{self, LongResults};
use super::receipt_tiles::ReceiptTiles;
use super::result_rows::result_rows;
use super::saved_state::{SavedState, StateChanges};
use super::state_runs::StateRuns;

/// A request to delete the blocks up to height `floor` and the log files numbered below `before`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pruning {
    /// The height of the last block to delete.
    pub floor: Height,
    /// The number of receipts up to and including that block.
    pub receipts: u64,
    /// The number of the first log file to keep.
    pub before: u64,
    /// The batches that the transaction pool still holds, which must be kept even if they are in
    /// old log files.
    pub held: BTreeSet<Digest>,
}

/// The number of buffered changes that forces a commit.
const PENDING_MAX: usize = 100_000;
/// The same limit for a paged application. Its changes contain no values, and a page that changes
/// repeatedly between two commits is written only once. A put counts twice, and a restart can
/// replay this many changes in a few seconds.
const PAGED_PENDING_MAX: usize = 500_000;
/// The application's state changes arrive in one set for each block header that the committee
/// signs. A commit is forced once this many sets are buffered.
const SEALS_MAX: usize = 64;
/// Long transaction results are committed immediately once this many bytes of them are buffered.
const LONG_RESULT_BYTES_MAX: usize = 16 << 20;

/// The number of rows that one commit deletes. It is small because a row of results can take up to
/// 128 KiB.
const THINNED_AT_ONCE: usize = 256;
/// While pruned rows are being deleted, the database is flushed after this many commits.
const PIECES_UNFLUSHED_MAX: u64 = 64;
/// The key of the row in [`META`] that contains the [`Standing`].
pub const STANDING: &[u8] = b"standing";

/// The key of a row in [`META`] that stores a height. All transactions in [`RESULTS`] below that
/// height have expired, so startup does not read them.
pub const REMEMBERED: &[u8] = b"remembered";

/// Returns the first height that startup must read to find all transactions that have not expired
/// at `tip`.
///
/// This is the height stored in [`REMEMBERED`] or `tip - span`, whichever is higher. `span` is the
/// maximum lifetime of a transaction, in blocks.
pub fn remembered_from(tables: &dyn Tables, tip: Height, span: u64) -> Result<Height, TableError> {
    let row = tables.get(META, REMEMBERED)?;
    let height = row.and_then(|row| Some(u64::from_be_bytes(row[..].try_into().ok()?)));
    Ok(Height(height.unwrap_or_default()).max(tip.minus(span)))
}

/// Makes the current [`Standing`] durable. A previous process may have committed it and been killed
/// before flushing.
pub fn affirm(tables: &dyn Tables) -> Result<(), TableError> {
    if let Some(row) = tables.get(META, STANDING)? {
        let mut batch = Batch::new();
        batch.put(META, STANDING, row);
        tables.commit(batch)?;
    }
    tables.flush()
}

/// A point in the chain up to which the database has no rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Boundary {
    /// The height of the last block without rows.
    pub height: Height,
    /// The number of receipts up to and including that block.
    pub receipts: u64,
}

/// The metadata that describes how far the local database has been written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The ledger's state, except for the results of unexpired transactions, which have their own
    /// table.
    pub parts: Parts,
    /// The file and offset of the last log record that the database covers.
    pub saved: (u64, u32),
    /// The batches that are in the log but not in any applied block yet, each with its log
    /// position. They are called *open* batches.
    pub open: Vec<(Digest, (u64, u32))>,
    /// Maps each log file to the height of the last block that needs a record in that file.
    pub needed: Vec<(u64, Height)>,
    /// The snapshot that the database was restored from.
    pub base: Boundary,
    /// The first log file that startup must read. Everything that startup needs from earlier files
    /// is either in the database or has been copied to a later file.
    pub settled: u64,
    /// The pruning boundary. Rows up to it were pruned or never stored. The boundary is committed
    /// before the rows are deleted, so a crash can leave extra rows but no missing ones.
    pub pruned: Boundary,
}

impl Standing {
    /// Returns the position of the last log record that the database covers.
    pub fn saved(&self) -> Position {
        let (file, offset) = self.saved;
        Position { file, offset }
    }
}

/// An applied block that has not been committed yet.
struct Waiting {
    header: Header,
    digest: Digest,
    is_checkpoint: bool,
    /// The current view and the progress towards the next one, if this block changed them.
    views: Option<Box<Views>>,
    snapshots: Snapshots,
    kept: Arc<Vec<StoredResult>>,
    nodes: Arc<Vec<Digest>>,
    ids: Vec<IdChange>,
    /// The digests of the block's batches. The flag is true if the block only refers to the batch,
    /// and false if it contains it.
    batches: Vec<(Digest, bool)>,
    register: Option<Arc<Register>>,
}

/// The bookkeeping with which a [`TableWriter`] starts, from the database and the log scan.
#[derive(Clone, Debug, Default)]
pub struct Files {
    /// See [`Standing::open`].
    pub open: BTreeMap<Digest, Position>,
    /// See [`Standing::needed`].
    pub needed: BTreeMap<u64, Height>,
    /// See [`Standing::base`].
    pub base: Boundary,
    /// See [`Standing::settled`].
    pub settled: u64,
    /// See [`Standing::pruned`].
    pub pruned: Boundary,
    /// The highest expiry height among the executed transactions that have not expired yet, or
    /// `None` if it is unknown.
    pub expiry: Option<Height>,
    /// The number of bytes of application entries that startup read.
    pub state_bytes: u64,
}

/// The part of the log that the newest commit covers.
#[derive(Clone, Copy)]
struct Covered {
    /// See [`Standing::saved`].
    saved: Position,
    /// See [`Standing::settled`].
    settled: u64,
}

/// The only writer of the local database while the member runs.
pub struct TableWriter {
    index: Arc<Index>,
    receipts: ReceiptTree<ReceiptTiles>,
    state: SavedState,
    parts: Parts,
    saved: Position,
    covered: Covered,
    /// The commit that has begun, without the application's state.
    begun: Option<Batch>,
    open: BTreeMap<Digest, Position>,
    /// Maps each log file to the height of the last block that needs a record in that file.
    needed: BTreeMap<u64, Height>,
    base: Boundary,
    settled: u64,
    pruned: Boundary,
    records: Vec<(Name, Position)>,
    blocks: VecDeque<Waiting>,
    pending: usize,
    /// The long transaction results that belong to buffered blocks and have not been written to the
    /// database yet.
    long_results: LongResults,
    /// The total size of `long_results`, in bytes.
    long_result_bytes: usize,
    /// The maximum lifetime of a transaction, in blocks.
    span: u64,
    /// The height of each block and the highest expiry among its transactions, starting at the
    /// oldest block that has an unexpired transaction.
    remembered: VecDeque<(Height, Height)>,
    /// The changes to the ids that the next commit writes.
    ids: Vec<IdChange>,
}

impl TableWriter {
    /// Creates a writer that continues from the current state of the local database.
    pub fn new(
        index: Arc<Index>,
        span: u64,
        parts: Parts,
        saved: Position,
        files: Files,
    ) -> Result<Self, TableError> {
        let Files {
            open,
            needed,
            base,
            settled,
            pruned,
            expiry,
            state_bytes,
        } = files;

        let tip = parts.tip.height;
        let expiry = expiry.unwrap_or(Height(tip.0.saturating_add(span)));
        let remembered = (remembered_from(&**index.tables(), tip, span)?, expiry);

        let tiles = ReceiptTiles::new(Arc::clone(index.tables()));
        let runs = StateRuns::open(&**index.tables())?.having_read(state_bytes);

        Ok(Self {
            receipts: ReceiptTree::resume(parts.frontier.clone(), tiles),
            state: SavedState::new(runs),
            index,
            parts,
            saved,
            covered: Covered { saved, settled },
            begun: None,
            open,
            needed,
            base,
            settled,
            pruned,
            records: Vec::new(),
            blocks: VecDeque::new(),
            pending: 0,
            long_results: LongResults::new(),
            long_result_bytes: 0,
            span,
            remembered: [remembered].into(),
            ids: Vec::new(),
        })
    }

    /// See `SavedState::use_pages`.
    pub fn use_pages(
        &mut self,
        application: &mut dyn Paged,
        pages: PageFile,
    ) -> Result<(), TableError> {
        let tables = &**self.index.tables();
        self.state.use_pages(application, pages, tables)
    }

    /// Buffers the ids with which a successor ledger starts.
    pub fn inherit_ids(&mut self, chunks: Vec<Arc<IdChunk>>) {
        self.ids.extend(chunks.into_iter().map(|chunk| IdChange {
            scope: IdScope::Agreed,
            number: chunk.number(),
            chunk: Some(chunk),
        }));
    }

    /// Records a durable log record.
    pub fn saved(&mut self, name: Name, position: Position) {
        assert!(
            position >= self.saved,
            "log records must become durable in order"
        );

        self.saved = position;
        match name {
            Name::Batch(digest) => drop(self.open.insert(digest, position)),
            Name::Block(height) | Name::Certificate(height) => self.need(position.file, height),
            Name::Nameless => {}
        }

        if name != Name::Nameless {
            self.records.push((name, position));
            self.pending += 1;
        }
    }

    /// Records that startup may skip the log files numbered below `file`. The file with the newest
    /// record is never skipped. If records were copied out of the skipped files, the caller must
    /// first call the method `saved` for each copy.
    pub fn settle(&mut self, file: u64) {
        self.settled = self.settled.max(file.min(self.saved.file));
    }

    /// See [`Standing::settled`].
    pub fn settled(&self) -> u64 {
        self.settled
    }

    /// Returns the lowest log file that is still needed, or `None` if no block has been pruned.
    pub fn first_file(&self) -> Option<u64> {
        let open = self.open.values().map(|position| position.file);
        let files = self.needed.keys().copied().chain(open);
        (self.pruned.height > Height(0)).then(|| files.fold(self.settled, u64::min))
    }

    /// See [`affirm`].
    pub fn affirm(&self) -> Result<(), TableError> {
        affirm(&**self.index.tables())
    }

    /// See [`Tables::damage`].
    pub fn damage(&self) -> Option<String> {
        let of_pages = || Some(self.state.pages()?.damage()?.to_string());
        self.index.tables().damage().or_else(of_pages)
    }

    /// Returns the log file of the newest record.
    pub fn newest_file(&self) -> u64 {
        self.saved.file
    }

    /// Buffers an applied block, whose log record must be durable.
    pub fn applied(&mut self, applied: &Applied, kept: Arc<Vec<StoredResult>>) {
        let header = applied.block.header.clone();
        let last = self
            .blocks
            .back()
            .map_or(&self.parts.tip, |block| &block.header);
        assert_eq!(
            header.height,
            last.height.next(),
            "blocks must be applied in order"
        );

        self.pending += kept.len() + 1;
        for (digest, long) in long_results::of_block(applied) {
            let bytes = long.outcome.bytes.len();
            if self.long_results.insert(digest, long).is_none() {
                self.long_result_bytes += bytes;
            }
        }

        self.blocks.push_back(Waiting {
            header,
            digest: applied.digest,
            is_checkpoint: matches!(applied.block.body, Body::Checkpoint(_)),
            views: applied.views.clone(),
            snapshots: applied.snapshots,
            kept,
            nodes: Arc::clone(&applied.nodes),
            ids: applied.ids.clone(),
            register: applied.register.clone(),
            batches: applied
                .block
                .body
                .batches()
                .map(|batch| (batch.digest(), matches!(batch, BatchRef::Named(_))))
                .collect(),
        });

        self.state.join_images(applied.block.header.height);
    }

    /// Buffers the application's changes up to `height`, which is a height whose header the
    /// committee signs.
    pub fn changed(&mut self, height: Height, changes: impl Into<StateChanges>) {
        self.pending += self.state.changed(height, changes.into());
    }

    /// Returns how much of the room for the next commit is used, where 1 means all of it.
    pub fn fullness(&self) -> f64 {
        let pending_max = match self.state.pages() {
            Some(_) => PAGED_PENDING_MAX,
            None => PENDING_MAX,
        };
        let of_results = self.long_result_bytes as f64 / LONG_RESULT_BYTES_MAX as f64;
        of_results.max(self.pending as f64 / pending_max as f64)
    }

    /// Returns whether so much is buffered that it should be committed now.
    pub fn is_full(&self) -> bool {
        self.fullness() >= 1.0 || self.state.seals() >= SEALS_MAX
    }

    /// Commits the buffered blocks to the database, as far as the application's state changes for
    /// them have arrived. Returns the new height, or `None` if no block is ready. After an error,
    /// the database is at the height of an earlier commit.
    pub fn commit(&mut self) -> Result<Option<Height>, TableError> {
        let earlier = self.finish_commit()?;
        self.begin_commit()?;
        Ok(self.finish_commit()?.or(earlier))
    }

    /// Fixes the contents of the next commit, and returns whether any block was ready for it. The
    /// caller can then write its pages gradually, and buffer later blocks meanwhile.
    pub fn begin_commit(&mut self) -> Result<bool, TableError> {
        let top = self.blocks.back().map(|block| block.header.height);
        let Some(height) = top.and_then(|top| self.state.ready(top)) else {
            return Ok(false);
        };

        self.state.begin(height);
        long_results::store(&**self.index.tables(), &self.long_results)?;
        self.long_results = LongResults::new();
        self.long_result_bytes = 0;

        let mut batch = Batch::new();
        let mut register = None;
        self.put_records(&mut batch);
        while let Some(mut block) = self
            .blocks
            .pop_front_if(|block| block.header.height <= height)
        {
            register = block.register.take().or(register);
            self.ids.append(&mut block.ids);
            self.put_block(&mut batch, block)?;
        }

        super::ids::put(&mut batch, std::mem::take(&mut self.ids));
        if let Some(register) = register {
            put_register(&mut batch, &register);
        }
        self.index.audit_notes().save(&mut batch);

        let is_over = |(_, expiry): &mut (Height, Height)| *expiry < height;
        while self.remembered.pop_front_if(is_over).is_some() {}
        let first = self.remembered.front().map_or(height.next(), |(at, _)| *at);
        batch.put(META, REMEMBERED, first.0.to_be_bytes());

        self.parts.frontier = self.receipts.frontier().clone();
        self.receipts.nodes_mut().drain_into(&mut batch)?;
        batch.put(META, STANDING, self.standing());
        self.begun = Some(batch);

        let waiting = self.blocks.iter().map(|block| block.kept.len() + 1);
        self.pending = waiting.sum::<usize>() + self.state.pending();
        Ok(true)
    }

    /// See `SavedState::unwritten_bytes`.
    pub fn unwritten_bytes(&self) -> usize {
        self.state.unwritten_bytes()
    }

    /// See `SavedState::write_pages`.
    pub fn write_pages(&mut self, bytes_max: usize) -> Result<(), TableError> {
        self.state.write_pages(bytes_max)
    }

    /// See [`PageFile::limit_unsynced`].
    pub fn limit_unsynced(&self, bytes_max: usize) {
        if let Some(pages) = self.state.pages() {
            pages.limit_unsynced(bytes_max);
        }
    }

    /// Writes the rest of the commit that has begun, if there is one, and returns its height.
    pub fn finish_commit(&mut self) -> Result<Option<Height>, TableError> {
        let Some(mut batch) = self.begun.take() else {
            return Ok(None);
        };

        let tables = &**self.index.tables();
        let height = self.parts.tip.height;
        self.state.put(tables, &mut batch)?;
        tables.commit(batch)?;

        self.index.committed(self.covered.saved, height);
        Ok(Some(height))
    }

    /// Adds the buffered log records to `batch`, which then covers the whole log.
    fn put_records(&mut self, batch: &mut Batch) {
        for (name, position) in self.records.drain(..) {
            put_record(batch, name, position);
        }
        let saved = self.saved;
        let settled = self.settled;
        self.covered = Covered { saved, settled };
    }

    /// See [`StateRuns::count`].
    pub fn runs(&self) -> usize {
        self.state.runs.count()
    }

    /// See [`StateRuns::is_tidy`].
    pub fn is_tidy(&self) -> bool {
        self.state.runs.is_tidy()
    }

    /// See [`StateRuns::tidy`].
    pub fn tidy(&mut self) -> Result<(), TableError> {
        self.state.runs.tidy(&**self.index.tables())
    }

    /// Makes the commits so far durable. After an error, the member must stop.
    pub fn flush(&mut self) -> Result<(), TableError> {
        self.index.tables().flush()?;
        self.state.flushed();
        Ok(())
    }

    fn standing(&self) -> Vec<u8> {
        let Covered { saved, settled } = self.covered;
        // A restart finds the later batches in the log.
        let open = self.open.iter().filter(|(_, at)| **at <= saved);

        consortium_blocks::codec::encode(&Standing {
            parts: self.parts.clone(),
            saved: (saved.file, saved.offset),
            open: open
                .map(|(digest, at)| (*digest, (at.file, at.offset)))
                .collect(),
            needed: self.needed.iter().map(|(file, at)| (*file, *at)).collect(),
            base: self.base,
            settled,
            pruned: self.pruned,
        })
    }

    fn put_block(&mut self, batch: &mut Batch, block: Waiting) -> Result<(), TableError> {
        let height = block.header.height;
        if !block.nodes.is_empty() {
            let first = self.receipts.frontier().size();
            batch.put(SEQUENCES, first.to_be_bytes(), height.0.to_be_bytes());
        }
        self.receipts.adopt(&block.nodes);

        for (digest, is_named) in &block.batches {
            let position = match self.open.remove(digest) {
                // This batch is no longer waiting for a block, because an earlier block already
                // referred to it. A faulty leader can cause that.
                None if *is_named => self.index.batch_place(digest)?,
                open => open,
            };
            if let Some(position) = position {
                self.need(position.file, height);
            }
        }

        put_results(batch, height, &block.kept);
        let expiries = block.kept.iter().map(|result| result.executed.expiry);
        if let Some(expiry) = expiries.max() {
            self.remembered.push_back((height, expiry));
        }

        let block_ref = BlockRef {
            height,
            digest: block.digest,
        };
        if block.is_checkpoint {
            self.parts.checkpoint = block_ref;
        }
        if let Some(views) = block.views {
            if views.present != self.parts.views.present {
                self.parts.reconfiguration = block_ref;
            }
            self.parts.views = *views;
        }

        self.parts.snapshots = block.snapshots;
        self.parts.marks.push(block_ref);
        self.parts.tip = block.header;
        Ok(())
    }

    /// Records that the block at `height` needs the log file `file`.
    fn need(&mut self, file: u64, height: Height) {
        let needed = self.needed.entry(file).or_default();
        *needed = height.max(*needed);
    }
}

/// Deletes most rows of `ranges` in commits of bounded size. Fewer than `THINNED_AT_ONCE` rows
/// remain in each range, and the caller must delete those.
pub fn thin_out<'a>(
    tables: &dyn Tables,
    ranges: impl IntoIterator<Item = (&'a str, Range)>,
) -> Result<(), TableError> {
    let mut pieces = 0_u64;
    for (table, range) in ranges {
        loop {
            let rows = tables.scan(table, &range, Direction::Forward, THINNED_AT_ONCE)?;
            if rows.len() < THINNED_AT_ONCE {
                break;
            }

            let mut batch = Batch::new();
            for (key, _) in rows {
                batch.delete(table, key);
            }
            tables.commit(batch)?;

            pieces += 1;
            if pieces.is_multiple_of(PIECES_UNFLUSHED_MAX) {
                tables.flush()?;
            }
        }
    }

    Ok(())
}

fn put_register(batch: &mut Batch, register: &Register) {
    for (key, row) in register.to_table_rows() {
        batch.put(META, key, row);
    }
}

fn put_record(batch: &mut Batch, name: Name, position: Position) {
    match name {
        Name::Batch(digest) => batch.put(BATCHES, digest.0, row(position)),
        Name::Block(height) => batch.put(BLOCKS, height.0.to_be_bytes(), row(position)),
        Name::Certificate(height) => {
            batch.put(CERTIFICATES, height.0.to_be_bytes(), row(position));
        }
        Name::Nameless => {}
    }
}

fn put_results(batch: &mut Batch, height: Height, kept: &[StoredResult]) {
    for (key, row) in result_rows(height, kept) {
        batch.put(RESULTS, key, row);
    }
}
