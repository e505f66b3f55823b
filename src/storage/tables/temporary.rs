//! An ordered table in a temporary file, for data that is too large for memory and is not needed
//! after the process ends.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::{fmt, io};

use redb::backends::FileBackend;
use redb::{Database, ReadableTable, Table, TableDefinition, WriteTransaction};

use super::Row;

const ROWS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("rows");
const CACHE_BYTES: usize = 4 << 20;
/// A transaction remembers each page that it has written, so it ends after this many changes.
const CHANGES_MAX: usize = 500_000;

/// A table whose file has no name, so that it disappears with the process.
pub struct TemporaryTable {
    /// It comes first, so that it is dropped before the database.
    write: Option<WriteTransaction>,
    database: Database,
    changes: usize,
}

impl fmt::Debug for TemporaryTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TemporaryTable").finish_non_exhaustive()
    }
}

impl TemporaryTable {
    /// Creates an empty table on the file system of the private directory `dir`.
    pub fn new(dir: &Path) -> io::Result<Self> {
        let path = dir.join("table.tmp");
        let mut options = File::options();
        let options = options.read(true).write(true).create_new(true);
        let file = options.mode(0o600).open(&path)?;
        fs::remove_file(path)?;

        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create_with_backend(FileBackend::new(file));
        Ok(Self {
            write: None,
            database: database.map_err(io::Error::other)?,
            changes: 0,
        })
    }

    /// Opens the rows for a series of reads and changes.
    pub fn rows(&mut self) -> io::Result<TemporaryRows<'_>> {
        if self.changes >= CHANGES_MAX
            && let Some(write) = self.write.take()
        {
            write.commit().map_err(io::Error::other)?;
            self.changes = 0;
        }

        let write = match self.write.take() {
            Some(write) => write,
            None => self.database.begin_write().map_err(io::Error::other)?,
        };

        let table = self.write.insert(write).open_table(ROWS);
        Ok(TemporaryRows {
            table: table.map_err(io::Error::other)?,
            changes: &mut self.changes,
        })
    }
}

/// The rows of a [`TemporaryTable`].
pub struct TemporaryRows<'a> {
    table: Table<'a, &'static [u8], &'static [u8]>,
    changes: &'a mut usize,
}

impl TemporaryRows<'_> {
    /// Returns the value of `key`.
    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let found = self.table.get(key).map_err(io::Error::other)?;
        Ok(found.map(|value| value.value().to_vec()))
    }

    /// Adds or replaces a row.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        *self.changes += 1;
        let inserted = self.table.insert(key, value);
        inserted.map(drop).map_err(io::Error::other)
    }

    /// Removes a row, and returns its value.
    pub fn remove(&mut self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let found = self.table.remove(key).map_err(io::Error::other)?;
        *self.changes += usize::from(found.is_some());
        Ok(found.map(|value| value.value().to_vec()))
    }

    /// Returns the row with the lowest key.
    pub fn first(&self) -> io::Result<Option<Row>> {
        let found = self.table.first().map_err(io::Error::other)?;
        Ok(found.map(|(key, value)| (key.value().to_vec(), value.value().to_vec())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_outlast_a_transaction_and_leave_no_file() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let mut table = TemporaryTable::new(dir.path())?;
        table.rows()?.put(b"b", b"2")?;
        table.changes = CHANGES_MAX;
        table.rows()?.put(b"a", b"1")?;
        assert_eq!(table.changes, 1);
        let mut rows = table.rows()?;
        assert_eq!(rows.remove(b"a")?, Some(b"1".to_vec()));
        assert_eq!(rows.first()?, Some((b"b".to_vec(), b"2".to_vec())));
        assert_eq!(fs::read_dir(dir.path())?.count(), 0);
        Ok(())
    }
}
