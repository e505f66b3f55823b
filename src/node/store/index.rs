//! Where things are: blocks, certificates, batches and results, in tables and in memory.
//!
//! In: what became durable or was applied. Out: positions, results.
//! Holds: what is not in the tables yet is in memory; nothing here is needed to be safe, for
//! all of it can be rebuilt from the log. Elsewhere: the log (`storage`), when memory goes into
//! tables (`table_writer`).

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::long_results::{self, LongResults, is_long, is_truncated};
use super::receipt_log::ReceiptLog;
use super::result_rows::decode_results;
use super::snapshot_store::SnapshotStore;
use super::view_chain::Trail;
use crate::blocks::receipts::Receipt;
use crate::blocks::{Body, Step};
use crate::committee::{Certificate, Height};
use crate::consortium::ledger::{ByPlace, remembered};
use crate::consortium::serve::{self, Archive};
use crate::consortium::{Applied, Block, Executed, Outcome, Record, Verdict, log_records};
use crate::crypto::{Digest, PublicKey};
use crate::storage::{
    Direction, LogError, LogReader, Options as LogOptions, Position, Range, TableError, Tables,
};

/// What filters of the log call this module, wherever it stands.
const LOG_TARGET: &str = "consortium::node::index";

/// The number of rows of results that are read at once. Each has up to 128 KiB.
const RESULT_ROWS_AT_ONCE: usize = 64;

/// Heights to log positions.
pub(crate) const BLOCKS: &str = "blocks";
/// Heights to log positions.
pub(crate) const CERTIFICATES: &str = "certificates";
/// Batch digests to log positions.
pub(crate) const BATCHES: &str = "batches";
/// (Height, piece) to what executed there.
pub(crate) const RESULTS: &str = "results";
/// The whole bytes of the results that [`RESULTS`] truncates (see `long_results`).
pub(crate) const LONG_RESULTS: &str = "long_results";
/// The first ledger sequence of a block to its height.
pub(crate) const SEQUENCES: &str = "sequences";
/// (Run, row) to the application's entries.
pub(crate) const RUNS: &str = "runs";
/// The application's entries, a row each, as the first format had them; its first merge empties it.
pub(crate) const STATE: &str = "state";
/// Where the tables stand.
pub(crate) const META: &str = "meta";

/// One executed or repeated transaction of a block, as it is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kept {
    /// The client.
    pub(crate) client: PublicKey,
    /// Its sequence.
    pub(crate) client_sequence: u64,
    /// Where it executed, and its result. [`Index::whole_result`] completes a truncated one.
    pub(crate) executed: Executed,
    /// The group that holds it, and its place there; none where it repeats an earlier one.
    pub(crate) place: Option<(Digest, u32)>,
}

impl Kept {
    /// The receipt of an executed transaction; none where it repeats an earlier one.
    pub(crate) fn receipt(&self) -> Option<Receipt> {
        let (group, index) = self.place?;
        Some(Receipt {
            sequence: self.executed.sequence,
            height: self.executed.height.0,
            client: self.client,
            client_sequence: self.client_sequence,
            group,
            index,
            outcome: self.executed.outcome_digest,
        })
    }
}

/// Returns what executed or repeated in `applied`, in order and with long results truncated.
pub(crate) fn kept(applied: &Applied) -> Vec<Kept> {
    let (mut kept, mut truncated) = (kept_whole(applied), HashMap::new());
    for Kept { executed, .. } in &mut kept {
        if is_long(&executed.outcome) {
            let shared = truncated.entry(executed.outcome_digest);
            let shared = shared.or_insert_with(|| remembered(executed).outcome);
            executed.outcome = shared.clone();
        }
    }
    kept
}

/// Like [`kept`], but with whole results, as earlier releases stored them.
pub(crate) fn kept_whole(applied: &Applied) -> Vec<Kept> {
    let mut receipts = applied.receipts.iter();
    let mut kept = Vec::with_capacity(applied.answers.len());
    for answer in &applied.answers {
        let (executed, place) = match &answer.verdict {
            Verdict::Executed(executed) => {
                let receipt = receipts.next();
                let receipt = receipt.expect("each executed transaction has its receipt");
                (executed, Some((receipt.group, receipt.index)))
            }
            Verdict::Repeated(executed) => (executed, None),
            Verdict::Conflict | Verdict::Expired | Verdict::Busy | Verdict::NotListed => continue,
        };
        kept.push(Kept {
            client: answer.client,
            client_sequence: answer.sequence,
            executed: executed.clone(),
            place,
        });
    }
    kept
}

