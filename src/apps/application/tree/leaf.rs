//! A leaf of the ordered tree, whose page can be in memory, on the member's disk, or in both.
//!
//! Invariants:
//! - A leaf's contents never change. It is written to the store only once, unless two threads store
//!   it at the same time, in which case the second copy is freed. Tested by
//!   `a_leaf_is_read_once_for_a_change_and_is_never_written_twice`.
//! - A page leaves memory only after it has been stored. Enforced by `unload`.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_lanes::Region;

use super::super::{Store, Stored};
use super::edit::LEAF_BYTES_MAX;
use super::page::{Page, body_in, rows_in};
use super::slots::Frame;

/// A leaf. The fields that are read when its parent is rewritten come first, so that they are next
/// to the reference count in memory.
#[derive(Debug)]
#[repr(C)]
pub(super) struct Leaf {
    /// The total size of its rows.
    pub(super) bytes: u32,
    /// Whether only earlier versions of the tree contain the leaf.
    is_replaced: AtomicBool,
    pub(super) hash: Digest,
    long: Option<Box<Long>>,
    frame: Mutex<Option<Frame>>,
    stored: OnceLock<Box<dyn Stored>>,
}

/// The additional fields of an oversized leaf.
#[derive(Debug)]
struct Long {
    /// The key of its only row. Looking for another key needs no read.
    key: Box<[u8]>,
    /// The buffer of an earlier read, which later reads share while it is in use. A long value is
    /// therefore in memory only once, however many results contain it.
    in_use: Mutex<Weak<Bytes>>,
}

/// Lets [`Bytes`] own an `Arc`. This is needed because `Bytes` has no weak references of its own.
struct InUse(Arc<Bytes>);

impl AsRef<[u8]> for InUse {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Leaf {
    /// Creates a leaf that stays in memory, because no cache knows about it.
    pub(super) fn new(page: Page) -> Arc<Self> {
        let leaf = Self::describing(page.bytes(), page.hash());
        leaf.keep(Frame::untracked(page.into_bytes()));
        Arc::new(leaf)
    }

    /// Creates a leaf for `page`. The caller must pass the page itself to [`Leaf::keep`].
    pub(super) fn describing(page: &[u8], hash: Digest) -> Self {
        let rows = &page[1..];
        let long_key = if rows.len() > LEAF_BYTES_MAX {
            rows_in(rows).next().map(|(key, _)| key.into())
        } else {
            None
        };
        Self::without_page(hash, rows.len(), long_key)
    }

    /// Creates a leaf for a page that is already in the store, without reading it.
    pub(super) fn stored(
        hash: Digest,
        bytes: usize,
        long_key: Option<Box<[u8]>>,
        handle: Box<dyn Stored>,
    ) -> Arc<Self> {
        Arc::new(Self {
            stored: handle.into(),
            ..Self::without_page(hash, bytes, long_key)
        })
    }

    fn without_page(hash: Digest, bytes: usize, long_key: Option<Box<[u8]>>) -> Self {
        let in_use = Mutex::default();
        Self {
            bytes: u32::try_from(bytes).expect("a page must be under 4 GiB"),
            is_replaced: AtomicBool::new(false),
            hash,
            long: long_key.map(|key| Box::new(Long { key, in_use })),
            frame: Mutex::new(None),
            stored: OnceLock::new(),
        }
    }

    /// Returns the size of the page, which is that of its rows and the kind byte.
    pub(super) fn page_bytes(&self) -> usize {
        self.bytes as usize + 1
    }

    /// Returns the key of the only row, if the leaf is oversized.
    pub(super) fn long_key(&self) -> Option<&[u8]> {
        self.long.as_ref().map(|long| &long.key[..])
    }

    /// Returns the handle of the stored page, if it has been stored.
    pub(super) fn handle(&self) -> Option<&dyn Stored> {
        self.stored.get().map(|handle| &**handle)
    }

