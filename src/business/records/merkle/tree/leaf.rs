//! A leaf of the ordered tree, whose page can be in memory, on the member's disk, or in both.
//!
//! Nearly all leaves of a large tree are only on disk, so such a leaf consists of nothing but its
//! digest, its size and its handle. Everything else is allocated separately while it is needed.
//!
//! Invariants:
//! - A leaf's contents never change. It is written to the store only once, unless two threads store
//!   it at the same time, in which case the second copy is freed. Tested by
//!   `a_leaf_is_read_once_for_a_change_and_is_never_written_twice`.
//! - A page leaves memory only after it has been stored. Enforced by `unload`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::{io, mem};

use bytes::Bytes;
use consortium_application::{PageAddress, Stored};
use consortium_crypto::Digest;
use consortium_lanes::Region;

use super::edit::LEAF_BYTES_MAX;
use super::page::{Hashing, Page, body_in, rows_in};
use super::slots::Frame;
use super::stored_page::{Layout, Rows};
use crate::merkle::saving::{Storable, address_of, unreadable};

/// A leaf. The fields that are read when its parent is rewritten come first, so that they are next
/// to the reference count in memory.
#[derive(Debug)]
#[repr(C)]
pub(super) struct Leaf {
    /// The total size of its rows.
    pub(super) bytes: u32,
    pub(super) hashing: Hashing,
    /// See [`Layout::digests`].
    digests: u8,
    /// Whether only earlier versions of the tree contain the leaf.
    is_replaced: AtomicBool,
    pub(super) hash: Digest,
    location: Mutex<Location>,
}

/// The location of a leaf's page.
#[derive(Debug)]
enum Location {
    /// The page is only on disk, and is not oversized.
    OnDisk(Box<dyn Stored>),
    Detailed(Box<Details>),
}

#[derive(Debug, Default)]
struct Details {
    frame: Option<Frame>,
    handle: Option<Box<dyn Stored>>,
    long: Option<Box<Long>>,
}

/// The additional fields of an oversized leaf.
#[derive(Debug)]
struct Long {
    /// The key of its only row. Looking for another key needs no read.
    key: Arc<[u8]>,
    /// The buffer of an earlier read, which later reads share while it is in use. A long value is
    /// therefore in memory only once, however many results contain it.
    in_use: Weak<Bytes>,
}

impl Long {
    fn new(key: &[u8]) -> Box<Self> {
        Box::new(Self {
            key: key.into(),
            in_use: Weak::new(),
        })
    }
}

/// Lets [`Bytes`] own an `Arc`. This is needed because `Bytes` has no weak references of its own.
struct InUse(Arc<Bytes>);

impl AsRef<[u8]> for InUse {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Location {
    fn details(&self) -> Option<&Details> {
        match self {
            Self::OnDisk(_) => None,
            Self::Detailed(details) => Some(details),
        }
    }

    /// Returns the details, and allocates them if necessary.
    fn details_mut(&mut self) -> &mut Details {
        if self.details().is_none()
            && let Self::OnDisk(handle) = mem::replace(self, Self::Detailed(Box::default()))
        {
            self.details_mut().handle = Some(handle);
        }

        match self {
            Self::OnDisk(_) => unreachable!("the details must have been allocated"),
            Self::Detailed(details) => details,
        }
    }

    fn frame(&self) -> Option<&Frame> {
        self.details()?.frame.as_ref()
    }

    fn handle(&self) -> Option<&dyn Stored> {
        match self {
            Self::OnDisk(handle) => Some(&**handle),
            Self::Detailed(details) => details.handle.as_deref(),
        }
    }

    /// See [`Leaf::unload`].
    fn unload(&mut self) -> bool {
        let Self::Detailed(details) = self else {
            return true;
        };
        let Some(handle) = details.handle.take() else {
            return false;
        };

        if details.long.is_some() {
            details.frame = None;
            details.handle = Some(handle);
        } else {
            *self = Self::OnDisk(handle);
        }
        true
    }

    /// Reads a page that is not in memory.
    fn read(&mut self) -> io::Result<Bytes> {
        let details = match self {
            Self::OnDisk(handle) => return handle.read(),
            Self::Detailed(details) => &mut **details,
        };
        let (Some(handle), Some(long)) = (&details.handle, &mut details.long) else {
            unreachable!("a leaf with details and without a page must be stored and oversized")
        };

        let bytes = match long.in_use.upgrade() {
            Some(bytes) => bytes,
            None => Arc::new(handle.read()?),
        };
        long.in_use = Arc::downgrade(&bytes);
        Ok(Bytes::from_owner(InUse(bytes)))
    }
}

impl Leaf {
    /// Creates a leaf that stays in memory, because no cache knows about it. `page` must be hashed
    /// whole.
    pub(super) fn new(page: Page) -> Arc<Self> {
        let rows = Rows {
            hashing: page.hashing(),
            encoded: page.row_bytes(),
            digests: &[],
        };
        let leaf = Self::describing(rows, page.hash());
        leaf.keep(|| Frame::untracked(page.into_bytes()));
        Arc::new(leaf)
    }

    /// Creates a leaf for `rows`. The caller must pass their stored form to [`Leaf::keep`].
    pub(super) fn describing(rows: Rows<'_>, hash: Digest) -> Self {
        let mut details = Box::<Details>::default();
        if rows.encoded.len() > LEAF_BYTES_MAX {
            details.long = rows_in(rows.encoded).next().map(|(key, _)| Long::new(key));
        }
        Self::at(hash, rows.layout(), Location::Detailed(details))
    }

