//! Writes and reads sorted runs of key-value entries, as in an LSM tree.
//!
//! A run is a byte stream of entries in key order, which is cut into database rows of 64 KiB. An
//! entry without a value is a tombstone for a removed key. [`Merged`] reads several runs as one,
//! and the newest run wins if they have the same key. `state_runs` decides which runs exist.
//!
//! Invariants:
//! - A missing row is reported as damage, and never ends a run early. Tested by
//!   `a_run_that_lost_a_row_or_got_one_is_damaged`.
//! - A reader has one row of each run in memory, unless an entry is longer. From the table of the
//!   old database format, it reads a few MiB at a time. Tested by
//!   `old_rows_that_are_long_are_read_a_few_at_a_time`.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use consortium_storage::{Batch, Direction, Range, TableError, Tables};
use serde::{Deserialize, Serialize};

use super::index::RUNS;
use super::migrate::old_rows;

/// The size of a row. Together with its key and the engine's overhead, it fits into 64 KiB, because
/// redb rounds each allocation up to a power of two.
const ROW_BYTES: usize = (64 << 10) - 64;
/// The size of an entry's header, which contains the lengths of the key and the value.
const HEAD_BYTES: usize = 8;
/// The value length that marks a tombstone.
const GONE: u32 = u32::MAX;
/// The number of rows that are converted at once from `STATE`, the table of the old database
/// format. The number is lower in tests, so that even a small test state needs several rounds.
const OLD_ROWS_AT_ONCE: usize = if cfg!(test) { 20 } else { 256 };

/// A key and its value, or `None` for a tombstone.
pub(crate) type Entry<'a> = (&'a [u8], Option<&'a [u8]>);

/// The description of a run in [`RUNS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Run {
    /// The run's number, which is the prefix of its rows' keys.
    pub(crate) number: u64,
    /// The number of rows.
    pub(crate) rows: u32,
    /// The total size of the entries.
    pub(crate) bytes: u64,
    /// The number of entries, including tombstones.
    pub(crate) entries: u64,
    /// The number of tombstones.
    pub(crate) removed: u64,
}

/// Returns the key prefix of a run's rows.
pub(crate) fn run_key(number: u64) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

/// Returns the key of a row, which consists of the run's number and the row's index.
pub(crate) fn row_key(number: u64, row: u32) -> Vec<u8> {
    [&number.to_be_bytes()[..], &row.to_be_bytes()].concat()
}

/// Writes one run.
pub(crate) struct RunWriter {
    run: Run,
    /// The row that is being filled.
    row: Vec<u8>,
}

impl RunWriter {
    /// Starts an empty run with this number.
    pub(crate) fn new(number: u64) -> Self {
        let run = Run {
            number,
            ..Run::default()
        };
        Self {
            run,
            row: Vec::new(),
        }
    }

    /// Appends an entry, whose key must be greater than all earlier ones. Full rows are added to
    /// `batch`.
    pub(crate) fn add(&mut self, key: &[u8], value: Option<&[u8]>, batch: &mut Batch) {
        let length = |bytes: &[u8]| {
            let length = u32::try_from(bytes.len()).ok();
            length.expect("an application's key or value must be under 4 GiB")
        };

        self.run.entries += 1;
        self.run.removed += u64::from(value.is_none());

        let lengths = u64::from(value.map_or(GONE, length)) << 32 | u64::from(length(key));
        self.write(&lengths.to_le_bytes(), batch);
        self.write(key, batch);
        self.write(value.unwrap_or_default(), batch);
    }

    /// Appends bytes. A row boundary can fall anywhere within an entry.
    fn write(&mut self, mut bytes: &[u8], batch: &mut Batch) {
        self.run.bytes += bytes.len() as u64;

        loop {
            let room = ROW_BYTES - self.row.len();
            let Some((now, later)) = bytes.split_at_checked(room) else {
                return self.row.extend_from_slice(bytes);
            };

            self.row.extend_from_slice(now);
            self.put(batch);
            self.row.reserve(ROW_BYTES.next_power_of_two()); // includes the row's checksum
            bytes = later;
        }
    }

