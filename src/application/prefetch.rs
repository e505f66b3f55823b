//! Loads memory into the processor's cache before it is needed.

use std::hint::black_box;

const CACHE_LINE_BYTES: usize = 64;

/// Reads one byte of each cache line of `bytes`. No branch depends on these reads, so the processor
/// overlaps their misses with each other and with those of the next call.
#[inline]
pub(crate) fn prefetch(bytes: &[u8]) {
    let lines = bytes.iter().step_by(CACHE_LINE_BYTES);
    black_box(lines.fold(0, |sum, byte| sum ^ byte));
}
