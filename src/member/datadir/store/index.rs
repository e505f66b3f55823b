//! Looks up blocks, certificates, batches and results.
//!
//! The index maps heights and digests to positions in the log, and stores each block's results. New
//! entries stay in memory until `table_writer` has committed them to the local database. Entries
//! only move from memory to the database, so a lookup that checks memory first cannot miss one.
//!
//! Safety does not depend on the index, because it can be rebuilt from the log.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use consortium_blocks::receipts::Receipt;
use consortium_blocks::{Body, Step};
use consortium_committee::{Certificate, Height};
use consortium_crypto::{Digest, PublicKey};
use consortium_host::StoredChain;
use consortium_replica::ledger::{ByPlace, remembered};
use consortium_replica::serve::{self, Archive};
use consortium_replica::{Applied, Block, Executed, Outcome, Record, Verdict, log_records};
use consortium_storage::{
    Direction, LogError, LogReader, Options as LogOptions, Position, Range, TableError, Tables,
};
use serde::{Deserialize, Serialize};

use super::audit_notes::AuditNotes;
use super::long_results::{self, LongResults, is_long, is_truncated};
use super::migrate::InlineResults;
use super::pages::pages;
use super::receipt_log::ReceiptLog;
use super::result_rows::{decode_results, expiry};
use super::snapshot_store::SnapshotStore;
use super::view_chain::Trail;

/// The number of rows of results that are read at once. Each has up to 128 KiB.
pub(super) const RESULT_ROWS_AT_ONCE: usize = 64;

/// The table that maps a height to its block's position in the log.
pub const BLOCKS: &str = "blocks";
/// The table that maps a height to its certificate's position in the log.
pub const CERTIFICATES: &str = "certificates";
/// The table that maps a batch's digest to its position in the log.
pub const BATCHES: &str = "batches";
/// The table that maps a height and a row number to transaction results (see `result_rows`).
pub const RESULTS: &str = "results";
/// The table that stores long results in full. [`RESULTS`] contains only their first bytes (see
/// `long_results`).
pub const LONG_RESULTS: &str = "long_results";
/// The table that maps the sequence number of a block's first transaction to the block's height.
pub const SEQUENCES: &str = "sequences";
/// The table that stores the application's entries in sorted runs, as in an LSM tree. Its key is
/// the run's number followed by a row number (see `state_runs`).
pub const RUNS: &str = "runs";
/// The table in which the old database format stored one application entry per row. It is emptied
/// when its rows are first merged into a sorted run.
pub(crate) const STATE: &str = "state";
/// The table that describes the state of the database as a whole.
pub const META: &str = "meta";

/// The stored result of a transaction in a block. The transaction either executed there or was a
/// duplicate of an earlier one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredResult {
    /// The client's key.
    pub(crate) client: PublicKey,
    /// The sequence number that the client chose.
    pub(crate) client_sequence: u64,
    /// Where the transaction executed, and its result. If the result is truncated,
    /// `Index::whole_result` returns all of it.
    pub executed: Executed,
    /// The digest of the group of transactions that the client signed, and this transaction's index
    /// in that group. It is `None` for a duplicate of an earlier transaction.
    pub place: Option<(Digest, u32)>,
}

/// Returns the transaction's receipt, or `None` if it repeats an earlier transaction.
pub fn receipt_of(result: &StoredResult) -> Option<Receipt> {
    let (group, index) = result.place?;
    Some(Receipt {
        sequence: result.executed.sequence,
        height: result.executed.height.0,
        client: result.client,
        client_sequence: result.client_sequence,
        group,
        index,
        outcome: result.executed.outcome_digest,
    })
}

/// Returns a result without a place in a signed group, such as one that a snapshot remembers.
pub fn unplaced_result(
    client: PublicKey,
    client_sequence: u64,
    executed: Executed,
) -> StoredResult {
    StoredResult {
        client,
        client_sequence,
        executed,
        place: None,
    }
}

/// Returns the client's key and sequence number, which together identify the transaction.
pub fn client_and_sequence(result: &StoredResult) -> (PublicKey, u64) {
    (result.client, result.client_sequence)
}

