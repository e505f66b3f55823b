//! Reads a file into temporary files, so that its size is not limited by memory.

use std::fs::File;
use std::io;

use bytes::Bytes;
use consortium_application::kv::KEY_BYTES_MAX;
use consortium_machine::business_mutants::Bug;
use consortium_sheets::{Entry, Reader};

use super::keys::PrivateColumns;
use super::sorter::Sorter;
use super::spool::Spool;
use super::{Error, Event, Importer, Numbering, Problem};
use crate::procedure::Reporter;

/// The bytes that a row adds to an operation besides its key and value.
const ROW_BYTES: usize = 32;
/// An upper bound on what one part adds to an operation, besides its fields, its group's name and
/// two copies of its record's key. Its key appears twice and its reference once, each with the
/// names of up to five companies, and the envelope adds 320 bytes.
const PART_BYTES: usize = 1536;

/// The valid rows of the file.
pub(super) struct Rows {
    pub(super) spool: Spool<Entry>,
    /// The stored key of each row, with its offset in the spool.
    pub(super) keys: Sorter,
    pub(super) count: u64,
    /// The prefix that all keys share in the form in which the ledger stores them.
    pub(super) stored_prefix: Vec<u8>,
    /// The most that encryption adds to any row.
    pub(super) overhead_bytes: usize,
    /// The most parts with private fields that any row can have.
    pub(super) parts_max: usize,
    /// Whether a row can be computed from earlier ones, so that they must be written in order.
    pub(super) has_derived_fields: bool,
}

impl Rows {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            spool: Spool::new()?,
            keys: Sorter::new()?,
            count: 0,
            stored_prefix: Vec::new(),
            overhead_bytes: 0,
            parts_max: 0,
            has_derived_fields: false,
        })
    }

    fn push(&mut self, entry: &Entry, stored_key: Bytes) -> io::Result<()> {
        if self.count == 0 {
            self.stored_prefix = stored_key.to_vec();
        }
        let pairs = self.stored_prefix.iter().zip(&stored_key);
        let shared = pairs.take_while(|(one, other)| one == other).count();
        self.stored_prefix.truncate(shared);

        self.count += 1;
        self.keys.push(stored_key, self.spool.end)?;
        self.spool.push(entry, 0)
    }
}

impl Importer<'_> {
    /// Adds the valid rows of `reader` to `rows`, and reports the others.
    pub(super) async fn read(
        &self,
        reader: &mut Reader<File>,
        rows: &mut Rows,
        report: Reporter<'_, Event>,
    ) -> Result<(), Error> {
        let private_columns = PrivateColumns::among(&reader.key_columns(), &self.judge).await?;
        let mut waiting = Spool::new()?;
        for entry in reader.by_ref() {
            let mut entry = match entry {
                Ok(entry) => entry,
                Err(error) => {
                    report(Event::Problem(Problem::Unreadable(error)));
                    continue;
                }
            };
            if entry.key.len() > KEY_BYTES_MAX {
                report(Event::Problem(Problem::LongKey(entry)));
                continue;
            }

            if Bug::ImportAsksFirst.is_planted() {
                self.judge.match_spelling(&mut entry).await?;
            }

            // These checks come before any request, because the key may have a private value.
            let space = self.judge.space_of(&entry.key);
            if self.judge.rulebook.is_some() && space.is_none() {
                return Err(Error::OutsideSpace { line: entry.line });
            }
            private_columns.refuse(&entry.key, space)?;

            self.judge.match_spelling(&mut entry).await?;
            if let Some(expected) = self.judge.give_key(&mut entry).await? {
                let error = consortium_sheets::Problem::wrong_row(expected).at(entry.line);
                report(Event::Problem(Problem::Unreadable(error)));
                continue;
            }

            // A number depends on the keys of later rows too, and the rows must keep their order.
            if entry.takes_number || waiting.end > 0 {
                waiting.push(&entry, 0)?;
            } else {
                self.add(entry, rows, report).await?;
            }
        }

        if waiting.end > 0 {
            Box::pin(self.add_with_numbers(waiting, rows, report)).await?;
        }
        report(Event::Skipped(reader.skipped().clone()));
        Ok(rows.spool.flush()?)
    }

    /// Adds the `waiting` rows, which are the rest of the file, and numbers those that need it.
    async fn add_with_numbers(
        &self,
        mut waiting: Spool<Entry>,
        rows: &mut Rows,
        report: Reporter<'_, Event>,
    ) -> Result<(), Error> {
        rows.spool.flush()?;
        waiting.flush()?;
        let mut numbering = Numbering::new(self.imported_after_us);
        for spooled in rows.spool.iter().chain(waiting.iter()) {
            numbering.reserve(&spooled?.entry);
        }

        for spooled in waiting.iter() {
            let mut entry = spooled?.entry;
            if let Some(ambiguity) = self.judge.give_number(&mut entry, &mut numbering).await? {
                let line = entry.line;
                report(Event::Problem(Problem::Ambiguous { line, ambiguity }));
                continue;
            }
            self.add(entry, rows, report).await?;
        }
        Ok(())
    }

    /// Adds a row that has its final key, or reports that it is too long.
    async fn add(
        &self,
        entry: Entry,
        rows: &mut Rows,
        report: Reporter<'_, Event>,
    ) -> Result<(), Error> {
        let mut placement = self.judge.entries.placement(&entry.key).await?;
        if let Some(space) = self.judge.private_space(&entry.key) {
            for group in &space.groups {
                placement.overhead_bytes += PART_BYTES + group.name.len() + 2 * entry.key.len();
            }
            rows.parts_max = rows.parts_max.max(space.groups.len());
        }
        if plain_bytes(&entry) + placement.overhead_bytes > self.operation_bytes_max {
            report(Event::Problem(Problem::LongValue(entry)));
            return Ok(());
        }

        rows.overhead_bytes = rows.overhead_bytes.max(placement.overhead_bytes);
        rows.has_derived_fields |= self.judge.derived_space(&entry.key).is_some();
        Ok(rows.push(&entry, placement.stored_key)?)
    }
}

/// Returns an upper bound on the bytes of the condition and the change for `entry`, before any
/// encryption.
pub(super) fn plain_bytes(entry: &Entry) -> usize {
    ROW_BYTES + 2 * entry.key.len() + entry.value.len()
}
