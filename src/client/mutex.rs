//! Locks the values that a client's clones share.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks `mutex`. The client's shared values stay usable even if another thread has panicked.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
