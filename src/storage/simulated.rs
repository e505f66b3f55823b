//! An in-memory [`Medium`] that simulates power loss and disk faults.
//!
//! The real log runs on top of it ([`Log::open_on`](super::Log::open_on)). Synced data survives
//! every crash. [`Crash`] selects which unsynced writes to each file survive: none, all, a prefix
//! or a random subset of sectors. Directory changes since the last [`Medium::sync_names`] survive
//! up to some point and are lost after it, because file systems journal them in order.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand::{Rng, RngExt};

use super::medium::{Medium, MediumFile};

/// The unit in which writes are reordered or lost.
const SECTOR_BYTES: usize = 512;

/// The effect of a crash on unsynced writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// All are lost.
    Lose,
    /// All survive, as when only the process is killed.
    Keep,
    /// A prefix of the writes survives, and the last of them may be cut at any byte.
    Prefix,
    /// A random subset of sectors survives, which models reordered and torn writes.
    Subset,
}

impl Crash {
    /// All kinds of crash.
    pub const ALL: [Crash; 4] = [Crash::Lose, Crash::Keep, Crash::Prefix, Crash::Subset];
}

/// Faults to inject. Operations are counted from the call to [`SimulatedDisk::set_faults`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// After this many modifying operations, fail all further ones, as if the power had been cut.
    pub power_after: Option<u64>,
    /// After this many file syncs, fail all further ones.
    pub sync_after: Option<u64>,
    /// The capacity of the disk in bytes.
    pub bytes_max: Option<u64>,
}

/// A directory in memory. Clones share its contents, so it outlives a log that is dropped in a
/// simulated crash.
#[derive(Clone, Default)]
pub struct SimulatedDisk {
    shared: Arc<Mutex<Disk>>,
}

#[derive(Default)]
struct Disk {
    inodes: Vec<Inode>,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    name_changes: Vec<NameChange>,
    faults: Faults,
    acts: u64,
    syncs: u64,
    power_lost: bool,
    #[cfg(test)]
    zeroed_bytes: u64,
}

#[derive(Default)]
struct Inode {
    written: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<(u64, Vec<u8>)>,
    /// The sectors for which reads fail.
    unreadable: BTreeSet<usize>,
}

enum NameChange {
    Create(String, usize),
    Rename(String, String),
    Remove(String),
}

/// An open file on a [`SimulatedDisk`].
pub struct SimulatedFile {
    disk: SimulatedDisk,
    inode: usize,
}

impl SimulatedDisk {
    /// Creates an empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a crash and restart, using the random generator `chance` to choose the surviving
    /// writes. Drop the log first, because open files are not invalidated.
    pub fn crash(&self, crash: Crash, chance: &mut impl Rng) {
        let mut disk = self.disk();

        let changes = std::mem::take(&mut disk.name_changes);
        let kept = match crash {
            Crash::Lose => 0,
            Crash::Keep => changes.len(),
            Crash::Prefix | Crash::Subset => chance.random_range(0..=changes.len()),
        };
        let mut names = std::mem::take(&mut disk.durable_names);
        for change in changes.into_iter().take(kept) {
            change.apply(&mut names);
        }
        disk.durable_names = names.clone();
        disk.names = names;

        for inode in &mut disk.inodes {
            inode.crash(crash, chance);
        }

        disk.faults = Faults::default();
        disk.acts = 0;
        disk.syncs = 0;
        disk.power_lost = false;
    }

    /// Returns an independent disk that contains only the data that has been synced.
    pub fn durable_copy(&self) -> Self {
        let disk = self.disk();
        let settled = |inode: &Inode| Inode {
            written: inode.durable.clone(),
            durable: inode.durable.clone(),
            pending: Vec::new(),
            unreadable: inode.unreadable.clone(),
        };

        let copy = Disk {
            inodes: disk.inodes.iter().map(settled).collect(),
            names: disk.durable_names.clone(),
            durable_names: disk.durable_names.clone(),
            ..Disk::default()
        };
        Self {
            shared: Arc::new(Mutex::new(copy)),
        }
    }

