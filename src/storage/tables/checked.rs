//! Implements [`Tables`] on top of any storage engine.
//!
//! An engine provides a single ordered map. This layer adds named tables (as a one-byte key
//! prefix), size limits and a checksum on every value, so that corruption is detected whichever
//! engine is used. It rejects writes after damage has been found, and all access after a failed
//! flush.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use super::{
    Batch, Change, Direction, KEY_BYTES_MAX, Range, Row, TableError, Tables, VALUE_BYTES_MAX,
};
use super::{damage, free_below, guard, seal};
use crate::unless_absent;

const CHECKSUM_BYTES: usize = 4;
/// The number of rows that `check` reads at a time.
const CHECK_ROWS: usize = 1024;

/// A change to an engine's map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Edit {
    /// Sets a key to a value.
    Put(Vec<u8>, Vec<u8>),
    /// Removes a key.
    Delete(Vec<u8>),
    /// Removes the keys from the first bound (inclusive) to the second (exclusive).
    DeleteRange(Vec<u8>, Vec<u8>),
}

/// A storage engine that provides one ordered map of bytes.
pub(super) trait Engine: Send + Sync {
    /// Returns the value of `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TableError>;
    /// Returns at most `limit` rows with keys in `from..to`.
    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<Row>, TableError>;
    /// Applies the edits in order and atomically.
    fn apply(&self, edits: Vec<Edit>) -> Result<(), TableError>;
    /// Makes all applied edits durable.
    fn flush(&self) -> Result<(), TableError>;
    /// Returns the name of the engine.
    fn id(&self) -> &'static str;
    /// Returns whether the engine reuses the space of deleted rows before it grows its files.
    fn reuses_space(&self) -> bool {
        true
    }
    /// Verifies all committed data against the engine's own checksums. This is called right after
    /// opening if the files were not closed cleanly.
    fn verify_integrity(&mut self) -> Result<(), TableError> {
        Ok(())
    }
    /// Flushes and closes the engine. Returns `true` if that succeeded and the files will not
    /// change any more, so that their checksums can be recorded for the next open.
    fn close(self: Box<Self>) -> bool {
        self.flush().is_ok()
    }
}

/// An engine wrapped with table names, checksums and size limits.
pub(super) struct Checked {
    dir: PathBuf,
    /// `None` only during `drop`.
    engine: Option<Box<dyn Engine>>,
    /// The table names. A name's index is the prefix byte of its keys.
    names: Vec<String>,
    poison: OnceLock<String>,
    /// The first damage that was found.
    damage: OnceLock<TableError>,
}

impl Checked {
    /// Wraps `engine`, whose files are in `dir`.
    pub(super) fn new(dir: &Path, engine: Box<dyn Engine>, names: Vec<String>) -> Self {
        Self {
            dir: dir.into(),
            engine: Some(engine),
            names,
            poison: OnceLock::new(),
            damage: OnceLock::new(),
        }
    }

    /// Calls the engine, treating a panic as damage and recording any damage.
    fn call_engine<T>(
        &self,
        act: impl FnOnce(&dyn Engine) -> Result<T, TableError>,
    ) -> Result<T, TableError> {
        let place = || self.dir.display().to_string();
        self.record_damage(guard::guarded(place, || act(self.engine())))
    }

    /// Like [`Checked::call_engine`], but for writes, which are rejected after damage.
    fn change(
        &self,
        act: impl FnOnce(&dyn Engine) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        if let Some(damage) = self.damage.get() {
            return Err(damage.clone());
        }

        self.call_engine(act).inspect_err(|error| {
            if !matches!(error, TableError::Damaged { .. }) {
                // Reset the count of how often the tables were rebuilt. The count exists to detect
                // a disk that corrupts data silently, but this disk has reported its failure.
                // Ignore an error from the reset, because the disk is already rejecting writes.
                damage::clear_history(&self.dir).ok();
            }
        })
    }

    fn record_damage<T>(&self, found: Result<T, TableError>) -> Result<T, TableError> {
        if let Err(error @ TableError::Damaged { .. }) = &found {
            self.damage.get_or_init(|| {
                // Ignore a failure to record the damage in a file, because the next read will find
                // the damage again.
                damage::note(&self.dir, &error.to_string()).ok();
                error.clone()
            });
        }
        found
    }

    fn engine(&self) -> &dyn Engine {
        self.engine
            .as_deref()
            .expect("the storage engine must exist until the tables are dropped")
    }

    fn table_prefix(&self, table: &str) -> Result<u8, TableError> {
        if let Some(cause) = self.poison.get() {
            return Err(TableError::Poisoned {
                cause: cause.clone(),
            });
        }

        let place = self.names.iter().position(|name| name == table);
        let place = place.ok_or_else(|| TableError::NoTable {
            table: table.into(),
        })?;
        Ok(u8::try_from(place).expect("there must be at most 255 table names"))
    }

    fn edit(&self, table: &str, change: Change) -> Result<Edit, TableError> {
        let place = self.table_prefix(table)?;
        Ok(match change {
            Change::Put(key, mut value) => {
                bounded("key", key.len(), KEY_BYTES_MAX)?;
                bounded("value", value.len(), VALUE_BYTES_MAX)?;

                let key = prefixed(place, &key);
                let sum = checksum(&key, &value);
                value.extend_from_slice(&sum);
                Edit::Put(key, value)
            }
            Change::Delete(key) => Edit::Delete(prefixed(place, &key)),
            Change::DeleteRange(range) => {
                let (from, to) = bounds(place, &range);
                Edit::DeleteRange(from, to)
            }
        })
    }

