//! Keeps the transactions that the ledger remembers in order to detect duplicates in a temporary
//! file.
//!
//! The remembered transactions are in one ordered table, whose integers are big-endian:
//!
//! ```text
//! 00 expiry serial      -> client, sequence numbers     (what to check at that height)
//! 01 client             -> count, highest expiry
//! 01 client sequence    -> expiry, digest of the operation
//! ```
//!
//! A row of the first kind is only a reminder. It stays if its transactions are taken out, or come
//! back with a later expiry.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use consortium_blocks::Group;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};
use consortium_replica::ledger::{ExternalEntry, ExternalMemory};
use consortium_storage::{TemporaryRows, TemporaryTable};

const REMINDER: u8 = 0;
const CLIENT: u8 = 1;

/// The remembered transactions, in a temporary file.
#[derive(Debug)]
pub(super) struct DiskMemory(Mutex<Held>);

#[derive(Debug)]
struct Held {
    table: TemporaryTable,
    counts: Counts,
    failure: Option<io::Error>,
}

#[derive(Debug, Default)]
struct Counts {
    len: usize,
    /// The number of entries that expire at each height. `expiry_blocks_max` bounds the heights.
    by_expiry: BTreeMap<Height, usize>,
    /// The serial number of the last reminder.
    reminders: u64,
}

impl DiskMemory {
    /// Creates an empty table on the file system of the private directory `dir`.
    pub(super) fn new(dir: &Path) -> io::Result<Self> {
        Ok(Self(Mutex::new(Held {
            table: TemporaryTable::new(dir)?,
            counts: Counts::default(),
            failure: None,
        })))
    }

    /// Fails if the file has failed, in which case the ledger's state is meaningless.
    pub(super) fn check(&self) -> io::Result<()> {
        match &self.lock().failure {
            Some(error) => Err(io::Error::new(error.kind(), error.to_string())),
            None => Ok(()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Held> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `act` on the table. After a failure, returns the result for an empty table.
    fn with<T: Default>(
        &self,
        act: impl FnOnce(&mut TemporaryRows<'_>, &mut Counts) -> io::Result<T>,
    ) -> T {
        let held = &mut *self.lock();
        if held.failure.is_some() {
            return T::default();
        }

        let rows = held.table.rows();
        match rows.and_then(|mut rows| act(&mut rows, &mut held.counts)) {
            Ok(result) => result,
            Err(error) => {
                held.failure = Some(error);
                held.counts = Counts::default();
                T::default()
            }
        }
    }
}

impl ExternalMemory for DiskMemory {
    fn take(&self, groups: &[Group]) -> Vec<ExternalEntry> {
        self.with(|rows, counts| {
            let mut taken = Vec::new();
            for group in groups {
                let before = taken.len();
                for transaction in &group.transactions {
                    let sequence = transaction.sequence;
                    let Some(value) = rows.remove(&entry_key(&group.client, sequence))? else {
                        continue;
                    };

                    let expiry = Height(u64::from_be_bytes(field(&value, 0)?));
                    counts.len -= 1;
                    counts
                        .by_expiry
                        .entry(expiry)
                        .and_modify(|count| *count -= 1);
                    taken.push(ExternalEntry {
                        name: (group.client, sequence),
                        operation: Digest(field(&value, 8)?),
                        expiry,
                    });
                }
                uncount(rows, &group.client, (taken.len() - before) as u64)?;
            }
            Ok(taken)
        })
    }

    fn put(&self, entries: &[ExternalEntry]) {
        self.with(|rows, counts| {
            for run in entries.chunk_by(|a, b| (a.name.0, a.expiry) == (b.name.0, b.expiry)) {
                let client = &run[0].name.0;
                let expiry = run[0].expiry;
                let mut reminder = client.as_bytes().to_vec();
                let height = expiry.0.to_be_bytes();

                for entry in run {
                    let value = [&height[..], entry.operation.as_bytes()].concat();
                    rows.put(&entry_key(client, entry.name.1), &value)?;
                    reminder.extend(entry.name.1.to_be_bytes());
                }

                counts.len += run.len();
                *counts.by_expiry.entry(expiry).or_default() += run.len();
                counts.reminders += 1;

                let key = [&[REMINDER][..], &height, &counts.reminders.to_be_bytes()];
                rows.put(&key.concat(), &reminder)?;

                let (count, last) = read_client(rows, client)?;
                write_client(rows, client, count + run.len() as u64, last.max(expiry))?;
            }
            Ok(())
        });
    }

    fn forget_below(&self, height: Height) {
        self.with(|rows, counts| {
            while let Some(ended) = counts.by_expiry.first_entry()
                && *ended.key() < height
            {
                counts.len -= ended.remove();
            }

            while let Some((key, reminder)) = rows.first()?
                && key.starts_with(&[REMINDER])
                && u64::from_be_bytes(field(&key, 1)?) < height.0
            {
                rows.remove(&key)?;

                let client = PublicKey(Digest(field(&reminder, 0)?));
                let mut count = 0;
                for sequence in reminder[32..].as_chunks::<8>().0 {
                    let key = entry_key(&client, u64::from_be_bytes(*sequence));
                    match rows.remove(&key)? {
                        Some(value) if u64::from_be_bytes(field(&value, 0)?) >= height.0 => {
                            rows.put(&key, &value)?;
                        }
                        Some(_) => count += 1,
                        None => {}
                    }
                }

                uncount(rows, &client, count)?;
            }
            Ok(())
        });
    }

    fn len_from(&self, height: Height) -> usize {
        let counts = &self.lock().counts;
        let ended = counts.by_expiry.range(..height).map(|(_, count)| count);
        counts.len - ended.sum::<usize>()
    }

    fn of_client(&self, client: &PublicKey) -> (u64, Height) {
        self.with(|rows, _| read_client(rows, client))
    }
}

fn client_key(client: &PublicKey) -> Vec<u8> {
    [&[CLIENT][..], client.as_bytes()].concat()
}

fn entry_key(client: &PublicKey, sequence: u64) -> Vec<u8> {
    [&[CLIENT][..], client.as_bytes(), &sequence.to_be_bytes()].concat()
}

/// Returns the `N` bytes of a key or a value that start at `offset`.
fn field<const N: usize>(bytes: &[u8], offset: usize) -> io::Result<[u8; N]> {
    let found = bytes.get(offset..).and_then(|rest| rest.first_chunk::<N>());
    let damaged = || io::Error::other("the temporary file is damaged");
    found.copied().ok_or_else(damaged)
}

fn read_client(rows: &TemporaryRows<'_>, client: &PublicKey) -> io::Result<(u64, Height)> {
    let Some(value) = rows.get(&client_key(client))? else {
        return Ok((0, Height(0)));
    };
    let number = |offset| field(&value, offset).map(u64::from_be_bytes);
    Ok((number(0)?, Height(number(8)?)))
}

fn write_client(
    rows: &mut TemporaryRows<'_>,
    client: &PublicKey,
    count: u64,
    last: Height,
) -> io::Result<()> {
    if count == 0 {
        return rows.remove(&client_key(client)).map(drop);
    }

    let value = [count, last.0].map(u64::to_be_bytes);
    rows.put(&client_key(client), value.as_flattened())
}

/// Subtracts `removed` from the number of a client's entries.
fn uncount(rows: &mut TemporaryRows<'_>, client: &PublicKey, removed: u64) -> io::Result<()> {
    if removed == 0 {
        return Ok(());
    }

    let (count, last) = read_client(rows, client)?;
    write_client(rows, client, count - removed, last)
}

#[cfg(test)]
mod tests;
