//! A file of pages, in which an application keeps the data that does not fit in memory.
//!
//! Each page has a [`PageSlot`], and its space is free again when that handle is dropped. The file
//! has no header and no index. A page survives a restart only if the caller stores its address in
//! the tables, or in another such page, and claims or reserves it at the next start (`used_space`).
//! The address contains the page's checksum, so a write that was lost or went to the wrong place is
//! detected too.
//!
//! Invariants:
//! - The bytes of a page never change while its handle exists. A caller is therefore safe from
//!   crashes if it syncs before it stores an address, and keeps each handle until the tables
//!   durably stop referring to it. Tested by
//!   `claimed_pages_survive_restarts_and_the_file_stays_near_their_size`.
//! - Writes and syncs take turns, so a sync covers every write that has returned on any thread.
//!   Enforced by `Unsynced`.
//! - Space that the file had when it was opened is not reused before [`PageFile::reclaim`], unless
//!   a page in it is claimed and its handle is dropped. Tested by
//!   `old_space_is_not_reused_before_it_is_reclaimed`.

mod block_set;
mod free_space;
#[cfg(any(test, feature = "testing"))]
mod power_loss;
#[cfg(test)]
mod tests;
mod used_space;

use std::fs::{self, File};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use consortium_util::fs::sync_dir;

use self::free_space::{FreeSpace, SPARE_BLOCKS_MAX};
use self::used_space::UsedSpace;
use super::{TableError, damage, failed};

/// The name of the file in the directory of the tables.
pub const PAGE_FILE: &str = "pages";
/// The name of a temporary page file between its creation and its removal.
pub const TEMPORARY_PAGE_FILE: &str = "scratch.tmp";
/// Space is allocated in blocks of the file system's size. A write then never has to read a block
/// first, and a torn write cannot damage another page.
const BLOCK_BYTES: u64 = 4096;
/// A page counts as damaged only after this many failed reads, because a rebuild is costly.
const READ_ATTEMPTS: u32 = 3;
/// At startup, unused runs of at least this many blocks (1 MiB) are returned to the file system.
const HOLE_BLOCKS_MIN: u64 = 256;
/// With less free space on its disk, the file grows only if it must, to leave room for the log.
const ROOMY_DISK_BYTES: u64 = 4 * SPARE_BLOCKS_MAX * BLOCK_BYTES;
static ZEROS: [u8; BLOCK_BYTES as usize] = [0; _];

/// An open page file. Clones refer to the same file, and any thread may use them.
#[derive(Clone, Debug)]
pub struct PageFile(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    file: File,
    /// The directory of the tables, or `None` if the file is temporary or read-only.
    dir: Option<PathBuf>,
    free: Mutex<FreeSpace>,
    /// The length of the file when it was opened.
    opened_blocks: u64,
    used: Mutex<UsedSpace>,
    /// This lock is held during each write and sync.
    unsynced: Mutex<Unsynced>,
    /// See [`PageFile::reject_writes`].
    rejects_writes: AtomicBool,
    /// The first failure of a sync. The operating system reports a write error only once, so a
    /// later sync that succeeds would prove nothing.
    poison: OnceLock<TableError>,
    damage: OnceLock<TableError>,
}

/// What has been written since the last sync.
#[derive(Debug, Default)]
struct Unsynced {
    blocks: u64,
    /// See [`PageFile::limit_unsynced`].
    blocks_max: Option<u64>,
    #[cfg(any(test, feature = "testing"))]
    history: power_loss::History,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Address {
    block: u64,
    bytes: u32,
    checksum: u32,
}

impl Address {
    /// Decodes the result of [`PageSlot::address`].
    fn from_bytes(bytes: [u8; 16]) -> Self {
        let number = u128::from_le_bytes(bytes);
        Self {
            block: number as u64,
            bytes: (number >> 64) as u32,
            checksum: (number >> 96) as u32,
        }
    }

    fn range(&self) -> Range<u64> {
        self.block..self.block.saturating_add(self.blocks())
    }

    fn blocks(&self) -> u64 {
        blocks_for(self.bytes as usize)
    }
}

fn blocks_for(bytes: usize) -> u64 {
    (bytes as u64).div_ceil(BLOCK_BYTES).max(1)
}

/// The handle of one page. Dropping it frees the page's space.
#[derive(Debug)]
pub struct PageSlot {
    shared: Arc<Shared>,
    address: Address,
}

impl PageFile {
    /// Opens or creates the page file of the tables in `dir`.
    pub fn open(dir: &Path) -> Result<Self, TableError> {
        let open = || {
            let mut options = File::options();
            let options = options.read(true).write(true).create(true).truncate(false);
            let file = options.open(dir.join(PAGE_FILE))?;
            sync_dir(dir)?;
            Self::new(file, Some(dir.into()))
        };
        open().map_err(failed(PAGE_FILE, "open"))
    }

