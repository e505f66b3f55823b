//! Lets one thread wait on several bounded queues.
//!
//! A sender first enqueues its value and then unparks the reader, and the reader checks all queues
//! before it parks. No value can therefore be missed, and waking a running thread is cheap.

use std::sync::mpsc::{Receiver, SendError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::Duration;

/// Wakes the thread that owns it.
#[derive(Debug, Default)]
pub(crate) struct Wakeup(OnceLock<Thread>);

impl Wakeup {
    /// Makes the calling thread the owner.
    pub(crate) fn own(&self) {
        self.0.get_or_init(thread::current);
    }

    /// Parks the owning thread until it is woken or the time `most` has passed. The thread must
    /// check that its queues are empty before it calls this.
    pub(crate) fn sleep(&self, most: Duration) {
        thread::park_timeout(most);
    }

    /// Wakes the owner, or makes its next sleep return immediately.
    pub(crate) fn wake(&self) {
        // Without an owner, no thread can be sleeping.
        if let Some(owner) = self.0.get() {
            owner.unpark();
        }
    }
}

/// The sending end of a bounded queue, which wakes the reader after each value.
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
    /// Sends `value`, blocking while the queue is full. Fails if the reader has stopped.
    pub(crate) fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.queue.send(value)?;
        self.wakeup.wake();
        Ok(())
    }

    /// Sends `value` without blocking. Fails if the queue is full or the reader has stopped.
    pub(crate) fn try_send(&self, value: T) -> Result<(), TrySendError<T>> {
        self.queue.try_send(value)?;
        self.wakeup.wake();
        Ok(())
    }
}

/// Creates a queue with capacity `most`, whose reader is woken through `wakeup`.
pub(crate) fn waking_queue<T>(wakeup: &Arc<Wakeup>, most: usize) -> (WakingSender<T>, Receiver<T>) {
    let (queue, values) = sync_channel(most);
    let wakeup = Arc::clone(wakeup);
    (WakingSender { queue, wakeup }, values)
}