    /// Sets the faults to inject and resets the operation counters.
    pub fn set_faults(&self, faults: Faults) {
        let mut disk = self.disk();
        disk.faults = faults;
        disk.acts = 0;
        disk.syncs = 0;
    }

    /// Returns the number of modifying operations since the last crash or
    /// [`SimulatedDisk::set_faults`].
    pub fn acts(&self) -> u64 {
        self.disk().acts
    }

    /// Returns the number of file syncs since the last crash or [`SimulatedDisk::set_faults`].
    pub fn syncs(&self) -> u64 {
        self.disk().syncs
    }

    /// Flips one bit in both the written and the durable contents of a file.
    pub fn flip(&self, name: &str, offset: u64, bit: u8) {
        let mut disk = self.disk();
        let Some(inode) = disk.names.get(name).copied() else {
            return;
        };

        let Inode {
            written, durable, ..
        } = &mut disk.inodes[inode];
        for bytes in [written, durable] {
            if let Some(byte) = bytes.get_mut(offset as usize) {
                *byte ^= 1 << (bit & 7);
            }
        }
    }

    /// Makes the sector that contains `offset` permanently unreadable.
    pub fn wear_out(&self, name: &str, offset: u64) {
        let mut disk = self.disk();
        if let Some(inode) = disk.names.get(name).copied() {
            let sector = offset as usize / SECTOR_BYTES;
            disk.inodes[inode].unreadable.insert(sector);
        }
    }

    /// Returns the contents of a file, including unsynced writes.
    pub fn bytes(&self, name: &str) -> Option<Vec<u8>> {
        let disk = self.disk();
        let inode = disk.names.get(name)?;
        Some(disk.inodes[*inode].written.clone())
    }

    /// Returns the total size of the writes that contained only zeros.
    #[cfg(test)]
    pub(crate) fn zeroed_bytes(&self) -> u64 {
        self.disk().zeroed_bytes
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self, inode: usize) -> SimulatedFile {
        SimulatedFile {
            disk: self.clone(),
            inode,
        }
    }
}

impl Disk {
    /// Counts a modifying operation, or fails it if the power has been cut.
    fn count_operation(&mut self) -> io::Result<()> {
        let is_due = self
            .faults
            .power_after
            .is_some_and(|after| self.acts >= after);
        if self.power_lost || is_due {
            self.power_lost = true;
            return Err(io::Error::other("the power is gone"));
        }

        self.acts += 1;
        Ok(())
    }

    fn inode(&self, name: &str) -> io::Result<usize> {
        self.names
            .get(name)
            .copied()
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn change(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.name_changes.push(change);
    }

    fn bytes(&self) -> u64 {
        self.names
            .values()
            .map(|inode| self.inodes[*inode].written.len() as u64)
            .sum()
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            NameChange::Create(name, inode) => {
                names.insert(name.clone(), *inode);
            }
            NameChange::Rename(from, to) => {
                if let Some(inode) = names.remove(from) {
                    names.insert(to.clone(), inode);
                }
            }
            NameChange::Remove(name) => {
                names.remove(name);
            }
        }
    }
}

impl Inode {
    fn crash(&mut self, crash: Crash, chance: &mut impl Rng) {
        let pending = std::mem::take(&mut self.pending);
        match crash {
            Crash::Lose => {}
            Crash::Keep => self.durable.clone_from(&self.written),
            Crash::Prefix if pending.is_empty() => {}
            Crash::Prefix => {
                let whole = chance.random_range(0..pending.len());
                for (offset, bytes) in &pending[..whole] {
                    put(&mut self.durable, *offset, bytes);
                }

                let (offset, bytes) = &pending[whole];
                let cut = chance.random_range(0..=bytes.len());
                put(&mut self.durable, *offset, &bytes[..cut]);
            }
            Crash::Subset => {
                for (offset, bytes) in &pending {
                    tear(&mut self.durable, *offset, bytes, chance);
                }
            }
        }

        self.written.clone_from(&self.durable);
    }
}

