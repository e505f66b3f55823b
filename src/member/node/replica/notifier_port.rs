//! Passes the replica's events to the notifier, and decides which thread runs it.
//!
//! Announcing a small block takes less time than waking the `notifier` thread, and a client is
//! waiting for it. While that thread is idle, the turn therefore announces such blocks itself.
//!
//! Invariants:
//! - Updates are announced in order, because a turn announces none while any are queued. Enforced
//!   by `try_announce`.
//! - A turn never waits for the local database. Notes that do not fit into the `write-behind`
//!   queue are left to the `notifier` thread. Enforced by `try_announce`.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex};

use consortium_replica::Event;

use super::notifier::Notifier;
use crate::threads::messages::{NEWS_MAX, News};

/// A turn announces at most this many results, and responds to at most this many submissions. That
/// takes about a tenth of a millisecond.
const INLINE_RESULTS_MAX: usize = 128;

struct Shared {
    notifier: Mutex<Notifier>,
    /// The number of batches of updates that the `notifier` thread has yet to finish.
    queued: AtomicUsize,
}

/// The driver's access to the notifier.
pub(crate) struct NotifierPort {
    shared: Arc<Shared>,
    queue: SyncSender<Vec<News>>,
}

impl NotifierPort {
    /// Returns the port, and the work of the `notifier` thread. Dropping the port ends it.
    pub(crate) fn new(notifier: Notifier) -> (Self, impl FnOnce() + Send) {
        let pending_replies = Arc::clone(&notifier.pending_replies);
        let (queue, batches) = sync_channel(NEWS_MAX);
        let shared = Arc::new(Shared {
            notifier: Mutex::new(notifier),
            queued: AtomicUsize::new(0),
        });

        let port = Self {
            shared: Arc::clone(&shared),
            queue,
        };
        let work = move || {
            for news in batches {
                // A poisoned lock means that a turn has panicked, which stops the member.
                let Ok(mut notifier) = shared.notifier.lock() else {
                    break;
                };
                notifier.announce_all(news);
                if !notifier.send_notes() {
                    break;
                }

                drop(notifier);
                shared.queued.fetch_sub(1, Ordering::AcqRel);
            }
            pending_replies.end();
        };
        (port, work)
    }

    /// Passes on events and the positions of saved records. Returns those that have to wait, if the
    /// queue is full and `may_wait` is false.
    pub(super) fn pass(&self, news: Vec<News>, may_wait: bool) -> Result<(), Vec<News>> {
        let Err(news) = self.try_announce(news) else {
            return Ok(());
        };

        // If the thread has stopped, it has reported why, and the member is shutting down.
        self.shared.queued.fetch_add(1, Ordering::AcqRel);
        if may_wait {
            self.queue.send(news).ok();
        } else if let Err(TrySendError::Full(news)) = self.queue.try_send(news) {
            self.shared.queued.fetch_sub(1, Ordering::AcqRel);
            return Err(news);
        }
        Ok(())
    }

    /// Announces `news` on this thread if that is quick. Fails with the updates that the `notifier`
    /// thread must handle, which are none if it only has to wait for the `write-behind` queue.
    fn try_announce(&self, news: Vec<News>) -> Result<(), Vec<News>> {
        if self.shared.queued.load(Ordering::Acquire) > 0 || !is_quick(&news) {
            return Err(news);
        }
        let Ok(mut notifier) = self.shared.notifier.try_lock() else {
            return Err(news);
        };
        if notifier.pending_replies.count() > INLINE_RESULTS_MAX {
            return Err(news);
        }

        notifier.announce_all(news);
        if !notifier.try_send_notes() {
            return Err(Vec::new());
        }
        Ok(())
    }
}

/// Returns whether `news` only report on small, ordinary blocks. Other events can write to a file
/// or to the log output.
fn is_quick(news: &[News]) -> bool {
    let mut results = 0;
    for one in news {
        match one {
            News::Saved(..) | News::Event(Event::Certified(_)) => {}
            News::Event(Event::Applied(applied)) if applied.register.is_none() => {
                results += applied.answers.len();
            }
            News::Event(_) | News::Recalled(..) => return false,
        }
    }
    results <= INLINE_RESULTS_MAX
}