/// Returns the results of the executed and duplicate transactions in an applied block, in order and
/// with long results truncated.
pub fn kept(applied: &Applied) -> Vec<StoredResult> {
    let mut kept = kept_whole(applied);
    let mut truncated = HashMap::new();
    for StoredResult { executed, .. } in &mut kept {
        if is_long(&executed.outcome) {
            let shared = truncated.entry(executed.outcome_digest);
            let shared = shared.or_insert_with(|| remembered(executed).outcome);
            executed.outcome = shared.clone();
        }
    }

    kept
}

/// Like [`kept`], but with whole results.
pub fn kept_whole(applied: &Applied) -> Vec<StoredResult> {
    let mut receipts = applied.receipts.iter();
    let mut kept = Vec::with_capacity(applied.answers.len());
    for answer in &applied.answers {
        let (executed, place) = match &answer.verdict {
            Verdict::Executed(executed) => {
                let receipt = receipts.next();
                let receipt = receipt.expect("each executed transaction must have a receipt");
                (executed, Some((receipt.group, receipt.index)))
            }
            Verdict::Repeated(executed) => (executed, None),
            Verdict::Completed(_)
            | Verdict::Conflict
            | Verdict::PossibleRetry
            | Verdict::Expired
            | Verdict::Busy
            | Verdict::NotListed => continue,
        };

        kept.push(StoredResult {
            client: answer.client,
            client_sequence: answer.sequence,
            executed: executed.clone(),
            place,
        });
    }

    kept
}

/// A storage failure during a lookup.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// The local database failed.
    #[error(transparent)]
    Tables(#[from] TableError),
    /// The log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A row or a log record is damaged.
    #[error("{what} is damaged: {reason}")]
    Damaged {
        /// A description of the damaged row or record.
        what: String,
        /// A description of the damage.
        reason: String,
    },
}

/// The entries that are not in the local database yet.
#[derive(Default)]
struct Recent {
    blocks: BTreeMap<Height, Position>,
    certificates: BTreeMap<Height, Position>,
    /// The certificates that are not durable in the log yet.
    unsaved: BTreeMap<Height, Certificate>,
    batches: HashMap<Digest, Position>,
    results: BTreeMap<Height, Arc<Vec<StoredResult>>>,
    long_results: LongResults,
    sequences: BTreeMap<u64, Height>,
}

/// The index, which any thread can query.
pub struct Index {
    tables: Arc<dyn Tables>,
    log: LogReader,
    /// The options that determine the sizes of the log files.
    files: LogOptions,
    recent: RwLock<Recent>,
    inline_results: InlineResults,
    trail: Trail,
    audit_notes: AuditNotes,
    receipts: ReceiptLog,
    snapshot_store: Arc<SnapshotStore>,
}

impl Index {
    /// Creates the index over the local database and a log whose files have at most `file_bytes`
    /// bytes. The snapshot store provides the reconfiguration blocks that were pruned from the log.
    pub fn new(
        tables: Arc<dyn Tables>,
        log: LogReader,
        file_bytes: u32,
        snapshot_store: Arc<SnapshotStore>,
    ) -> Self {
        Self {
            audit_notes: AuditNotes::load(&*tables),
            tables,
            log,
            files: LogOptions {
                file_bytes,
                ..LogOptions::default()
            },
            recent: RwLock::default(),
            inline_results: InlineResults::default(),
            trail: Trail::default(),
            receipts: ReceiptLog::default(),
            snapshot_store,
        }
    }

    /// Returns the store of snapshots and reconfiguration blocks.
    pub fn snapshot_store(&self) -> &Arc<SnapshotStore> {
        &self.snapshot_store
    }

    /// Returns the position after the last record in the log.
    pub fn log_end(&self) -> Position {
        self.log.end()
    }

    /// Returns the height of the lowest block in the log, or `None` if it has no blocks.
    pub fn first_block(&self) -> Result<Option<Height>, IndexError> {
        // Check memory first, because an entry may move to the database meanwhile.
        let recent = self.read().blocks.keys().next().copied();
        let stored = self.first_row(BLOCKS)?.map(Height);
        Ok([stored, recent].into_iter().flatten().min())
    }

