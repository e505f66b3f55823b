//! The state that threads share: the messages between them, their queues, and the member's
//! identity.
//!
//! `messages` lists the threads, and `start` starts them.

pub(crate) mod identity;
pub(crate) mod messages;
pub(crate) mod unverified_vote;
pub(crate) mod wakeup;

use std::sync::{Mutex, MutexGuard, PoisonError};

use consortium_datadir::error::NodeError;

/// Converts the error from starting a thread.
pub(crate) fn no_thread(source: std::io::Error) -> NodeError {
    let what = "cannot start a thread".into();
    NodeError::System { what, source }
}

/// Locks `mutex`, even if a thread has panicked while it held the lock.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
