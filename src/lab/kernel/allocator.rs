//! An allocator for many threads that take turns.
//!
//! The usual allocators give each thread its own free blocks. A simulation has hundreds of threads,
//! so those blocks are rarely in the processor's cache. Some allocators also read the clock at
//! times that no seed determines. This one keeps shared stacks of free blocks in front of the
//! system's allocator.
//!
//! Invariants:
//! - Every small block comes from the system with the layout of its class, so a thread that finds
//!   the stacks busy can use the system instead of waiting. Enforced by `class_of`.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ptr;
use std::sync::Mutex;

/// The smallest block, and the alignment of all small blocks.
const BLOCK_BYTES_MIN: usize = 16;
/// The buffers of a connection are the largest blocks that are often needed.
const BLOCK_BYTES_MAX: usize = 64 << 10;
const CLASSES: usize = BLOCK_BYTES_MAX.ilog2() as usize + 1;

/// The top of each class's stack. A free block begins with the address of the next one.
struct Stacks([*mut u8; CLASSES]);

// SAFETY: a free block belongs to no thread.
unsafe impl Send for Stacks {}

static FREE: Mutex<Stacks> = Mutex::new(Stacks([ptr::null_mut(); CLASSES]));

/// A global allocator that makes simulations faster. It keeps small blocks for reuse indefinitely.
pub struct Allocator;

/// Returns the index and the layout of the class for a small `layout`.
fn class_of(layout: Layout) -> Option<(usize, Layout)> {
    if layout.size() > BLOCK_BYTES_MAX || layout.align() > BLOCK_BYTES_MIN {
        return None;
    }

    let size = layout.size().max(BLOCK_BYTES_MIN).next_power_of_two();
    let rounded = Layout::from_size_align(size, BLOCK_BYTES_MIN).ok()?;
    Some((size.ilog2() as usize, rounded))
}

// SAFETY: a block has at least the requested size and alignment, and is on a stack only while free.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some((class, rounded)) = class_of(layout) else {
            // SAFETY: the caller keeps the same contract.
            return unsafe { System.alloc(layout) };
        };

        if let Ok(mut free) = FREE.try_lock()
            && !free.0[class].is_null()
        {
            let block = free.0[class];
            // SAFETY: `dealloc` has written this address.
            free.0[class] = unsafe { block.cast::<*mut u8>().read() };
            return block;
        }
        // SAFETY: the size is not zero.
        unsafe { System.alloc(rounded) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some((class, rounded)) = class_of(layout) else {
            // SAFETY: the system has allocated the block with this layout.
            return unsafe { System.dealloc(block, layout) };
        };
        let Ok(mut free) = FREE.try_lock() else {
            // SAFETY: the system has allocated the block with the layout of its class.
            return unsafe { System.dealloc(block, rounded) };
        };

        // SAFETY: the block is no longer used, and has the size and alignment for an address.
        unsafe { block.cast::<*mut u8>().write(free.0[class]) };
        free.0[class] = block;
    }

    unsafe fn realloc(&self, block: *mut u8, old: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the size is valid, and that `old` fits the block.
        unsafe {
            let new = Layout::from_size_align_unchecked(size, old.align());
            match (class_of(old), class_of(new)) {
                (None, None) => return System.realloc(block, old, size),
                (before, after) if before == after => return block,
                _ => {}
            }

            let moved = self.alloc(new);
            if !moved.is_null() {
                ptr::copy_nonoverlapping(block, moved, size.min(old.size()));
                self.dealloc(block, old);
            }
            moved
        }
    }
}