    /// Writes the pages of those `leaves` that have not been stored yet. If another thread stores
    /// one of them at the same time, the first handle is kept.
    pub(super) fn store_all<'a>(
        leaves: impl Iterator<Item = &'a Self>,
        store: &dyn Store,
    ) -> io::Result<()> {
        let leaves = Vec::from_iter(leaves.filter(|leaf| leaf.handle().is_none()));
        if leaves.is_empty() {
            return Ok(());
        }

        let pages = Vec::from_iter(leaves.iter().map(|leaf| leaf.page()));
        let pages = Vec::from_iter(pages.iter().map(|page| &page.bytes()[..]));
        for (leaf, handle) in leaves.iter().zip(store.put_all(&pages)?) {
            leaf.stored.get_or_init(|| handle);
            if leaf.is_replaced.load(Ordering::Relaxed) {
                leaf.unload();
            }
        }

        Ok(())
    }

    fn frame(&self) -> MutexGuard<'_, Option<Frame>> {
        self.frame.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts the page into memory.
    pub(super) fn keep(&self, frame: Frame) {
        *self.frame() = Some(frame);
    }

    /// Returns the encoded rows in the leaf's own `frame`.
    fn rows_in<'a>(&self, frame: &'a Frame) -> &'a [u8] {
        &frame.buffer[1..self.page_bytes()]
    }

    /// Returns the memory of the page, or `None` if it is only on disk. The region of an oversized
    /// page is empty, because it is too long to prefetch.
    pub(super) fn page_region(&self) -> Option<Region> {
        let bytes = if self.long.is_some() {
            0
        } else {
            self.page_bytes()
        };
        let frame = self.frame();
        Some(Region::of(&frame.as_ref()?.buffer[..bytes]))
    }

    /// Tells the store that the page will soon be read.
    pub(super) fn announce(&self) {
        if let Some(handle) = self.handle() {
            handle.announce();
        }
    }

    /// Passes the encoded rows to `read`, which must not use a leaf or admit one to the cache.
    /// Unlike [`Leaf::page`], this does not share a page, which would allocate its reference count.
    pub(super) fn with_rows<T>(&self, read: impl FnOnce(&[u8]) -> T) -> T {
        if let Some(frame) = &*self.frame() {
            return read(self.rows_in(frame));
        }
        read(self.page().row_bytes())
    }

    /// Returns the body of the row with this `key`.
    pub(super) fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.get_in_memory(key)
            .unwrap_or_else(|| self.page().get(key))
    }

    /// Returns the result of [`Leaf::get`] if the page is in memory.
    pub(super) fn get_in_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let frame = self.frame();
        let frame = frame.as_ref()?;
        Some(body_in(self.rows_in(frame), key).map(|body| frame.buffer.slice_ref(body)))
    }

    /// Removes the page from memory if it has been stored, and returns whether it has.
    pub(super) fn unload(&self) -> bool {
        let is_stored = self.handle().is_some();
        if is_stored {
            *self.frame() = None;
        }
        is_stored
    }

    /// Notes that the newest tree no longer contains the leaf. Earlier versions can be kept for
    /// long, so the page leaves memory as soon as it is stored. Their proofs and snapshots then
    /// read it from the store.
    pub(super) fn retire(&self) {
        self.is_replaced.store(true, Ordering::Relaxed);
        self.unload();
    }

    /// Returns the leaf's page. If the store cannot read it, this logs the reason and unwinds,
    /// because a member cannot continue without its state. A damaged disk is not a bug in the
    /// program, so no panic message is printed.
    pub(super) fn page(&self) -> Page {
        if let Some(frame) = &*self.frame() {
            return Page::trusted(frame.buffer.slice(..self.page_bytes()));
        }

        let bytes = self.read().unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read stored records; check the disk");
            std::panic::resume_unwind(Box::new(error.to_string()))
        });
        Page::from_bytes(bytes).expect("a page that was read from disk must decode")
    }

    fn read(&self) -> io::Result<Bytes> {
        let handle = self.handle();
        let handle = handle.expect("a page that is not in memory must be stored");
        let Some(long) = &self.long else {
            return handle.read();
        };

        let mut in_use = long.in_use.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes = match in_use.upgrade() {
            Some(bytes) => bytes,
            None => Arc::new(handle.read()?),
        };
        *in_use = Arc::downgrade(&bytes);
        Ok(Bytes::from_owner(InUse(bytes)))
    }
}