/// Applies a random subset of the sectors of one write, some of them only partially.
fn tear(file: &mut Vec<u8>, offset: u64, bytes: &[u8], chance: &mut impl Rng) {
    let mut at = 0;
    while at < bytes.len() {
        let place = offset as usize + at;
        let count = (SECTOR_BYTES - place % SECTOR_BYTES).min(bytes.len() - at);
        match chance.random_range(0..8) {
            0..4 => put(file, place as u64, &bytes[at..at + count]),
            4 => {
                let cut = chance.random_range(0..=count);
                put(file, place as u64, &bytes[at..at + cut]);
            }
            _ => {}
        }
        at += count;
    }
}

fn put(file: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
    let start = offset as usize;
    if file.len() < start + bytes.len() {
        file.resize(start + bytes.len(), 0);
    }
    file[start..start + bytes.len()].copy_from_slice(bytes);
}

impl Medium for SimulatedDisk {
    type File = SimulatedFile;

    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.disk().names.keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<SimulatedFile> {
        let mut disk = self.disk();
        disk.count_operation()?;
        if disk.names.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }

        let inode = disk.inodes.len();
        disk.inodes.push(Inode::default());
        disk.change(NameChange::Create(name.into(), inode));
        Ok(self.file(inode))
    }

    fn open(&self, name: &str) -> io::Result<SimulatedFile> {
        let inode = self.disk().inode(name)?;
        Ok(self.file(inode))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut disk = self.disk();
        disk.count_operation()?;
        disk.inode(from)?;
        disk.change(NameChange::Rename(from.into(), to.into()));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut disk = self.disk();
        disk.count_operation()?;
        disk.inode(name)?;
        disk.change(NameChange::Remove(name.into()));
        Ok(())
    }

    fn sync_names(&self) -> io::Result<()> {
        let mut disk = self.disk();
        disk.count_operation()?;
        disk.name_changes.clear();
        disk.durable_names = disk.names.clone();

        // Free the contents of deleted files, so that long simulations do not run out of memory.
        let named: BTreeSet<usize> = disk.names.values().copied().collect();
        for (index, inode) in disk.inodes.iter_mut().enumerate() {
            if !named.contains(&index) {
                *inode = Inode::default();
            }
        }
        Ok(())
    }
}

impl MediumFile for SimulatedFile {
    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let disk = self.disk.disk();
        let inode = &disk.inodes[self.inode];

        let start = offset as usize;
        let end = start + bytes.len();
        let sectors = start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
        if inode.unreadable.range(sectors).next().is_some() {
            return Err(io::Error::other("the disk cannot read a sector"));
        }

        let held = inode.written.get(start..end);
        bytes.copy_from_slice(held.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut disk = self.disk.disk();
        disk.count_operation()?;

        let end = offset + bytes.len() as u64;
        let grown = end.saturating_sub(disk.inodes[self.inode].written.len() as u64);
        if grown > 0
            && let Some(bytes_max) = disk.faults.bytes_max
            && disk.bytes() + grown > bytes_max
        {
            return Err(io::ErrorKind::StorageFull.into());
        }

        #[cfg(test)]
        if super::frame::is_zero(bytes) {
            disk.zeroed_bytes += bytes.len() as u64;
        }

        let inode = &mut disk.inodes[self.inode];
        put(&mut inode.written, offset, bytes);
        inode.pending.push((offset, bytes.to_vec()));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut disk = self.disk.disk();
        disk.count_operation()?;

        if let Some(after) = disk.faults.sync_after
            && disk.syncs >= after
        {
            // Like Linux, keep the pages readable but mark them clean, so that no later sync writes
            // them.
            disk.inodes[self.inode].pending.clear();
            return Err(io::Error::other("the disk failed to sync"));
        }

        disk.syncs += 1;
        let inode = &mut disk.inodes[self.inode];
        for (offset, bytes) in std::mem::take(&mut inode.pending) {
            put(&mut inode.durable, offset, &bytes);
        }
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.disk.disk().inodes[self.inode].written.len() as u64)
    }
}