/// Why something that should be here is not. The disk is at fault.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IndexError {
    /// The tables failed.
    #[error(transparent)]
    Tables(#[from] TableError),
    /// The log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A row or a record is not as it was written.
    #[error("{what} is damaged: {reason}")]
    Damaged {
        /// Which.
        what: String,
        /// What is wrong.
        reason: String,
    },
}

/// What is not in the tables yet.
#[derive(Default)]
struct Recent {
    blocks: BTreeMap<Height, Position>,
    certificates: BTreeMap<Height, Position>,
    /// Certificates that are on their way to the log.
    unsaved: BTreeMap<Height, Certificate>,
    batches: HashMap<Digest, Position>,
    results: BTreeMap<Height, Arc<Vec<Kept>>>,
    long_results: LongResults,
    sequences: BTreeMap<u64, Height>,
}

/// The index; every thread may ask.
pub(crate) struct Index {
    tables: Arc<dyn Tables>,
    log: LogReader,
    /// How long files of the log are.
    files: LogOptions,
    recent: RwLock<Recent>,
    trail: Trail,
    receipts: ReceiptLog,
    snapshot_store: Arc<SnapshotStore>,
}

impl Index {
    /// The index of `tables` over a log with files of so many bytes, with what `snapshot_store`
    /// keeps of blocks that were pruned.
    pub(crate) fn new(
        tables: Arc<dyn Tables>,
        (log, file_bytes): (LogReader, u32),
        snapshot_store: Arc<SnapshotStore>,
    ) -> Self {
        Self {
            tables,
            log,
            files: LogOptions {
                file_bytes,
                ..LogOptions::default()
            },
            recent: RwLock::default(),
            trail: Trail::default(),
            receipts: ReceiptLog::default(),
            snapshot_store,
        }
    }

    /// What is kept beside the log.
    pub(crate) fn snapshot_store(&self) -> &Arc<SnapshotStore> {
        &self.snapshot_store
    }

    /// Behind the last record of the log.
    pub(crate) fn log_end(&self) -> Position {
        self.log.end()
    }

    /// The lowest block that the log has; the next one above the tip where it has none.
    pub(crate) fn first_block(&self) -> Result<Option<Height>, IndexError> {
        // What waits in memory first: meanwhile it may go into the tables, and is found twice.
        let recent = self.read().blocks.keys().next().copied();
        let stored = self.first_row(BLOCKS)?.map(Height);
        Ok([stored, recent].into_iter().flatten().min())
    }

    /// The lowest sequence of which the block is in the log.
    pub(crate) fn first_sequence(&self) -> Result<Option<u64>, IndexError> {
        let recent = self.read().sequences.keys().next().copied(); // first, as above
        let stored = self.first_row(SEQUENCES)?;
        Ok([stored, recent].into_iter().flatten().min())
    }

    /// The lowest key of a table whose keys are numbers.
    fn first_row(&self, table: &str) -> Result<Option<u64>, IndexError> {
        let all = Range::all();
        let rows = self.tables.scan(table, &all, Direction::Forward, 1)?;
        let key = rows.first().and_then(|(key, _)| key[..].try_into().ok());
        Ok(key.map(u64::from_be_bytes))
    }

