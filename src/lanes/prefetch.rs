//! Asks the processor to load memory into its cache, without waiting for it.
//!
//! The trees' nodes are scattered over far more memory than the cache holds. Requesting the next
//! nodes while the current ones are hashed hides most of the time that fetching them takes.

const CACHE_LINE_BYTES: usize = 64;

/// A range of addresses. It is only a hint, so it need not be valid memory when it is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Region {
    start: usize,
    bytes: usize,
}

impl Region {
    /// Returns the region that `value` occupies.
    #[inline]
    pub fn of<T: ?Sized>(value: &T) -> Self {
        Self {
            start: std::ptr::from_ref(value).addr(),
            bytes: size_of_val(value),
        }
    }

    /// Returns at most the first `bytes` bytes of the region.
    #[inline]
    #[must_use]
    pub fn first(self, bytes: usize) -> Self {
        let bytes = self.bytes.min(bytes);
        Self { bytes, ..self }
    }

    /// Adds the reference counts that precede the contents of an `Arc`.
    #[inline]
    #[must_use]
    pub fn with_counts(self) -> Self {
        let counts = size_of::<[usize; 2]>();
        Self {
            start: self.start.wrapping_sub(counts),
            bytes: self.bytes.wrapping_add(counts),
        }
    }

    /// Starts loading the region. This does nothing on processors other than x86-64.
    #[inline]
    pub fn prefetch(self) {
        let end = self.start.wrapping_add(self.bytes);
        let mut line = self.start & !(CACHE_LINE_BYTES - 1);
        while line < end {
            prefetch_line(line);
            line = line.saturating_add(CACHE_LINE_BYTES);
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[allow(unsafe_code)]
#[inline(always)]
fn prefetch_line(address: usize) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: Every x86-64 processor has SSE. A prefetch accepts any address, never faults, and has
    // no effect that the program can observe.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(std::ptr::without_provenance(address)) }
}

#[cfg(not(target_arch = "x86_64"))]
fn prefetch_line(_address: usize) {}
