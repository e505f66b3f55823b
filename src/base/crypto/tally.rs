//! Counts the bytes that this process hashes, for metrics and benchmarks.
//!
//! Threads update the shared counter only occasionally, so it lags by up to [`STEP_BYTES`] for each
//! thread. No protocol code reads it.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of bytes that a thread accumulates before it updates the shared counter.
const STEP_BYTES: u64 = 16 << 10;

static HASHED: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static UNREPORTED: Cell<u64> = const { Cell::new(0) };
    static REPORTED: Cell<u64> = const { Cell::new(0) };
}

/// Records that this thread has hashed `bytes` more bytes.
pub(super) fn add(bytes: u64) {
    UNREPORTED.set(UNREPORTED.get() + bytes);
    if UNREPORTED.get() >= STEP_BYTES {
        REPORTED.set(REPORTED.get() + UNREPORTED.get());
        HASHED.fetch_add(UNREPORTED.take(), Ordering::Relaxed);
    }
}

/// Returns the number of bytes hashed since the process started.
pub fn hashed_bytes() -> u64 {
    HASHED.load(Ordering::Relaxed)
}

/// Returns the exact number of bytes that the calling thread has hashed.
pub fn hashed_bytes_in_thread() -> u64 {
    REPORTED.get() + UNREPORTED.get()
}
