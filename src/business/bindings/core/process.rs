//! State that belongs to one process.
//!
//! Servers such as Gunicorn fork after a program has created its client. The child has none of the
//! parent's threads, but shares its sockets and its event queue. If the child closed a connection,
//! it would also remove that connection from the parent's queue.

use std::sync::{Arc, Mutex, MutexGuard};

use consortium_client::unstable::lock;

/// A shared value that each process creates for itself.
pub(crate) struct PerProcess<T: 'static>(Mutex<Option<(u32, Arc<T>)>>);

impl<T> PerProcess<T> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns the value of this process, and creates it if there is none.
    pub(crate) fn get_or_insert_with(&self, create: impl FnOnce() -> T) -> Arc<T> {
        let mut own = self.own();
        let (_, value) = own.get_or_insert_with(|| (std::process::id(), Arc::new(create())));
        Arc::clone(value)
    }

    /// Releases the value. Those who still use it keep it alive.
    pub(crate) fn clear(&self) {
        *self.own() = None;
    }

    fn own(&self) -> MutexGuard<'_, Option<(u32, Arc<T>)>> {
        let mut slot = lock(&self.0);
        if let Some(inherited) = slot.take_if(|(process, _)| *process != std::process::id()) {
            Box::leak(Box::new(inherited));
        }
        slot
    }
}

impl<T> Drop for PerProcess<T> {
    fn drop(&mut self) {
        self.clear();
    }
}