    fn put(&mut self, batch: &mut Batch) {
        let row = std::mem::take(&mut self.row);
        batch.put(RUNS, row_key(self.run.number, self.run.rows), row);
        self.run.rows += 1;
    }

    /// Writes the last row, and returns the run's description.
    pub(crate) fn finish(mut self, batch: &mut Batch) -> Run {
        if !self.row.is_empty() {
            self.put(batch);
        }
        self.run
    }
}

/// A source of entries in key order.
#[derive(Clone, Debug)]
pub(crate) enum MergeInput {
    /// A run, and the index of the next row to read.
    Run(Run, u32),
    /// The rows of `STATE` from this key on, or `None` when all have been read.
    Rows(Option<Vec<u8>>),
}

impl MergeInput {
    /// Returns the next bytes in the format of a run, or `None` at the end.
    fn read(&mut self, tables: &dyn Tables) -> Result<Option<Vec<u8>>, TableError> {
        match self {
            Self::Run(run, next) => {
                let row = next_row(run, *next, tables)?;
                *next += 1;
                Ok(row)
            }
            Self::Rows(None) => Ok(None),
            Self::Rows(Some(from)) => {
                let mut bytes = Vec::new();
                let next = old_rows(tables, from, OLD_ROWS_AT_ONCE, |(key, value)| {
                    for length in [key.len(), value.len()] {
                        let length =
                            u32::try_from(length).expect("a database row must be under 4 GiB");
                        bytes.extend_from_slice(&length.to_le_bytes());
                    }
                    bytes.extend_from_slice(&key);
                    bytes.extend_from_slice(&value);
                })?;

                *self = Self::Rows(next);
                Ok((!bytes.is_empty()).then_some(bytes))
            }
        }
    }

    fn number(&self) -> u64 {
        match self {
            Self::Run(run, _) => run.number,
            Self::Rows(_) => 0,
        }
    }
}

/// Returns row number `before` of `run`, counting from 0, or `None` at the end of the run.
fn next_row(run: &Run, before: u32, tables: &dyn Tables) -> Result<Option<Vec<u8>>, TableError> {
    let from = match before.checked_sub(1) {
        Some(last) => [&row_key(run.number, last)[..], &[0]].concat(),
        None => run_key(run.number),
    };
    let range = Range::between(&from, &run_key(run.number + 1));
    let row = tables.scan(RUNS, &range, Direction::Forward, 1)?.pop();

    match row {
        None if before == run.rows => Ok(None),
        Some((key, row)) if before < run.rows && key == row_key(run.number, before) => {
            Ok(Some(row))
        }
        Some(_) | None => Err(damaged(
            run.number,
            "one of its database rows is missing, or it has an extra row",
        )),
    }
}

fn damaged(number: u64, what: &str) -> TableError {
    TableError::Damaged {
        place: format!("table {RUNS}, run {number}"),
        what: what.into(),
    }
}

/// A cursor over the entries of one source.
struct Reader {
    source: MergeInput,
    /// The source's rank. A newer source has a higher rank.
    age: usize,
    /// The bytes that have been read and not yet discarded.
    bytes: Vec<u8>,
    /// Offsets into `bytes`. The current entry starts at `at`, its value starts at `value_at`, and
    /// the entry ends at `end`.
    at: usize,
    value_at: usize,
    end: usize,
    is_gone: bool,
    /// The first bytes of the current key, padded with zeros. They decide most comparisons.
    prefix: u64,
}

impl Reader {
    /// Moves to the next entry, and returns whether there is one.
    fn advance(&mut self, tables: &dyn Tables) -> Result<bool, TableError> {
        self.at = self.end;
        if !self.reach(HEAD_BYTES, tables)? {
            return Ok(false);
        }

        let length = |from: usize| {
            let bytes = self.bytes[self.at + from..].first_chunk();
            u32::from_le_bytes(*bytes.expect("the entry's header must already be in the buffer"))
        };
        let key = length(0);
        let value = length(4);
        self.is_gone = value == GONE;
        let value = if self.is_gone { 0 } else { value as usize };

        let whole = HEAD_BYTES + key as usize + value;
        if !self.reach(whole, tables)? {
            return Err(damaged(
                self.source.number(),
                "its data ends in the middle of an entry",
            ));
        }

        self.end = self.at + whole;
        self.value_at = self.end - value;
        self.prefix = prefix(self.key());
        Ok(true)
    }