    fn strip(&self, table: &str, key: &[u8], mut value: Vec<u8>) -> Result<Vec<u8>, TableError> {
        let body = value.len().checked_sub(CHECKSUM_BYTES);
        if let Some(body) = body
            && checksum(key, &value[..body]) == value[body..]
        {
            value.truncate(body);
            return Ok(value);
        }

        Err(TableError::Damaged {
            place: format!("table '{table}', key {}", hex::encode(&key[1..])),
            what: "the value does not match its checksum".into(),
        })
    }
}

impl Drop for Checked {
    fn drop(&mut self) {
        let Some(engine) = self.engine.take() else {
            return;
        };

        let is_intact = self.poison.get().is_none() && self.damage.get().is_none();
        let place = || self.dir.display().to_string();
        // Earlier operations have already reported any disk errors.
        let is_closed = guard::guarded(place, || Ok(engine.close()));

        if is_intact && matches!(is_closed, Ok(true)) {
            // Ignore a failure to record the checksums of the closed files (the seal). Without a
            // seal, the next open verifies the checksum of every row instead.
            seal::write(&self.dir).ok();
        }
    }
}

impl Tables for Checked {
    fn get(&self, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, TableError> {
        let key = prefixed(self.table_prefix(table)?, key);
        let value = self.call_engine(|engine| engine.get(&key))?;
        let value = value.map(|value| self.strip(table, &key, value));
        self.record_damage(value.transpose())
    }

    fn scan(
        &self,
        table: &str,
        range: &Range,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<Row>, TableError> {
        let (from, to) = bounds(self.table_prefix(table)?, range);
        if from >= to || limit == 0 {
            return Ok(Vec::new());
        }

        let rows = self.call_engine(|engine| engine.scan(&from, &to, direction, limit))?;
        let rows = rows.into_iter().map(|(key, value)| {
            let value = self.strip(table, &key, value)?;
            Ok((key[1..].to_vec(), value))
        });
        self.record_damage(rows.collect())
    }

    fn commit(&self, batch: Batch) -> Result<(), TableError> {
        let edits: Result<Vec<Edit>, TableError> = batch
            .changes
            .into_iter()
            .map(|(table, change)| self.edit(&table, change))
            .collect();
        let edits = edits?;
        if edits.is_empty() {
            return Ok(());
        }

        self.change(|engine| engine.apply(edits))
    }

    fn flush(&self) -> Result<(), TableError> {
        if let Some(cause) = self.poison.get() {
            return Err(TableError::Poisoned {
                cause: cause.clone(),
            });
        }

        self.change(|engine| engine.flush()).inspect_err(|error| {
            self.poison.get_or_init(|| error.to_string());
        })
    }

    fn size_on_disk(&self) -> Result<u64, TableError> {
        bytes_below(&self.dir).map_err(super::failed(self.engine().id(), "get the size"))
    }

    fn room(&self, removed: u64) -> Result<u64, TableError> {
        let engine = self.engine();
        let free = free_below(&self.dir).map_err(super::failed(engine.id(), "get free space"))?;
        let reusable = if engine.reuses_space() { removed } else { 0 };
        Ok(free.saturating_add(reusable))
    }

    fn check(&self) -> Result<u64, TableError> {
        let mut count = 0;
        for table in &self.names {
            let mut range = Range::all();
            loop {
                let rows = self.scan(table, &range, Direction::Forward, CHECK_ROWS)?;
                let Some((last, _)) = rows.last() else { break };
                count += rows.len() as u64;
                range.from = [last.as_slice(), &[0]].concat();
            }
        }

        Ok(count)
    }

    fn damage(&self) -> Option<String> {
        self.damage.get().map(ToString::to_string)
    }
}

fn bounded(what: &'static str, bytes: usize, bytes_max: usize) -> Result<(), TableError> {
    if bytes > bytes_max {
        return Err(TableError::TooLarge {
            what,
            bytes,
            bytes_max,
        });
    }
    Ok(())
}

fn prefixed(place: u8, key: &[u8]) -> Vec<u8> {
    let mut prefixed = Vec::with_capacity(key.len() + 1);
    prefixed.push(place);
    prefixed.extend_from_slice(key);
    prefixed
}

fn bounds(place: u8, range: &Range) -> (Vec<u8>, Vec<u8>) {
    let to = match &range.to {
        Some(to) => prefixed(place, to),
        None => vec![place + 1],
    };
    (prefixed(place, &range.from), to)
}

fn checksum(key: &[u8], value: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let length = (key.len() as u32).to_le_bytes();
    let start = crc32c::crc32c_append(crc32c::crc32c(&length), key);
    crc32c::crc32c_append(start, value).to_le_bytes()
}

/// Returns the total size of the files under `dir`.
pub(super) fn bytes_below(dir: &Path) -> std::io::Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        // The engine may delete a file or directory after we have listed it.
        let Ok(metadata) = entry.metadata() else {
            continue;
        };
        bytes += if metadata.is_dir() {
            unless_absent(bytes_below(&entry.path()))?.unwrap_or(0)
        } else {
            metadata.len()
        };
    }
    Ok(bytes)
}