    /// Returns the sequence number of the oldest transaction whose block is still in the log.
    pub fn first_sequence(&self) -> Result<Option<u64>, IndexError> {
        let recent = self.read().sequences.keys().next().copied(); // memory first, as above
        let stored = self.first_row(SEQUENCES)?;
        Ok([stored, recent].into_iter().flatten().min())
    }

    /// Returns the lowest key of a table whose keys are numbers.
    fn first_row(&self, table: &str) -> Result<Option<u64>, IndexError> {
        let all = Range::all();
        let rows = self.tables.scan(table, &all, Direction::Forward, 1)?;
        let key = rows.first().and_then(|(key, _)| key[..].try_into().ok());
        Ok(key.map(u64::from_be_bytes))
    }

    /// Returns the executed transactions that had not expired after the block at `height`, in
    /// execution order. The ledger remembers these to detect duplicates.
    ///
    /// All blocks up to `height` must be in the index. `span` is the maximum lifetime of a
    /// transaction, in blocks.
    pub fn remembered(&self, height: Height, span: u64) -> Result<ByPlace, IndexError> {
        // Check memory first, because an entry may move to the database meanwhile.
        let recent: Vec<Arc<Vec<StoredResult>>> = {
            let recent = self.read();
            let upto = recent.results.range(..=height);
            upto.map(|(_, kept)| Arc::clone(kept)).collect()
        };

        let mut memory = ByPlace::default();
        let mut take = |kept: &[StoredResult]| {
            for result in kept {
                if result.executed.expiry >= height {
                    memory.put(&(result.client, result.client_sequence), &result.executed);
                }
            }
        };

        let from = height.minus(span).0.to_be_bytes();
        let range = Range::between(&from, &height.next().0.to_be_bytes());
        for page in pages(&*self.tables, RESULTS, range, RESULT_ROWS_AT_ONCE) {
            for (_, row) in page? {
                // Most rows contain only expired transactions, so skip them without decoding.
                if expiry(&row).is_none_or(|expiry| expiry >= height) {
                    take(&decode_results(&row)?);
                }
            }
        }

        for kept in &recent {
            take(kept);
        }
        Ok(memory)
    }

    /// Returns the local database.
    pub fn tables(&self) -> &Arc<dyn Tables> {
        &self.tables
    }

    /// Returns the cache of the heights of reconfiguration blocks.
    pub(crate) fn trail(&self) -> &Trail {
        &self.trail
    }

    /// Returns the times, names and proposals that the membership's audit trail refers to.
    pub fn audit_notes(&self) -> &AuditNotes {
        &self.audit_notes
    }

    /// Returns the Merkle tree of transaction receipts, from which proofs are built.
    pub fn receipt_log(&self) -> &ReceiptLog {
        &self.receipts
    }

    /// Records the position of a durable log record.
    pub fn saved(&self, name: log_records::Name, position: Position) {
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

    /// Records a certificate that is not durable yet, so that peers can already fetch it.
    pub fn certified(&self, certificate: &Certificate) {
        let height = certificate.ballot.height;
        self.write().unsaved.insert(height, certificate.clone());
    }

    /// Records the results of an applied block.
    pub fn applied(&self, applied: &Applied, kept: Arc<Vec<StoredResult>>) {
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
        if let Some(register) = &applied.register {
            self.audit_notes.applied(&applied.block.header, register);
        }
    }

    /// Drops from memory the entries that are now in the database: the records up to the log
    /// position `saved`, and the results up to `height`.
    pub fn committed(&self, saved: Position, height: Height) {
        let mut recent = self.write();
        recent.blocks.retain(|_, position| *position > saved);
        recent.certificates.retain(|_, position| *position > saved);
        recent.batches.retain(|_, position| *position > saved);
        recent.results = recent.results.split_off(&height.next());
        recent.long_results.retain(|_, long| long.height > height);
        recent.sequences.retain(|_, at| *at > height);
    }

    /// Returns the block at `height`, or `None` if it has not been applied or has been pruned.
    pub fn block_at(&self, height: Height) -> Result<Option<Block>, IndexError> {
        match self.kept_record(self.block_place(height)?)? {
            None => Ok(self.step(height)?.map(|step| Block {
                header: step.header,
                body: Body::Reconfiguration(step.body),
            })),
            Some(Record::Block(block)) => Ok(Some(block)),
            Some(_) => Err(damaged(
                format!("block {height}"),
                "its index entry points to a different kind of record in the log",
            )),
        }
    }

    /// Returns the time of the block at `height`, if it is readable.
    pub fn time_us(&self, height: Height) -> Option<u64> {
        Some(self.block_at(height).ok()??.header.timestamp_us)
    }

    /// Estimates how many bytes were logged before the block at `height`, if it is retained.
    pub fn log_offset(&self, height: Height) -> Option<u64> {
        let place = self.block_place(height).ok()??;
        Some(self.files.bytes_below(place.file) + u64::from(place.offset))
    }

    /// Returns the first certificate at or above `height`.
    pub fn certificate_from(&self, height: Height) -> Result<Option<Certificate>, IndexError> {
        // Check memory first, because an entry may move to the database meanwhile.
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
            let height = Height(u64::from_be_bytes(key[..].try_into().ok()?));
            Some((height, place(value)?))
        });
        let first = [stored, recent].into_iter().flatten().min();