    /// Opens the page file in `dir` only for reading. Nothing in `dir` changes, even if damage is
    /// found.
    pub fn read_only(dir: &Path) -> Result<Self, TableError> {
        let opened = File::open(dir.join(PAGE_FILE)).and_then(|file| Self::new(file, None));
        let opened = opened.map_err(failed(PAGE_FILE, "open"))?;
        opened.reject_writes();
        Ok(opened)
    }

    /// Creates a page file on the file system that contains `dir`. It has no name, so it disappears
    /// with the process.
    pub fn temporary(dir: &Path) -> io::Result<Self> {
        let path = dir.join(TEMPORARY_PAGE_FILE);
        let mut options = File::options();
        let options = options.read(true).write(true).create(true).truncate(true);
        let file = options.mode(0o600).open(&path)?;

        fs::remove_file(path)?;
        Self::new(file, None)
    }

    fn new(file: File, dir: Option<PathBuf>) -> io::Result<Self> {
        let blocks = file.metadata()?.len().div_ceil(BLOCK_BYTES);
        Ok(Self(Arc::new(Shared {
            file,
            dir,
            free: Mutex::new(FreeSpace::after(blocks)),
            opened_blocks: blocks,
            used: Mutex::default(),
            unsynced: Mutex::default(),
            rejects_writes: AtomicBool::new(false),
            poison: OnceLock::new(),
            damage: OnceLock::new(),
        })))
    }

    fn slot(&self, address: Address) -> PageSlot {
        let shared = Arc::clone(&self.0);
        PageSlot { shared, address }
    }

    /// Writes `pages`, and returns their handles in the same order. Pages that get adjacent space
    /// are written together. They are durable after the next [`PageFile::sync`].
    pub fn write(&self, pages: &[&[u8]]) -> io::Result<Vec<PageSlot>> {
        let mut addresses = Vec::with_capacity(pages.len());
        for page in pages {
            addresses.push(Address {
                block: 0,
                bytes: u32::try_from(page.len()).map_err(io::Error::other)?,
                checksum: crc32c::crc32c(page),
            });
        }

        let mut unsynced = lock(&self.0.unsynced);
        // Check the flag under the lock, so that nothing is written after `reject_writes` returns.
        if self.0.rejects_writes.load(Ordering::Acquire) {
            return Err(io::Error::other("the local database has been closed"));
        }

        self.0.allocate(&mut addresses);
        let slots: Vec<_> = addresses
            .iter()
            .map(|address| self.slot(*address))
            .collect();

        let mut parts = Vec::new();
        let mut first = 0;
        for (index, (address, page)) in addresses.iter().zip(pages).enumerate() {
            if !unsynced.has_room_for(address) {
                self.0.sync(&mut unsynced).map_err(io::Error::other)?;
            }
            unsynced.add(address);

            let padding = (address.blocks() * BLOCK_BYTES) as usize - page.len();
            parts.extend([IoSlice::new(page), IoSlice::new(&ZEROS[..padding])]);

            let joins = |next: &Address| {
                address.block + address.blocks() == next.block && unsynced.has_room_for(next)
            };
            if !addresses.get(index + 1).is_some_and(joins) {
                let offset = addresses[first].block * BLOCK_BYTES;
                let written = write_all_at(&self.0.file, &mut parts, offset);
                written.inspect_err(|_| self.0.note_failure())?;
                parts.clear();
                first = index + 1;
            }
        }

        Ok(slots)
    }

    /// Makes writes sync the file before more than `bytes_max` are unsynced, unless a single page
    /// is larger. A sync of the log then never waits behind more than that, and a writer cannot
    /// get ahead of the disk.
    pub fn limit_unsynced(&self, bytes_max: usize) {
        lock(&self.0.unsynced).blocks_max = Some(blocks_for(bytes_max));
    }

    /// Waits for a write in progress, and makes all later writes fail. Call this before dropping
    /// handles that the tables still refer to, so that no other thread can overwrite their pages.
    pub fn reject_writes(&self) {
        let _turn = lock(&self.0.unsynced);
        self.0.rejects_writes.store(true, Ordering::Release);
    }

    /// Makes all written pages durable. After an error, every later sync fails too.
    pub fn sync(&self) -> Result<(), TableError> {
        self.0.sync(&mut lock(&self.0.unsynced))
    }