    /// Creates a leaf for a page that is already in the store, without reading it.
    pub(super) fn stored(
        hash: Digest,
        layout: Layout,
        long_key: Option<&[u8]>,
        handle: Box<dyn Stored>,
    ) -> Arc<Self> {
        let mut location = Location::OnDisk(handle);
        if let Some(key) = long_key {
            location.details_mut().long = Some(Long::new(key));
        }
        Arc::new(Self::at(hash, layout, location))
    }

    fn at(hash: Digest, layout: Layout, location: Location) -> Self {
        Self {
            bytes: u32::try_from(layout.row_bytes).expect("a page must be under 4 GiB"),
            hashing: layout.hashing,
            digests: u8::try_from(layout.digests).expect("the digests must fit in one page"),
            is_replaced: AtomicBool::new(false),
            hash,
            location: Mutex::new(location),
        }
    }

    #[inline]
    pub(super) fn layout(&self) -> Layout {
        Layout {
            hashing: self.hashing,
            row_bytes: self.bytes as usize,
            digests: self.digests.into(),
        }
    }

    fn location(&self) -> MutexGuard<'_, Location> {
        self.location.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the leaf is oversized.
    pub(super) fn is_long(&self) -> bool {
        self.bytes as usize > LEAF_BYTES_MAX
    }

    /// Returns the key of the only row, if the leaf is oversized.
    pub(super) fn long_key(&self) -> Option<Arc<[u8]>> {
        if !self.is_long() {
            return None;
        }
        Some(Arc::clone(&self.location().details()?.long.as_ref()?.key))
    }

    /// Returns the address of the page, which must have been stored.
    pub(super) fn address(&self) -> io::Result<PageAddress> {
        address_of(self.location().handle())
    }

    /// Puts the page into memory. The leaf is locked while `frame` gives it a slot, so that an
    /// eviction on another thread cannot find it without its page.
    pub(super) fn keep(&self, frame: impl FnOnce() -> Frame) {
        let mut location = self.location();
        location.details_mut().frame = Some(frame());
    }

    /// Returns the memory of the page, or `None` if it is only on disk. The region of an oversized
    /// page is empty, because it is too long to prefetch.
    pub(super) fn page_region(&self) -> Option<Region> {
        let bytes = if self.is_long() { 0 } else { self.page_bytes() };
        Some(Region::of(&self.location().frame()?.buffer[..bytes]))
    }

    /// Tells the store that the page will soon be read.
    pub(super) fn announce(&self) {
        if let Some(handle) = self.location().handle() {
            handle.announce();
        }
    }

    /// Passes the rows to `read`, which must not use a leaf or admit one to the cache. Unlike
    /// [`Leaf::page`], this does not share a page, which would allocate its reference count.
    pub(super) fn with_rows<T>(&self, read: impl FnOnce(Rows<'_>) -> T) -> T {
        if let Some(frame) = self.location().frame() {
            return read(self.layout().rows_in(&frame.buffer));
        }
        read(self.layout().rows_in(&self.stored_page()))
    }

    /// Returns the body of the row with this `key`.
    pub(super) fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.get_in_memory(key)
            .unwrap_or_else(|| self.get_in(&self.stored_page(), key))
    }

    /// Returns the result of [`Leaf::get`] if the page is in memory.
    pub(super) fn get_in_memory(&self, key: &[u8]) -> Option<Option<Bytes>> {
        Some(self.get_in(&self.location().frame()?.buffer, key))
    }

    /// Like [`Leaf::get`], given a `buffer` that starts with the leaf's stored form.
    pub(super) fn get_in(&self, buffer: &Bytes, key: &[u8]) -> Option<Bytes> {
        let rows = self.layout().rows_in(buffer);
        body_in(rows.encoded, key).map(|body| buffer.slice_ref(body))
    }

    /// Removes the page from memory if it has been stored, and returns whether it has.
    pub(super) fn unload(&self) -> bool {
        self.location().unload()
    }

    /// Notes that the newest tree no longer contains the leaf. Earlier versions can be kept for
    /// long, so the page leaves memory as soon as it is stored. Their proofs and snapshots then
    /// read it from the store.
    pub(super) fn retire(&self) {
        self.is_replaced.store(true, Ordering::Relaxed);
        self.unload();
    }

    /// Returns the leaf's page. This unwinds if the store cannot read it.
    pub(super) fn page(&self) -> Page {
        let mut bytes = self.stored_page();
        bytes.truncate(1 + self.bytes as usize);
        Page::trusted(bytes)
    }

    /// Like [`Leaf::page`], but returns the stored form.
    pub(super) fn stored_page(&self) -> Bytes {
        let mut location = self.location();
        if let Some(frame) = location.frame() {
            return frame.buffer.slice(..self.page_bytes());
        }

        let bytes = location.read().unwrap_or_else(|error| unreadable(&error));
        assert_eq!(
            bytes.len(),
            self.page_bytes(),
            "a page must have its leaf's size"
        );
        bytes
    }
}

impl Storable for Leaf {
    fn page_bytes(&self) -> usize {
        self.layout().stored_bytes()
    }

    fn is_stored(&self) -> bool {
        self.location().handle().is_some()
    }

    fn to_page(&self) -> Bytes {
        self.stored_page()
    }

    fn set_stored(&self, handle: Box<dyn Stored>) {
        let mut location = self.location();
        if location.handle().is_none() {
            location.details_mut().handle = Some(handle);
        }
        if self.is_replaced.load(Ordering::Relaxed) {
            location.unload();
        }
    }
}
