//! The table of the leaf pages that are in memory, and the buffers that are ready for new ones.
//!
//! Each page in memory occupies a slot, which its [`Frame`] frees on whichever thread drops it. The
//! total size is therefore always exact, without a search for the leaves that no longer exist. The
//! CLOCK algorithm (Corbató, 1968) chooses the pages to evict.
//!
//! A put replaces a page by one of about the same size, and the allocator is slow with blocks that
//! have left the processor's cache. A frame therefore also returns its buffer for reuse.
//!
//! Invariants:
//! - No frame is dropped and no leaf is locked while the table is locked. Enforced by `Slots`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::{Bytes, BytesMut};

use super::leaf::Leaf;
use super::stored_page::STORED_BYTES_MAX;
use crate::merkle::saving::Storable;

/// The memory that a leaf and its slot take in addition to its page.
const LEAF_OVERHEAD_BYTES: usize = 160;
/// The size of a buffer is a multiple of this, unless its page is oversized.
const CLASS_BYTES: usize = 512;
const CLASSES: usize = STORED_BYTES_MAX / CLASS_BYTES;
/// The number of unused buffers of each size that are kept. That is enough for a block of about a
/// thousand puts, and takes at most 4.5 MiB.
const SPARE_BUFFERS_MAX: usize = 256;

/// A buffer that starts with the page of a leaf.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) buffer: Bytes,
    slot: Option<(Slots, usize)>,
}

impl Frame {
    /// Creates a frame that no cache knows about.
    pub(super) fn untracked(buffer: Bytes) -> Self {
        Self { buffer, slot: None }
    }
}

impl Drop for Frame {
    fn drop(&mut self) {
        if let Some((slots, index)) = &self.slot {
            slots.release(*index, std::mem::take(&mut self.buffer));
        }
    }
}

#[derive(Debug, Default)]
struct Slot {
    leaf: Weak<Leaf>,
    /// Whether the clock's hand spares the page when it next comes by.
    is_recent: bool,
}

#[derive(Debug, Default)]
struct Table {
    slots: Vec<Slot>,
    free: Vec<usize>,
    /// The slot that the clock examines next.
    hand: usize,
    /// The size of all pages that have a slot.
    held_bytes: usize,
    /// The unused buffers of each size.
    spare: [Vec<BytesMut>; CLASSES],
}

/// The slots of one cache. Clones refer to the same table.
#[derive(Clone, Default)]
pub(super) struct Slots(Arc<Mutex<Table>>);

impl std::fmt::Debug for Slots {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Slots")
    }
}

impl Slots {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the memory that the pages take.
    pub(super) fn held_bytes(&self) -> usize {
        self.lock().held_bytes
    }

    /// Returns a buffer of at least `page_bytes` bytes, with arbitrary contents.
    pub(super) fn buffer(&self, page_bytes: usize) -> BytesMut {
        let bytes = buffer_bytes(page_bytes);
        let spare = class_of(bytes).and_then(|class| self.lock().spare[class].pop());
        spare.unwrap_or_else(|| BytesMut::zeroed(bytes))
    }

    /// Gives the page of `leaf` a slot. Returns its frame, and [`Slots::held_bytes`].
    pub(super) fn occupy(&self, leaf: &Arc<Leaf>, buffer: Bytes) -> (Frame, usize) {
        let mut table = self.lock();
        let index = table.free.pop().unwrap_or_else(|| {
            table.slots.push(Slot::default());
            table.slots.len() - 1
        });

        table.slots[index] = Slot {
            leaf: Arc::downgrade(leaf),
            is_recent: true,
        };
        table.held_bytes += buffer.len() + LEAF_OVERHEAD_BYTES;

        let slot = Some((self.clone(), index));
        (Frame { buffer, slot }, table.held_bytes)
    }

    fn release(&self, index: usize, buffer: Bytes) {
        let bytes = buffer.len();
        // A buffer that a reader still shares is freed by that reader.
        let reusable = class_of(bytes).and_then(|class| Some((class, buffer.try_into_mut().ok()?)));

        let mut table = self.lock();
        table.slots[index] = Slot::default();
        table.free.push(index);
        table.held_bytes -= bytes + LEAF_OVERHEAD_BYTES;
        if let Some((class, buffer)) = reusable
            && table.spare[class].len() < SPARE_BUFFERS_MAX
        {
            table.spare[class].push(buffer);
        }
    }

    /// Returns leaves that have been in memory for long, until their pages take `bytes_min` bytes.
    pub(super) fn oldest(&self, bytes_min: usize) -> Vec<Arc<Leaf>> {
        let mut leaves = Vec::new();
        let mut bytes = 0;

        let Table { slots, hand, .. } = &mut *self.lock();
        // Two turns offer each page exactly once.
        for _ in 0..2 * slots.len() {
            if bytes >= bytes_min {
                break;
            }

            *hand = (*hand + 1) % slots.len();
            let slot = &mut slots[*hand];
            // A chosen page keeps its slot until it is stored, so it counts as recent again.
            slot.is_recent = !slot.is_recent;
            if slot.is_recent
                && let Some(leaf) = slot.leaf.upgrade()
            {
                bytes += memory_bytes(&leaf);
                leaves.push(leaf);
            }
        }
        leaves
    }
}

/// Returns the most memory that the page of `leaf` takes in a slot.
pub(super) fn memory_bytes(leaf: &Leaf) -> usize {
    buffer_bytes(leaf.page_bytes()) + LEAF_OVERHEAD_BYTES
}

fn buffer_bytes(page_bytes: usize) -> usize {
    if page_bytes > CLASSES * CLASS_BYTES {
        page_bytes
    } else {
        page_bytes.next_multiple_of(CLASS_BYTES)
    }
}

/// Returns the index of the spare buffers that have exactly this size.
fn class_of(bytes: usize) -> Option<usize> {
    let class = (bytes / CLASS_BYTES).checked_sub(1)?;
    (class < CLASSES && bytes.is_multiple_of(CLASS_BYTES)).then_some(class)
}
