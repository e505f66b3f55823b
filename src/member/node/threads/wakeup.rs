//! Lets one thread wait on several bounded queues.
//!
//! A sender first enqueues its value and then unparks the reader, and the reader checks all queues
//! before it parks. No value can therefore be missed, and waking a running thread is cheap.
//!
//! Waking a sleeping thread is not cheap, so a sender can offer to do the reader's work itself
//! (see [`SharedWork`]).

use std::sync::mpsc::{Receiver, SendError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::{self, Thread};

/// The work of a thread that reads queues, which a sender can do in that thread's place.
pub(crate) trait SharedWork: Send + Sync {
    /// Returns whether there is so little work that it need not be spread over several threads.
    fn is_light(&self) -> bool;

    /// Processes the queued values on the calling thread, or wakes the owning thread to do so.
    fn help(&self);
}

/// Wakes the thread that owns it.
#[derive(Debug, Default)]
pub(crate) struct Wakeup {
    owner: OnceLock<Thread>,
    work: OnceLock<Weak<dyn SharedWork>>,
}

impl Wakeup {
    /// Makes the calling thread the owner.
    pub(crate) fn own(&self) {
        self.owner.get_or_init(thread::current);
    }

    /// Lets senders do the owner's `work`, for as long as it exists.
    pub(crate) fn share(&self, work: Weak<dyn SharedWork>) {
        self.work.get_or_init(|| work);
    }

    /// Wakes the owner, or makes its next attempt to park return immediately.
    pub(crate) fn wake(&self) {
        // Without an owner, no thread can be sleeping.
        if let Some(owner) = self.owner.get() {
            owner.unpark();
        }
    }

    fn shared_work(&self) -> Option<Arc<dyn SharedWork>> {
        self.work.get()?.upgrade()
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

    /// Like [`WakingSender::send`], but wakes no thread. Call [`WakingSender::help`] afterwards.
    pub(crate) fn enqueue(&self, value: T) -> Result<(), SendError<T>> {
        self.queue.send(value)
    }

    /// Like [`WakingSender::enqueue`], but fails if the queue is full.
    pub(crate) fn try_enqueue(&self, value: T) -> Result<(), TrySendError<T>> {
        self.queue.try_send(value)
    }

    /// Does the reader's work on this thread if the reader shares it, and otherwise wakes the
    /// reader. The caller must not hold a lock that this work needs.
    pub(crate) fn help(&self) {
        match self.wakeup.shared_work() {
            Some(work) => work.help(),
            None => self.wakeup.wake(),
        }
    }

    /// See [`SharedWork::is_light`].
    pub(crate) fn is_quiet(&self) -> bool {
        let work = self.wakeup.shared_work();
        work.is_some_and(|work| work.is_light())
    }
}

/// Creates a queue with capacity `most`, whose reader is woken through `wakeup`.
pub(crate) fn waking_queue<T>(wakeup: &Arc<Wakeup>, most: usize) -> (WakingSender<T>, Receiver<T>) {
    let (queue, values) = sync_channel(most);
    let wakeup = Arc::clone(wakeup);
    (WakingSender { queue, wakeup }, values)
}
