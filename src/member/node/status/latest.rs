//! The application's newest state, which the `executor` thread publishes for all other threads.

use std::sync::{Arc, PoisonError, RwLock};

use consortium_application::{Application, Reader};

/// The application's state after the last executed block, which any thread can read.
pub(crate) struct Latest(RwLock<Arc<dyn Reader>>);

impl Latest {
    /// Starts with the current state of `application`.
    pub(crate) fn new(application: &dyn Application) -> Self {
        Self(RwLock::new(application.reader()))
    }

    /// Returns the newest state.
    pub(crate) fn get(&self) -> Arc<dyn Reader> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Publishes a newer state.
    pub(crate) fn set(&self, reader: Arc<dyn Reader>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = reader;
    }
}