        // Also look in the snapshot store, which keeps the certificates of reconfiguration blocks
        // after the log has been pruned. It may have a certificate that is closer to `height` than
        // any in the log.
        let steps = self.snapshot_store.steps();
        let step = steps.iter().map(|(at, _)| *at).find(|at| *at >= height);
        if let Some(at) = step.filter(|at| first.is_none_or(|(first, _)| *at <= first)) {
            return Ok(self.step(at)?.map(|step| step.certificate));
        }

        match self.kept_record(first.map(|(_, position)| position))? {
            None => Ok(unsaved),
            Some(Record::Certificate(certificate)) => Ok(Some(certificate)),
            Some(_) => Err(damaged(
                "a certificate".into(),
                "its index entry points to a different kind of record in the log",
            )),
        }
    }

    /// Returns the position of a block in the log.
    pub fn block_place(&self, height: Height) -> Result<Option<Position>, IndexError> {
        let recent = self.read().blocks.get(&height).copied();
        Ok(self.position(recent, BLOCKS, &height.0.to_be_bytes())?)
    }

    /// Returns the position of a batch in the log.
    pub fn batch_place(&self, digest: &Digest) -> Result<Option<Position>, TableError> {
        let recent = self.read().batches.get(digest).copied();
        self.position(recent, BATCHES, digest.as_bytes())
    }

    /// Returns the encoded batch with this digest.
    pub(crate) fn batch_of(&self, digest: &Digest) -> Result<Option<Bytes>, IndexError> {
        match self.kept_record(self.batch_place(digest)?)? {
            None => Ok(None),
            Some(Record::Batch(bytes)) => Ok(Some(bytes)),
            Some(_) => Err(damaged(
                format!("batch {digest}"),
                "its index entry points to a different kind of record in the log",
            )),
        }
    }

    /// Returns the results of the transactions in the block at `height`, including duplicates of
    /// earlier transactions.
    pub fn results(&self, height: Height) -> Result<Arc<Vec<StoredResult>>, IndexError> {
        if let Some(kept) = self.read().results.get(&height) {
            return Ok(Arc::clone(kept));
        }

        let range = Range::prefix(&height.0.to_be_bytes());
        let mut kept = Vec::new();
        let mut long = HashMap::new();
        for page in pages(&*self.tables, RESULTS, range, RESULT_ROWS_AT_ONCE) {
            for (_, row) in page? {
                for mut result in decode_results(&row)? {
                    // Old rows have a copy of a long result for every transaction (see `migrate`).
                    let executed = &mut result.executed;
                    if is_long(&executed.outcome) {
                        let shared = long.entry(executed.outcome_digest);
                        executed.outcome = shared.or_insert(executed.outcome.clone()).clone();
                    }
                    kept.push(result);
                }
            }
        }

        Ok(Arc::new(kept))
    }

    /// Returns the whole result of an executed transaction, or `None` if this member has only the
    /// result's first bytes. That happens if the transaction's block was pruned, or is older than
    /// the snapshot that the member started from.
    pub fn whole_result(&self, executed: &Executed) -> Result<Option<Outcome>, IndexError> {
        if !is_truncated(executed) {
            return Ok(Some(executed.outcome.clone()));
        }

        // Check memory first, because the result may move from memory to the database meanwhile.
        let digest = &executed.outcome_digest;
        if let Some(long) = self.read().long_results.get(digest) {
            return Ok(Some(long.outcome.clone()));
        }

        if let Some(outcome) = long_results::load(&*self.tables, digest)? {
            return Ok(Some(outcome));
        }

        self.inline_results
            .load(&*self.tables, executed.height, digest)
    }

    /// Returns whether this member has the whole result of an executed transaction. Unlike
    /// `Index::whole_result`, this method avoids loading the result if it can.
    pub fn has_whole_result(&self, executed: &Executed) -> Result<bool, IndexError> {
        let digest = &executed.outcome_digest;
        let is_known = !is_truncated(executed) || self.read().long_results.contains_key(digest);
        Ok(is_known
            || long_results::last_height(&*self.tables, digest)?.is_some()
            || self.whole_result(executed)?.is_some())
    }

    /// Returns the height of the block that executed the transaction with this ledger-wide sequence
    /// number. The caller must know that this transaction exists.
    pub fn height_of(&self, sequence: u64) -> Result<Option<Height>, IndexError> {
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

    /// Reads the log record at `position`.
    pub fn record(&self, position: Position) -> Result<Record, IndexError> {
        let (kind, bytes) = self.log.read(position)?;
        let decoded = log_records::decode(kind, &bytes);
        decoded.map_err(|error| damaged(format!("the record at {position}"), error))
    }

    /// Reads the log record at `position`, or returns `None` if it has just been pruned.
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

impl StoredChain for Index {
    type Error = IndexError;

    fn block_at(&self, height: Height) -> Result<Option<Block>, IndexError> {
        self.block_at(height)
    }

    fn certificate_from(&self, height: Height) -> Result<Option<Certificate>, IndexError> {
        self.certificate_from(height)
    }

    fn batch_of(&self, digest: &Digest) -> Result<Option<Bytes>, IndexError> {
        self.batch_of(digest)
    }

    fn first_block(&self) -> Result<Option<Height>, IndexError> {
        self.first_block()
    }
}

impl Archive for Index {
    fn block(&self, height: Height) -> Option<Block> {
        or_log_error(self.block_at(height))
    }

    fn certificate_at_or_after(&self, height: Height) -> Option<Certificate> {
        or_log_error(self.certificate_from(height))
    }

    fn batch(&self, digest: &Digest) -> Option<Bytes> {
        or_log_error(self.batch_of(digest))
    }

    fn first(&self) -> Height {
        let base = self
            .snapshot_store
            .newest()
            .map_or(Height(0), |held| held.taken.height);

        let first = or_log_error(self.first_block().map(|first| first.or(Some(base.next()))));
        first.unwrap_or(Height(1))
    }

    fn shorter(&self, from: Height) -> Option<Height> {
        let taken = self.snapshot_store.newest()?.taken;
        let file_bytes = u64::from(self.files.file_bytes);

        // The first log files are smaller, so convert the position to a number of full-size files.
        let count = |place: Position| self.files.bytes_below(place.file) / file_bytes;
        let file = |height| Ok(self.block_place(height)?.map(count));
        or_log_error(serve::shorter(from, &taken, file_bytes, file))
    }
}

/// Logs a storage error, and treats the item as missing.
fn or_log_error<T>(found: Result<Option<T>, IndexError>) -> Option<T> {
    found.unwrap_or_else(|error| {
        tracing::error!(%error, "cannot read stored blocks");
        None
    })
}

/// Encodes a log position as a row.
pub fn row(position: Position) -> Vec<u8> {
    let mut row = position.file.to_be_bytes().to_vec();
    row.extend_from_slice(&position.offset.to_be_bytes());
    row
}

/// Decodes a log position from a row.
pub fn place(row: &[u8]) -> Option<Position> {
    let (file, offset) = row.split_at_checked(8)?;
    Some(Position {
        file: u64::from_be_bytes(file.try_into().ok()?),
        offset: u32::from_be_bytes(offset.try_into().ok()?),
    })
}

/// Builds an [`IndexError::Damaged`].
pub(super) fn damaged(what: String, reason: impl ToString) -> IndexError {
    IndexError::Damaged {
        what,
        reason: reason.to_string(),
    }
}