    /// What the ledger remembered behind the block at `height`, by place in the receipt log; every
    /// block up to there was noted, and an expiry lies at most `span` blocks ahead.
    pub(crate) fn remembered(&self, height: Height, span: u64) -> Result<ByPlace, IndexError> {
        // What waits in memory first: meanwhile it may go into the tables, and is found twice.
        let recent: Vec<Arc<Vec<Kept>>> = {
            let recent = self.read();
            let upto = recent.results.range(..=height);
            upto.map(|(_, kept)| Arc::clone(kept)).collect()
        };
        let mut memory = ByPlace::default();
        let mut take = |kept: &[Kept]| {
            let ended = |one: &&Kept| one.executed.expiry >= height;
            for one in kept.iter().filter(ended) {
                memory.put(&(one.client, one.client_sequence), &one.executed);
            }
        };
        let mut from = height.minus(span).0.to_be_bytes().to_vec();
        let to = height.next().0.to_be_bytes();
        loop {
            let range = Range::between(&from, &to);
            let rows =
                self.tables
                    .scan(RESULTS, &range, Direction::Forward, RESULT_ROWS_AT_ONCE)?;
            let Some((last, _)) = rows.last() else { break };
            from = [last, &[0][..]].concat();
            for (_, row) in rows {
                take(&decode_results(&row)?);
            }
        }
        recent.iter().for_each(|kept| take(kept));
        Ok(memory)
    }

    /// The tables.
    pub(crate) fn tables(&self) -> &Arc<dyn Tables> {
        &self.tables
    }

    /// Where blocks are that made views.
    pub(crate) fn trail(&self) -> &Trail {
        &self.trail
    }

    /// The receipt log, for proofs.
    pub(crate) fn receipt_log(&self) -> &ReceiptLog {
        &self.receipts
    }

    /// Notes where a record stands.
    pub(crate) fn saved(&self, name: log_records::Name, position: Position) {
        let mut recent = self.write();
        match name {
            log_records::Name::Batch(digest) => drop(recent.batches.insert(digest, position)),
            log_records::Name::Block(height) => drop(recent.blocks.insert(height, position)),
            log_records::Name::Certificate(height) => {
                recent.certificates.insert(height, position);
                recent.unsaved = recent.unsaved.split_off(&height.next());
            }
            log_records::Name::Nameless => {}
        }
    }

    /// Notes a certificate that is not saved yet; others may ask for it.
    pub(crate) fn certified(&self, certificate: &Certificate) {
        let height = certificate.ballot.height;
        self.write().unsaved.insert(height, certificate.clone());
    }

    /// Notes what a block gave.
    pub(crate) fn applied(&self, applied: &Applied, kept: Arc<Vec<Kept>>) {
        let height = applied.block.header.height;
        let long_results = long_results::of_block(applied);
        let mut recent = self.write();
        recent.long_results.extend(long_results);
        if let Some(first) = applied.receipts.first() {
            recent.sequences.insert(first.sequence, height);
        }
        recent.results.insert(height, kept);
        drop(recent);
        self.receipts.applied(applied);
    }

    /// Drops from memory what the tables hold now: every record at or before `saved`, every result
    /// at or below `height`.
    pub(crate) fn committed(&self, saved: Position, height: Height) {
        let mut recent = self.write();
        recent.blocks.retain(|_, position| *position > saved);
        recent.certificates.retain(|_, position| *position > saved);
        recent.batches.retain(|_, position| *position > saved);
        recent.results = recent.results.split_off(&height.next());
        recent.long_results.retain(|_, long| long.height > height);
        recent.sequences.retain(|_, at| *at > height);
    }

    /// The block at `height`; none where it was not applied here.
    pub(crate) fn block_at(&self, height: Height) -> Result<Option<Block>, IndexError> {
        match self.kept_record(self.block_place(height)?)? {
            None => Ok(self.step(height)?.map(|step| Block {
                header: step.header,
                body: Body::Reconfiguration(step.body),
            })),
            Some(Record::Block(block)) => Ok(Some(block)),
            Some(_) => Err(damaged(format!("block {height}"), "another record")),
        }
    }

