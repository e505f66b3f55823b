//! Compares a table with its expected rows, in one pass in key order.
//!
//! Each missing, extra or differing row is reported once. At most `ROWS_AT_ONCE` rows are in
//! memory.

use std::cmp::Ordering;
use std::iter::Peekable;

use consortium_datadir::store::index::RESULTS;
use consortium_datadir::store::migrate;
use consortium_datadir::store::sorted_run::Merged;
use consortium_storage::{Direction, Range, Row, TableError, Tables};

/// The number of rows that are read at once.
const ROWS_AT_ONCE: usize = 1024;
/// The maximum number of bytes of the application's entries that are read at once.
const BYTES_AT_ONCE: usize = 4 << 20;
/// The number of bytes of a key that a message shows.
const KEY_SHOWN: usize = 16;

/// One difference between a table and its expected contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Difference {
    /// The table's name.
    pub(super) table: &'static str,
    /// The row's key, or `None` if the table cannot be read.
    pub(super) key: Option<Vec<u8>>,
    what: String,
}

impl Difference {
    /// Creates a difference in one row.
    pub(super) fn row(table: &'static str, key: Vec<u8>, what: &str) -> Self {
        Self {
            table,
            key: Some(key),
            what: what.into(),
        }
    }

    /// Creates a difference for a table that cannot be read.
    pub(super) fn unreadable(table: &'static str, error: &TableError) -> Self {
        Self {
            table,
            key: None,
            what: error.to_string(),
        }
    }
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Some(key) = &self.key else {
            return write!(f, "table {}: {}", self.table, self.what);
        };

        let shown = hex::encode(&key[..key.len().min(KEY_SHOWN)]);
        let rest = if key.len() > KEY_SHOWN { "…" } else { "" };
        write!(f, "table {}, key {shown}{rest}: {}", self.table, self.what)
    }
}

/// The source of a cursor's rows.
enum RowSource {
    /// A range of the table's rows.
    Rows(Range),
    /// The application's entries, which are packed into sorted runs.
    Entries(Merged),
}

impl RowSource {
    /// Returns the next rows, or none at the end.
    fn read(&mut self, table: &str, tables: &dyn Tables) -> Result<Vec<Row>, TableError> {
        match self {
            Self::Rows(range) => {
                let mut rows = tables.scan(table, range, Direction::Forward, ROWS_AT_ONCE)?;
                if let Some((last, _)) = rows.last() {
                    range.from = [&last[..], &[0]].concat();
                }
                if table == RESULTS {
                    for (key, row) in &mut rows {
                        migrate::renew_results(key, row);
                    }
                }
                Ok(rows)
            }
            Self::Entries(entries) => {
                let mut rows = Vec::new();
                let mut bytes = 0;
                while rows.len() < ROWS_AT_ONCE
                    && bytes < BYTES_AT_ONCE
                    && let Some((key, value)) = entries.next(tables)?
                {
                    let Some(value) = value else { continue };
                    bytes += key.len() + value.len();
                    rows.push((key.to_vec(), value.to_vec()));
                }
                Ok(rows)
            }
        }
    }
}

/// A forward-only cursor over a table.
pub(super) struct Cursor {
    table: &'static str,
    source: RowSource,
    rows: Peekable<std::vec::IntoIter<Row>>,
    is_at_end: bool,
    is_broken: bool,
    /// Keys below this one are not compared.
    first: Vec<u8>,
}

impl Cursor {
    /// Creates a cursor before the first row of `range`.
    pub(super) fn new(table: &'static str, range: Range) -> Self {
        Self::reading(table, RowSource::Rows(range))
    }

    /// Creates a cursor over the application's entries in `table`.
    pub(super) fn over(table: &'static str, entries: Merged) -> Self {
        Self::reading(table, RowSource::Entries(entries))
    }

    fn reading(table: &'static str, source: RowSource) -> Self {
        Self {
            table,
            source,
            rows: Vec::new().into_iter().peekable(),
            is_at_end: false,
            is_broken: false,
            first: Vec::new(),
        }
    }

    /// Moves the cursor to `key`, and ignores all lower keys from now on.
    pub(super) fn start_at(&mut self, key: &[u8]) {
        *self = Self::new(self.table, Range::starting_at(key));
        self.first = key.to_vec();
    }

    /// Checks that the next row is this one.
    pub(super) fn expect(
        &mut self,
        tables: &dyn Tables,
        key: &[u8],
        value: &[u8],
        found: &mut Vec<Difference>,
    ) {
        let is_there = self.meets(tables, key, value, found);
        if !is_there && !self.is_broken {
            found.push(self.at(key, "the replay produces a row that is missing"));
        }
    }

    /// Like `expect`, but a missing row is not reported as a difference. Returns true if the row
    /// was found, or if its key is below the range of keys that are compared.
    pub(super) fn meets(
        &mut self,
        tables: &dyn Tables,
        key: &[u8],
        value: &[u8],
        found: &mut Vec<Difference>,
    ) -> bool {
        if *key < self.first[..] {
            return true;
        }

        loop {
            self.fill(tables, found);
            let order = self.rows.peek().map(|(next, _)| next[..].cmp(key));
            if self.is_broken {
                return false;
            }

            match order {
                Some(Ordering::Less) => self.extra(found),
                Some(Ordering::Equal) => {
                    let row = self.rows.next();
                    if row.is_some_and(|(_, next)| next != value) {
                        found.push(
                            self.at(key, "the row differs from the one that the replay produces"),
                        );
                    }
                    return true;
                }
                Some(Ordering::Greater) | None => return false,
            }
        }
    }

    /// Reports all remaining rows as extra.
    pub(super) fn finish(&mut self, tables: &dyn Tables, found: &mut Vec<Difference>) {
        loop {
            self.fill(tables, found);
            if self.rows.peek().is_none() {
                return;
            }
            self.extra(found);
        }
    }

    fn extra(&mut self, found: &mut Vec<Difference>) {
        if let Some((key, _)) = self.rows.next() {
            found.push(self.at(&key, "the row exists, but the replay does not produce it"));
        }
    }

    fn at(&self, key: &[u8], what: &str) -> Difference {
        Difference::row(self.table, key.to_vec(), what)
    }

    fn fill(&mut self, tables: &dyn Tables, found: &mut Vec<Difference>) {
        if self.is_at_end || self.rows.peek().is_some() {
            return;
        }

        let rows = match self.source.read(self.table, tables) {
            Ok(rows) => rows,
            Err(error) => {
                self.is_broken = true;
                found.push(Difference::unreadable(self.table, &error));
                Vec::new()
            }
        };

        self.is_at_end = rows.is_empty();
        self.rows = rows.into_iter().peekable();
    }
}
