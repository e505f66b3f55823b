//! Queues that wake the one thread which reads several of them.
//!
//! In: values from any thread. Out: a thread that is awake when something waits.
//! Holds: a value is in its queue before the thread is woken, and the owner looks before it sleeps,
//! so none is overlooked; waking a thread that is awake costs nothing.
//! Elsewhere: what waits and in which order it is taken (`driver`).

use std::sync::mpsc::{Receiver, SendError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

/// Wakes its owner.
#[derive(Debug, Default)]
pub(crate) struct Wakeup(OnceLock<Thread>);

impl Wakeup {
    /// The calling thread is the one that is woken.
    pub(crate) fn own(&self) {
        self.0.get_or_init(thread::current);
    }

    /// Sleeps until it is woken or `most` has passed; for the owner, who has looked before.
    pub(crate) fn sleep(&self, most: Duration) {
        thread::park_timeout(most);
    }

    /// Wakes the owner, or keeps its next sleep from beginning.
    pub(crate) fn wake(&self) {
        // Before it has an owner, nobody sleeps.
        if let Some(owner) = self.0.get() {
            owner.unpark();
        }
    }
}

/// The sending end of a bounded queue, which wakes its reader.
#[derive(Debug)]
pub(crate) struct WakingSender<T> {
    queue: SyncSender<T>,
    wakeup: Arc<Wakeup>,
}

impl<T> Clone for WakingSender<T> {
    fn clone(&self) -> Self {
        Self {
            queue: self.queue.clone(),
            wakeup: Arc::clone(&self.wakeup),
        }
    }
}

impl<T> WakingSender<T> {
    /// Puts `value` in; waits while the queue is full.
    ///
    /// Errors: nobody will take it; it is given back.
    pub(crate) fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.queue.send(value)?;
        self.wakeup.wake();
        Ok(())
    }

    /// Puts `value` in if there is room.
    ///
    /// Errors: it is given back.
    pub(crate) fn try_send(&self, value: T) -> Result<(), TrySendError<T>> {
        self.queue.try_send(value)?;
        self.wakeup.wake();
        Ok(())
    }
}

/// A queue of at most `most` values, whose reader `wakeup` wakes.
pub(crate) fn waking_queue<T>(wakeup: &Arc<Wakeup>, most: usize) -> (WakingSender<T>, Receiver<T>) {
    let (queue, values) = sync_channel(most);
    let wakeup = Arc::clone(wakeup);
    (WakingSender { queue, wakeup }, values)
}
