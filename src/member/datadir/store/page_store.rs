//! Implements an application's [`Store`] with a page file.
//!
//! `records` gets the durable page file of the local database (see `saved_state`). Any other
//! application gets a temporary one.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::{env, io};

use bytes::Bytes;
use consortium_application::{PageAddress, PutEntry, Store, Stored};
use consortium_storage::{PageFile, PageSlot, TableError};
use rand::TryRng;
use rand::rngs::SysRng;

use super::evictor::{Eviction, Evictor};

/// The size of an application's cache of pages, and the thread that writes what it evicts.
#[derive(Clone, Debug, Default)]
pub struct CacheOptions {
    /// The application chooses the size if this is `None`.
    pub bytes: Option<usize>,
    /// The queue of the thread that writes evicted pages.
    pub evictor: Evictor,
}

/// A page file in the form that applications use.
#[derive(Debug)]
pub struct PageStore {
    pages: PageFile,
    cache: CacheOptions,
}

impl PageStore {
    pub(crate) fn new(pages: PageFile) -> Self {
        Self::with_cache(pages, CacheOptions::default())
    }

    /// Creates a store in `pages` whose application uses the options `cache`.
    pub fn with_cache(pages: PageFile, cache: CacheOptions) -> Self {
        Self { pages, cache }
    }
}

/// Returns a store whose file is in the private directory `dir`, and disappears when it is dropped.
pub fn temporary(dir: &Path) -> io::Result<Arc<dyn Store>> {
    Ok(Arc::new(PageStore::new(PageFile::temporary(dir)?)))
}

/// Returns a [`temporary`] store with a small cache in `TMPDIR`. Without that variable, `/var/tmp`
/// is preferred, because many systems keep `/tmp` in memory.
pub fn scratch() -> io::Result<Arc<dyn Store>> {
    if env::var_os("TMPDIR").is_none()
        && let Ok(store) = scratch_below(Path::new("/var/tmp"))
    {
        return Ok(store);
    }
    scratch_below(&env::temp_dir())
}

fn scratch_below(parent: &Path) -> io::Result<Arc<dyn Store>> {
    let random = SysRng.try_next_u64().map_err(io::Error::other)?;
    let dir = parent.join(format!("consortium-{random:016x}"));
    DirBuilder::new().mode(0o700).create(&dir)?;

    // The file has no name, so the directory can be removed at once.
    let store = temporary(&dir);
    fs::remove_dir(dir)?;
    store.map(with_small_cache)
}

/// Returns a store that reads the page file of the database in `dir`, and that file.
pub fn read_only(dir: &Path) -> Result<(Arc<dyn Store>, PageFile), TableError> {
    let pages = PageFile::read_only(dir)?;
    Ok((Arc::new(PageStore::new(pages.clone())), pages))
}

/// Wraps `store` so that the application keeps fewer pages in memory than a running member does.
pub fn with_small_cache(store: Arc<dyn Store>) -> Arc<dyn Store> {
    Arc::new(SmallCache(store))
}

/// The size of a small cache. The operating system caches the other pages if it has room.
const SMALL_CACHE_BYTES: usize = 8 << 20;

#[derive(Debug)]
struct SmallCache(Arc<dyn Store>);

impl Store for SmallCache {
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>> {
        self.0.put(bytes)
    }

    fn put_all(&self, pages: &[&[u8]]) -> io::Result<Vec<Box<dyn Stored>>> {
        self.0.put_all(pages)
    }

    fn cache_bytes(&self) -> Option<usize> {
        Some(SMALL_CACHE_BYTES)
    }
}

#[derive(Debug)]
struct Slot(PageSlot);

fn stored(slot: PageSlot) -> Box<dyn Stored> {
    Box::new(Slot(slot))
}

impl Store for PageStore {
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>> {
        Ok(self.put_all(&[bytes])?.remove(0))
    }

    fn put_all(&self, pages: &[&[u8]]) -> io::Result<Vec<Box<dyn Stored>>> {
        Ok(self.pages.write(pages)?.into_iter().map(stored).collect())
    }

    fn claim(&self, address: PageAddress) -> Option<Box<dyn Stored>> {
        Some(stored(self.pages.claim(address)))
    }

    fn save_used_space(
        &self,
        removed: Option<&[PageAddress]>,
        added: &[PageAddress],
        put: PutEntry<'_>,
    ) -> io::Result<()> {
        let saved = self.pages.save_used_space(removed, added, put);
        saved.map_err(io::Error::other)
    }

    fn load_used_space(&self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let loaded = self.pages.load_used_space(key, value);
        loaded.map_err(io::Error::other)
    }

    fn cache_bytes(&self) -> Option<usize> {
        self.cache.bytes
    }

    fn offload(&self, eviction: Eviction) {
        self.cache.evictor.run(eviction);
    }
}

impl Stored for Slot {
    fn read(&self) -> io::Result<Bytes> {
        self.0.read().map_err(io::Error::other)
    }

    fn announce(&self) {
        self.0.announce();
    }

    fn report_damage(&self, what: &str) {
        self.0.report_damage(what);
    }

    fn address(&self) -> Option<PageAddress> {
        Some(self.0.address())
    }
}