    /// The certificate of the lowest height from `height` on that has one.
    pub(crate) fn certificate_from(
        &self,
        height: Height,
    ) -> Result<Option<Certificate>, IndexError> {
        // What waits in memory first: meanwhile it may go into the tables, and is found twice.
        let (recent, unsaved) = {
            let recent = self.read();
            let first = recent.certificates.range(height..).next();
            let unsaved = recent.unsaved.range(height..).next();
            let unsaved = unsaved.map(|(_, certificate)| certificate.clone());
            (
                first.map(|(height, position)| (*height, *position)),
                unsaved,
            )
        };
        let from = Range::starting_at(&height.0.to_be_bytes());
        let stored = self
            .tables
            .scan(CERTIFICATES, &from, Direction::Forward, 1)?;
        let stored = stored.first().and_then(|(key, value)| {
            Some((
                Height(u64::from_be_bytes(key[..].try_into().ok()?)),
                place(value)?,
            ))
        });
        let first = [stored, recent].into_iter().flatten().min();
        // A step that was kept may stand below all that the log has.
        let steps = self.snapshot_store.steps();
        let step = steps.iter().map(|(at, _)| *at).find(|at| *at >= height);
        if let Some(at) = step.filter(|at| first.is_none_or(|(first, _)| *at <= first)) {
            return Ok(self.step(at)?.map(|step| step.certificate));
        }
        match self.kept_record(first.map(|(_, position)| position))? {
            None => Ok(unsaved),
            Some(Record::Certificate(certificate)) => Ok(Some(certificate)),
            Some(_) => Err(damaged("a certificate".into(), "another record")),
        }
    }

    /// Returns the position of a block in the log.
    pub(crate) fn block_place(&self, height: Height) -> Result<Option<Position>, IndexError> {
        let recent = self.read().blocks.get(&height).copied();
        Ok(self.position(recent, BLOCKS, &height.0.to_be_bytes())?)
    }

    /// Where a batch stands in the log.
    pub(crate) fn batch_place(&self, digest: &Digest) -> Result<Option<Position>, TableError> {
        let recent = self.read().batches.get(digest).copied();
        self.position(recent, BATCHES, digest.as_bytes())
    }

    /// The bytes of a batch.
    pub(crate) fn batch_of(&self, digest: &Digest) -> Result<Option<Bytes>, IndexError> {
        match self.kept_record(self.batch_place(digest)?)? {
            None => Ok(None),
            Some(Record::Batch(bytes)) => Ok(Some(bytes)),
            Some(_) => Err(damaged(format!("batch {digest}"), "another record")),
        }
    }

    /// What executed or repeated at `height`.
    pub(crate) fn results(&self, height: Height) -> Result<Arc<Vec<Kept>>, IndexError> {
        if let Some(kept) = self.read().results.get(&height) {
            return Ok(Arc::clone(kept));
        }
        let mut range = Range::prefix(&height.0.to_be_bytes());
        let (mut kept, mut long) = (Vec::new(), HashMap::new());
        loop {
            let rows =
                self.tables
                    .scan(RESULTS, &range, Direction::Forward, RESULT_ROWS_AT_ONCE)?;
            for (_, row) in &rows {
                for mut one in decode_results(row)? {
                    // Earlier releases stored a copy of a long result for every transaction.
                    let executed = &mut one.executed;
                    if is_long(&executed.outcome) {
                        let shared = long.entry(executed.outcome_digest);
                        executed.outcome = shared.or_insert(executed.outcome.clone()).clone();
                    }
                    kept.push(one);
                }
            }
            let Some((last, _)) = rows.get(RESULT_ROWS_AT_ONCE - 1) else {
                return Ok(Arc::new(kept));
            };
            range.from = [last, &[0][..]].concat();
        }
    }

    /// Returns the whole result of `executed`, or `None` if this member knows only its beginning,
    /// because the block was pruned or was below the snapshot that the member started from.
    pub(crate) fn whole_result(&self, executed: &Executed) -> Result<Option<Outcome>, IndexError> {
        if !is_truncated(executed) {
            return Ok(Some(executed.outcome.clone()));
        }
        // Memory comes first, because a result can move from there into the tables meanwhile.
        let digest = &executed.outcome_digest;
        if let Some(long) = self.read().long_results.get(digest) {
            return Ok(Some(long.outcome.clone()));
        }
        if let Some(outcome) = long_results::load(&*self.tables, digest)? {
            return Ok(Some(outcome));
        }
        // Earlier releases stored it in the rows of its block.
        let kept = self.results(executed.height)?;
        let mut all = kept.iter().map(|one| &one.executed);
        let whole = all.find(|one| one.outcome_digest == *digest && is_long(&one.outcome));
        Ok(whole.map(|one| one.outcome.clone()))
    }

