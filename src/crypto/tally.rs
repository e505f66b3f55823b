//! Counts the bytes that this process hashes, for operators and benchmarks.
//!
//! Holds: no machine reads the count; threads add to it seldom, so it lags by up to [`STEP_BYTES`]
//! for each of them. Elsewhere: hashing (`digest`), the metric (`node`).

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

/// What a thread hashes before it tells.
const STEP_BYTES: u64 = 16 << 10;

static HASHED: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static UNTOLD: Cell<u64> = const { Cell::new(0) };
}

/// This thread hashed so many more bytes.
pub(super) fn add(bytes: u64) {
    UNTOLD.set(UNTOLD.get() + bytes);
    if UNTOLD.get() >= STEP_BYTES {
        HASHED.fetch_add(UNTOLD.take(), Ordering::Relaxed);
    }
}

/// Bytes that went into digests since the process started.
pub(crate) fn hashed_bytes() -> u64 {
    HASHED.load(Ordering::Relaxed)
}
