//! Passes the writing of evicted pages from the executor to the `evictor` thread.
//!
//! The queue is short, because its pages are still in memory. If the disk is slower than the load,
//! the executor therefore waits, a little for each block. While no thread is connected, as during
//! recovery, the caller writes the pages itself.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Writes about 256 KiB of pages, and removes them from memory.
pub type Eviction = Box<dyn FnOnce() + Send>;

/// The capacity of the queue. It holds what a few large blocks evict while the page file is synced.
const EVICTIONS_MAX: usize = 32;

/// The sending end of the `evictor` thread's queue. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Evictor(Arc<Mutex<Option<SyncSender<Eviction>>>>);

/// Closes the queue when it is dropped. The thread then ends, even if the application still exists.
pub struct Connection(Evictor);

impl Evictor {
    /// Opens the queue. The caller must run every eviction that arrives on it.
    pub fn connect(&self) -> (Connection, Receiver<Eviction>) {
        let (sender, queue) = sync_channel(EVICTIONS_MAX);
        *self.sender() = Some(sender);
        (Connection(self.clone()), queue)
    }

    /// Queues `eviction`, and waits if the queue is full. Runs it at once if the queue is closed.
    pub fn run(&self, eviction: Eviction) {
        let Some(sender) = self.sender().clone() else {
            return eviction();
        };

        if let Err(unsent) = sender.send(eviction) {
            let eviction = unsent.0;
            eviction();
        }
    }

    fn sender(&self) -> MutexGuard<'_, Option<SyncSender<Eviction>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        *self.0.sender() = None;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::thread;

    use super::*;

    #[test]
    fn every_eviction_runs_and_the_caller_is_never_further_ahead_than_the_queue() {
        let (evictor, done) = (Evictor::default(), Arc::new(AtomicUsize::new(0)));
        let evict = || {
            let done = Arc::clone(&done);
            evictor.run(Box::new(move || {
                done.fetch_add(1, Ordering::SeqCst);
            }));
        };
        let (connection, queue) = evictor.connect();
        let thread = thread::spawn(move || queue.iter().for_each(|eviction| eviction()));
        for sent in 1..=500 {
            evict();
            assert!(sent - done.load(Ordering::SeqCst) <= EVICTIONS_MAX + 1);
        }
        drop(connection);
        thread.join().expect("the thread ends with the connection");
        evict();
        assert_eq!(done.load(Ordering::SeqCst), 501);
    }
}