    /// The height of the block that holds the transaction at `sequence`; the caller knows that it
    /// executed.
    pub(crate) fn height_of(&self, sequence: u64) -> Result<Option<Height>, IndexError> {
        let recent = {
            let recent = self.read();
            let last = recent.sequences.range(..=sequence).next_back();
            last.map(|(_, height)| *height)
        };
        if recent.is_some() {
            return Ok(recent);
        }
        let below = Range::between(&[], &sequence.saturating_add(1).to_be_bytes());
        let rows = self.tables.scan(SEQUENCES, &below, Direction::Reverse, 1)?;
        let height = rows.first().and_then(|(_, row)| row[..].try_into().ok());
        Ok(height.map(|bytes| Height(u64::from_be_bytes(bytes))))
    }

    /// The record at `position`.
    pub(crate) fn record(&self, position: Position) -> Result<Record, IndexError> {
        let (kind, bytes) = self.log.read(position)?;
        let decoded = log_records::decode(kind, &bytes);
        decoded.map_err(|error| damaged(format!("the record at {position}"), error))
    }

    /// The record at `position`, unless it was given up meanwhile.
    fn kept_record(&self, position: Option<Position>) -> Result<Option<Record>, IndexError> {
        match position.map(|position| self.record(position)).transpose() {
            Err(IndexError::Log(LogError::Pruned { .. })) => Ok(None),
            other => other,
        }
    }

    fn step(&self, height: Height) -> Result<Option<Step>, IndexError> {
        let step = self.snapshot_store.step(height);
        step.map_err(|error| damaged(format!("the step at {height}"), error))
    }

    fn position(
        &self,
        recent: Option<Position>,
        table: &str,
        key: &[u8],
    ) -> Result<Option<Position>, TableError> {
        if recent.is_some() {
            return Ok(recent);
        }
        Ok(self.tables.get(table, key)?.and_then(|row| place(&row)))
    }

    fn read(&self) -> RwLockReadGuard<'_, Recent> {
        self.recent.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Recent> {
        self.recent.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Archive for Index {
    fn block(&self, height: Height) -> Option<Block> {
        told(self.block_at(height))
    }

    fn certificate_at_or_after(&self, height: Height) -> Option<Certificate> {
        told(self.certificate_from(height))
    }

    fn batch(&self, digest: &Digest) -> Option<Bytes> {
        told(self.batch_of(digest))
    }

    fn first(&self) -> Height {
        let base = self
            .snapshot_store
            .newest()
            .map_or(Height(0), |held| held.taken.height);
        let first = told(self.first_block().map(|first| first.or(Some(base.next()))));
        first.unwrap_or(Height(1))
    }

    fn shorter(&self, from: Height) -> Option<Height> {
        let taken = self.snapshot_store.newest()?.taken;
        let file_bytes = u64::from(self.files.file_bytes);
        // The first files are shorter than the others: together they count as so many of those.
        let count = |place: Position| self.files.bytes_below(place.file) / file_bytes;
        let file = |height| Ok(self.block_place(height)?.map(count));
        told(serve::shorter(from, &taken, file_bytes, file))
    }
}

/// A disk that cannot be read is told to the operator; whoever asked hears nothing.
fn told<T>(found: Result<Option<T>, IndexError>) -> Option<T> {
    found.unwrap_or_else(|error| {
        tracing::error!(target: LOG_TARGET, %error, "the archive cannot be read");
        None
    })
}

/// The row of a position.
pub(crate) fn row(position: Position) -> Vec<u8> {
    let mut row = position.file.to_be_bytes().to_vec();
    row.extend_from_slice(&position.offset.to_be_bytes());
    row
}

/// The position of a row.
pub(crate) fn place(row: &[u8]) -> Option<Position> {
    let (file, offset) = row.split_at_checked(8)?;
    Some(Position {
        file: u64::from_be_bytes(file.try_into().ok()?),
        offset: u32::from_be_bytes(offset.try_into().ok()?),
    })
}

/// What [`IndexError::Damaged`] says.
pub(super) fn damaged(what: String, reason: impl ToString) -> IndexError {
    IndexError::Damaged {
        what,
        reason: reason.to_string(),
    }
}
