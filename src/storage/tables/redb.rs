//! The redb engine, which stores copy-on-write B-trees in one file.
//!
//! Each batch is one redb transaction that is committed without a sync. `flush` commits an empty
//! transaction with a sync, which makes the earlier ones durable too.

use std::path::Path;

use ::redb::{
    Database, DatabaseError, Durability, ReadableDatabase, ReadableTable, StorageBackend,
    StorageError, TableDefinition,
};
use consortium_util::fs::sync_dir;

use super::checked::{Edit, Engine};
use super::{Direction, Row, TableError, failed};

/// The name of this engine.
pub(super) const ENGINE: &str = "redb";
/// The format version. Version 2 moved the application's entries to a different table. A program
/// that only knows version 1 must not open the database, because it would read stale entries from
/// the old table.
pub(super) const VERSION: u32 = 2;

const FILE: &str = "tables.redb";
const ROWS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("rows");

/// An open redb database.
pub(super) struct Redb {
    database: Database,
}

/// Classifies a failure to open `path` as damage or as an ordinary error.
fn not_opened(path: &Path, error: DatabaseError) -> TableError {
    // Both enums may gain variants. Unknown errors are not treated as damage.
    let is_damage = if let DatabaseError::Storage(StorageError::Io(source)) = &error {
        super::indicates_damage(source)
    } else {
        matches!(
            error,
            DatabaseError::Storage(StorageError::Corrupted(_)) | DatabaseError::RepairAborted
        )
    };

    if !is_damage {
        return failed(ENGINE, "open")(error);
    }
    TableError::Damaged {
        place: path.display().to_string(),
        what: error.to_string(),
    }
}

/// Returns a closure that classifies a failure of the operation `act` as damage or a plain error.
fn broken<E: Into<::redb::Error>>(act: &'static str) -> impl FnOnce(E) -> TableError {
    use ::redb::Error;
    move |error| {
        let error = error.into();
        // The enum may gain variants. Unknown errors are not treated as damage.
        let is_damage = if let Error::Io(source) = &error {
            super::indicates_damage(source)
        } else {
            matches!(
                error,
                Error::Corrupted(_)
                    | Error::TableTypeMismatch { .. }
                    | Error::TableIsMultimap(_)
                    | Error::TypeDefinitionChanged { .. }
            )
        };

        if is_damage {
            TableError::Damaged {
                place: FILE.into(),
                what: error.to_string(),
            }
        } else {
            failed(ENGINE, act)(error)
        }
    }
}

impl Redb {
    /// Opens or creates the database in `dir`.
    pub(super) fn open(dir: &Path, cache_bytes: u64) -> Result<Self, TableError> {
        let path = dir.join(FILE);
        let database = Database::builder()
            .set_cache_size(cache_bytes as usize)
            .create(&path)
            .map_err(|error| not_opened(&path, error))?;

        let engine = Self::with_table(database)?;
        sync_dir(dir).map_err(failed(ENGINE, "sync the directory"))?;
        Ok(engine)
    }

    /// Opens the database on a custom backend instead of a file.
    #[cfg_attr(
        not(test),
        expect(dead_code, reason = "only tests use a custom backend")
    )]
    pub(super) fn open_on(backend: impl StorageBackend) -> Result<Self, TableError> {
        let database = Database::builder()
            .create_with_backend(backend)
            .map_err(failed(ENGINE, "open"))?;
        Self::with_table(database)
    }

    fn with_table(database: Database) -> Result<Self, TableError> {
        let engine = Self { database };
        engine.transact(Durability::Immediate, Vec::new())?;
        Ok(engine)
    }

    fn transact(&self, durability: Durability, edits: Vec<Edit>) -> Result<(), TableError> {
        let mut write = self.database.begin_write().map_err(broken("begin"))?;
        write.set_durability(durability).map_err(broken("begin"))?;
        // Save the allocator state, so that recovery after a crash does not have to walk all rows
        // to find the free pages.
        write.set_quick_repair(matches!(durability, Durability::Immediate));

        {
            let mut table = write.open_table(ROWS).map_err(broken("open a table"))?;
            for edit in edits {
                let written = match edit {
                    Edit::Put(key, value) => table.insert(&*key, &*value).map(drop),
                    Edit::Delete(key) => table.remove(&*key).map(drop),
                    Edit::DeleteRange(from, to) if from < to => {
                        table.retain_in(&*from..&*to, |_, _| false)
                    }
                    Edit::DeleteRange(..) => Ok(()),
                };
                written.map_err(broken("write"))?;
            }
        }

        write.commit().map_err(broken("commit"))
    }
}

impl Engine for Redb {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TableError> {
        let read = self.database.begin_read().map_err(broken("begin"))?;
        let table = read.open_table(ROWS).map_err(broken("open a table"))?;
        let value = table.get(key).map_err(broken("read"))?;
        Ok(value.map(|value| value.value().to_vec()))
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<Row>, TableError> {
        let read = self.database.begin_read().map_err(broken("begin"))?;
        let table = read.open_table(ROWS).map_err(broken("open a table"))?;
        let mut range = table.range(from..to).map_err(broken("read"))?;

        let mut rows = Vec::new();
        while rows.len() < limit {
            let next = match direction {
                Direction::Forward => range.next(),
                Direction::Reverse => range.next_back(),
            };
            let Some(row) = next else { break };
            let (key, value) = row.map_err(broken("read"))?;
            rows.push((key.value().to_vec(), value.value().to_vec()));
        }
        Ok(rows)
    }

    fn apply(&self, edits: Vec<Edit>) -> Result<(), TableError> {
        self.transact(Durability::None, edits)
    }

    fn flush(&self) -> Result<(), TableError> {
        self.transact(Durability::Immediate, Vec::new())
    }

    fn id(&self) -> &'static str {
        ENGINE
    }

    fn verify_integrity(&mut self) -> Result<(), TableError> {
        // Ignore whether redb had to repair its own metadata. Such a repair does not imply that any
        // row is damaged.
        let checked = self.database.check_integrity().map(drop);
        checked.map_err(broken("compare its checksums"))
    }
}
