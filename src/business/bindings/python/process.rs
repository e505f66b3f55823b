//! Keeps a forked process away from the objects of its parent.
//!
//! A child inherits the memory of the runtime, but not its threads. A lock may therefore be held
//! for ever, and the sockets and their registrations are still those of the parent.

use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

/// A value that only the process that created it may use or drop.
pub(crate) struct ProcessLocal<T> {
    process_id: u32,
    /// It is `None` only during the drop.
    value: Option<T>,
}

impl<T> ProcessLocal<T> {
    pub(crate) fn new(value: T) -> Self {
        Self {
            process_id: std::process::id(),
            value: Some(value),
        }
    }

    pub(crate) fn get(&self) -> PyResult<&T> {
        match &self.value {
            Some(value) if self.process_id == std::process::id() => Ok(value),
            _ => Err(PyRuntimeError::new_err(
                "a forked process cannot use a listing, a follower or a result of its parent",
            )),
        }
    }
}

impl<T> Drop for ProcessLocal<T> {
    #[expect(
        clippy::disallowed_methods,
        reason = "dropping the value would close connections of the parent"
    )]
    fn drop(&mut self) {
        if self.process_id != std::process::id() {
            std::mem::forget(self.value.take());
        }
    }
}
