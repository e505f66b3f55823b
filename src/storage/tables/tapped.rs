//! A test wrapper around [`Tables`] that intercepts commits, to inspect them or make them fail.

use super::{Batch, Direction, Range, Row, TableError, Tables};

/// Tables whose commits are handled by a closure.
pub struct Tapped<F> {
    /// The wrapped tables.
    pub tables: Box<dyn Tables>,
    /// Called in place of `commit`, with the wrapped tables and the batch.
    pub commit: F,
}

impl<F> Tables for Tapped<F>
where
    F: Fn(&dyn Tables, Batch) -> Result<(), TableError> + Send + Sync,
{
    fn get(&self, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, TableError> {
        self.tables.get(table, key)
    }

    fn scan(
        &self,
        table: &str,
        range: &Range,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<Row>, TableError> {
        self.tables.scan(table, range, direction, limit)
    }

    fn commit(&self, batch: Batch) -> Result<(), TableError> {
        (self.commit)(&*self.tables, batch)
    }

    fn flush(&self) -> Result<(), TableError> {
        self.tables.flush()
    }

    fn size_on_disk(&self) -> Result<u64, TableError> {
        self.tables.size_on_disk()
    }

    fn room(&self, removed: u64) -> Result<u64, TableError> {
        self.tables.room(removed)
    }

    fn check(&self) -> Result<u64, TableError> {
        self.tables.check()
    }
}