    /// Returns the first damage that was found. The tables cannot be opened again after that.
    pub fn damage(&self) -> Option<&TableError> {
        self.0.damage.get()
    }
}

impl Unsynced {
    fn has_room_for(&self, address: &Address) -> bool {
        let fits = |blocks_max| self.blocks + address.blocks() <= blocks_max;
        self.blocks_max.is_none_or(fits)
    }

    fn add(&mut self, address: &Address) {
        self.blocks += address.blocks();
        #[cfg(any(test, feature = "testing"))]
        self.history.written(address, self.blocks);
    }
}

impl Shared {
    /// Sets the first block of each of `addresses`.
    fn allocate(&self, addresses: &mut [Address]) {
        let may_grow = rustix::fs::fstatvfs(&self.file)
            .is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= ROOMY_DISK_BYTES);

        let mut free = lock(&self.free);
        for alike in addresses.chunk_by_mut(|one, next| one.blocks() == 1 && next.blocks() == 1) {
            if let [address] = alike {
                address.block = free.take(address.blocks());
                continue;
            }

            let singles = free.take_singles(alike.len() as u64, may_grow);
            for (address, block) in alike.iter_mut().zip(singles) {
                address.block = block;
            }
        }
    }

    fn sync(&self, unsynced: &mut Unsynced) -> Result<(), TableError> {
        if std::mem::take(&mut unsynced.blocks) > 0
            && let Err(error) = self.file.sync_data()
        {
            self.note_failure();
            self.poison.get_or_init(|| failed(PAGE_FILE, "sync")(error));
        }

        #[cfg(any(test, feature = "testing"))]
        unsynced.history.synced();

        match self.poison.get() {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    fn read(&self, address: &Address) -> Result<Bytes, TableError> {
        let mut bytes = vec![0; address.bytes as usize];
        let offset = address.block.saturating_mul(BLOCK_BYTES);

        let mut read = self.file.read_exact_at(&mut bytes, offset);
        for _ in 1..READ_ATTEMPTS {
            if read.is_ok() {
                break;
            }
            read = self.file.read_exact_at(&mut bytes, offset);
        }
        if let Err(error) = read {
            return Err(self.damaged(address.block, &format!("the page cannot be read: {error}")));
        }

        if crc32c::crc32c(&bytes) != address.checksum {
            return Err(self.damaged(address.block, "the page does not match its checksum"));
        }
        Ok(bytes.into())
    }

    /// Marks the tables as damaged, so that the next start rebuilds them.
    fn damaged(&self, block: u64, what: &str) -> TableError {
        let offset = block.saturating_mul(BLOCK_BYTES);
        let error = TableError::Damaged {
            place: format!("the file '{PAGE_FILE}', byte {offset},"),
            what: what.into(),
        };

        self.damage.get_or_init(|| {
            if let Some(dir) = &self.dir {
                // If this fails, the next read of the page finds the damage again.
                damage::note(dir, &error.to_string()).ok();
            }
            error.clone()
        });
        error
    }

    /// See [`damage::clear_history`].
    fn note_failure(&self) {
        if let Some(dir) = &self.dir {
            // Ignore an error, because the disk is already rejecting writes.
            damage::clear_history(dir).ok();
        }
    }
}

impl PageSlot {
    /// Reads the page. A failure marks the tables as damaged.
    pub fn read(&self) -> Result<Bytes, TableError> {
        self.shared.read(&self.address)
    }

    /// Marks the tables as damaged, because the page has the wrong contents.
    pub fn report_damage(&self, what: &str) {
        self.shared.damaged(self.address.block, what);
    }

    /// Asks the operating system to start reading the page, and does not wait. The disk can then
    /// work on all announced pages at once.
    pub fn announce(&self) {
        #[cfg(target_os = "linux")]
        {
            use rustix::fs::{Advice, fadvise};
            let offset = self.address.block.saturating_mul(BLOCK_BYTES);
            let bytes = std::num::NonZeroU64::new(self.address.blocks() * BLOCK_BYTES);
            // The read itself reports any problem.
            fadvise(&self.shared.file, offset, bytes, Advice::WillNeed).ok();
        }
    }

    /// Returns the page's position, size and checksum, for [`PageFile::claim`].
    pub fn address(&self) -> [u8; 16] {
        let address = &self.address;
        let high = u128::from(address.checksum) << 96 | u128::from(address.bytes) << 64;
        (high | u128::from(address.block)).to_le_bytes()
    }
}

impl Drop for PageSlot {
    fn drop(&mut self) {
        lock(&self.shared.free).release(self.address.block, self.address.blocks());
    }
}

fn write_all_at(file: &File, mut parts: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<()> {
    while !parts.is_empty() {
        let written = rustix::io::retry_on_intr(|| rustix::io::pwritev(file, parts, offset))?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut parts, written);
        offset += written as u64;
    }
    Ok(())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
