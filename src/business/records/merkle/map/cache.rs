//! Decides which pages of the map stay in memory.
//!
//! Paths are random, so a page that was used recently is hardly more likely to be needed than any
//! other. The cache therefore keeps no order. It admits pages while it has room, and a page stays
//! until it is replaced. A new page that finds no room *overflows*: it is written to the store and
//! then leaves memory. If there is no store or it is full, all new pages stay in memory.
//!
//! Invariants:
//! - A page leaves memory only after it has been stored. Enforced by `release`.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use bytes::Bytes;
use consortium_application::{Store, Stored};

use super::page::{PAGE_BYTES_MAX, Page};
use crate::merkle::CacheShares;
use crate::merkle::saving::{Storable, store_all, unreadable};

/// The number of overflowing pages that are written together, which take up to 256 KiB.
const WRITTEN_AT_ONCE: usize = if cfg!(test) { 2 } else { 32 };
/// After the store has failed, this many pages overflow before the next attempt.
const RETRY_PAGES: usize = if cfg!(test) { 8 } else { 2048 };

/// A page that is in memory, in the store, or in both.
#[derive(Debug)]
pub(super) struct PageCell {
    frame: Mutex<Option<Frame>>,
    stored: OnceLock<Box<dyn Stored>>,
    /// Whether the page leaves memory as soon as it is stored.
    is_released: AtomicBool,
}

/// A page in memory, which counts towards the size of a cache until it is dropped.
#[derive(Debug)]
struct Frame {
    page: Page,
    held_bytes: Arc<AtomicUsize>,
}

impl Drop for Frame {
    fn drop(&mut self) {
        let bytes = self.page.0.len();
        self.held_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl PageCell {
    pub(super) fn stored(handle: Box<dyn Stored>) -> Arc<Self> {
        Arc::new(Self {
            frame: Mutex::new(None),
            stored: handle.into(),
            is_released: AtomicBool::new(false),
        })
    }

    pub(super) fn handle(&self) -> Option<&dyn Stored> {
        self.stored.get().map(|handle| &**handle)
    }

    fn in_memory(&self) -> Option<Page> {
        lock(&self.frame).as_ref().map(|frame| frame.page.clone())
    }

    pub(super) fn read(&self) -> Page {
        if let Some(page) = self.in_memory() {
            return page;
        }

        let handle = self.handle();
        let handle = handle.expect("a page that is not in memory must be stored");
        let bytes = handle.read().unwrap_or_else(|error| unreadable(&error));
        Page(bytes[..].into())
    }

    /// Starts to fetch the page, from memory or from the store.
    pub(super) fn announce(&self) {
        if let Some(frame) = &*lock(&self.frame) {
            frame.page.prefetch_header();
        } else if let Some(handle) = self.handle() {
            handle.announce();
        }
    }

    /// Removes the page from memory, now or as soon as it has been stored.
    fn release(&self) {
        self.is_released.store(true, Ordering::SeqCst);
        if self.is_stored() {
            *lock(&self.frame) = None;
        }
    }
}

impl Storable for PageCell {
    /// Nearly every page takes both of its blocks.
    fn page_bytes(&self) -> usize {
        PAGE_BYTES_MAX
    }

    fn is_stored(&self) -> bool {
        self.handle().is_some()
    }

    fn to_page(&self) -> Bytes {
        Bytes::from_owner(self.read().0)
    }

    fn set_stored(&self, handle: Box<dyn Stored>) {
        self.stored.get_or_init(|| handle);
        if self.is_released.load(Ordering::SeqCst) {
            self.release();
        }
    }
}

/// The new pages that have found no room.
#[derive(Debug, Default)]
struct Overflow {
    cells: Vec<Weak<PageCell>>,
    /// The number of pages that must overflow before the next write.
    pause: usize,
}

/// Tracks the in-memory pages of a map and its clones.
///
/// A cache without a store never loads or unloads an existing page. It can therefore edit a
/// temporary copy of a map without disturbing the original's cache.
#[derive(Debug, Default)]
pub(crate) struct MapCache {
    store: Option<Arc<dyn Store>>,
    bytes_max: usize,
    held_bytes: Arc<AtomicUsize>,
    overflow: Arc<Mutex<Overflow>>,
}

impl MapCache {
    pub(crate) fn new(store: Arc<dyn Store>) -> Self {
        Self {
            bytes_max: CacheShares::of(&*store).map_bytes,
            store: Some(store),
            ..Self::default()
        }
    }

    pub(super) fn store(&self) -> Option<&dyn Store> {
        self.store.as_deref()
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    fn frame(&self, page: Page) -> Frame {
        let held_bytes = Arc::clone(&self.held_bytes);
        held_bytes.fetch_add(page.0.len(), Ordering::Relaxed);
        Frame { page, held_bytes }
    }

    /// Returns the cell for a new page.
    pub(super) fn add(&self, page: Page) -> Arc<PageCell> {
        let cell = Arc::new(PageCell {
            frame: Mutex::new(Some(self.frame(page))),
            stored: OnceLock::new(),
            is_released: AtomicBool::new(false),
        });

        if self.store.is_some() && self.held_bytes() > self.bytes_max {
            cell.release();
            let mut overflow = lock(&self.overflow);
            overflow.cells.push(Arc::downgrade(&cell));
            overflow.pause = overflow.pause.saturating_sub(1);
        }
        cell
    }

    /// Returns a page, which stays in memory if there is room.
    pub(super) fn load(&self, cell: &PageCell) -> Page {
        if let Some(page) = cell.in_memory() {
            return page;
        }

        let page = cell.read();
        if self.held_bytes() + page.0.len() <= self.bytes_max {
            *lock(&cell.frame) = Some(self.frame(page.clone()));
        }
        page
    }

    /// Notes that only earlier versions of the map contain a page.
    pub(super) fn retire(&self, cell: &PageCell) {
        if self.store.is_some() {
            cell.release();
        }
    }

    /// Passes the overflowing pages to the store, which can write them on another thread.
    pub(super) fn write_overflow(&self) {
        let Some(store) = &self.store else { return };

        while let Some(cells) = self.take_overflow() {
            let overflow = Arc::clone(&self.overflow);
            let target = Arc::clone(store);
            store.offload(Box::new(move || {
                let live = Vec::from_iter(cells.iter().filter_map(Weak::upgrade));
                if let Err(error) = store_all(live.iter().map(|cell| &**cell), &*target) {
                    tracing::warn!(%error, "cannot move digests to disk, so they stay in memory");
                    let mut overflow = lock(&overflow);
                    overflow.cells.extend(cells);
                    overflow.cells.retain(|cell| cell.strong_count() > 0);
                    overflow.pause = RETRY_PAGES;
                }
            }));
        }
    }

    fn take_overflow(&self) -> Option<Vec<Weak<PageCell>>> {
        let mut overflow = lock(&self.overflow);
        if overflow.pause > 0 {
            return None;
        }

        let start = overflow.cells.len().checked_sub(WRITTEN_AT_ONCE)?;
        Some(overflow.cells.split_off(start))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