    /// Reads until `count` bytes are buffered from the current entry on. Returns false at the end
    /// of the source.
    fn reach(&mut self, count: usize, tables: &dyn Tables) -> Result<bool, TableError> {
        while self.bytes.len() - self.at < count {
            let Some(more) = self.source.read(tables)? else {
                return if self.bytes.len() == self.at {
                    Ok(false)
                } else {
                    Err(damaged(
                        self.source.number(),
                        "its data ends in the middle of an entry",
                    ))
                };
            };

            if self.at == self.bytes.len() {
                self.bytes = more;
            } else {
                self.bytes.drain(..self.at);
                self.bytes.extend_from_slice(&more);
            }
            self.at = 0;
        }

        Ok(true)
    }

    fn key(&self) -> &[u8] {
        &self.bytes[self.at + HEAD_BYTES..self.value_at]
    }

    fn value(&self) -> Option<&[u8]> {
        (!self.is_gone).then(|| &self.bytes[self.value_at..self.end])
    }
}

fn prefix(key: &[u8]) -> u64 {
    let padded = || std::array::from_fn(|at| key.get(at).copied().unwrap_or(0));
    u64::from_be_bytes(key.first_chunk().copied().unwrap_or_else(padded))
}

/// The order for the max-heap: the lowest key comes first, and among equal keys the newest source.
impl Ord for Reader {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_prefix = other.prefix.cmp(&self.prefix);
        let by_key = by_prefix.then_with(|| other.key().cmp(self.key()));
        by_key.then(self.age.cmp(&other.age))
    }
}

impl PartialOrd for Reader {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Reader {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Reader {}

/// Merges several sources, and returns each key once with its newest value.
pub struct Merged {
    readers: BinaryHeap<Box<Reader>>,
    /// The key and value of the entry that was returned last.
    entry: Vec<u8>,
    passed_bytes: u64,
}

impl Merged {
    /// Starts merging `sources`, which are ordered from oldest to newest.
    pub(crate) fn new(
        sources: impl IntoIterator<Item = MergeInput>,
        tables: &dyn Tables,
    ) -> Result<Self, TableError> {
        let mut readers = BinaryHeap::new();
        for (age, source) in sources.into_iter().enumerate() {
            let mut reader = Reader {
                source,
                age,
                bytes: Vec::new(),
                at: 0,
                value_at: 0,
                end: 0,
                is_gone: false,
                prefix: 0,
            };
            if reader.advance(tables)? {
                readers.push(Box::new(reader));
            }
        }

        Ok(Self {
            readers,
            entry: Vec::new(),
            passed_bytes: 0,
        })
    }

    /// Returns the size of the entries read so far, including those that newer ones have replaced.
    pub(crate) fn passed_bytes(&self) -> u64 {
        self.passed_bytes
    }

    /// Returns the next entry, which may be a tombstone.
    pub fn next(&mut self, tables: &dyn Tables) -> Result<Option<Entry<'_>>, TableError> {
        let Some(newest) = self.readers.peek() else {
            return Ok(None);
        };

        let key_bytes = newest.key().len();
        let is_gone = newest.is_gone;
        let prefix = newest.prefix;
        self.entry.clear();
        self.entry.extend_from_slice(newest.key());
        self.entry
            .extend_from_slice(newest.value().unwrap_or_default());

        while let Some(mut reader) = self.readers.peek_mut() {
            if reader.prefix != prefix || reader.key() != &self.entry[..key_bytes] {
                break;
            }

            self.passed_bytes += (reader.end - reader.at) as u64;
            let has_more = reader.advance(tables);
            if !matches!(has_more, Ok(true)) {
                PeekMut::pop(reader); // a reader without an entry cannot be compared
                has_more?;
            }
        }

        let (key, value) = self.entry.split_at(key_bytes);
        Ok(Some((key, (!is_gone).then_some(value))))
    }
}
