//! Hands the peers' answers about forgettable values to the HTTP requests that wait for them.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use consortium_crypto::Digest;
use consortium_net::PeerId;
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::threads::lock;

/// How many questions are open at once. A peer's queue has room for their frames beside those of
/// the fetcher and of open agreements.
pub(crate) const QUESTIONS_MAX: usize = 32;

/// Whether each peer that has answered has the value.
type Tally = BTreeMap<PeerId, bool>;

/// The open questions, by their subjects and serial numbers.
#[derive(Debug)]
pub(crate) struct Answers {
    open: Mutex<BTreeMap<(Digest, u64), watch::Sender<Tally>>>,
    next_serial: AtomicU64,
    places: Semaphore,
}

/// Collects the answers to one question until it is dropped.
pub(crate) struct Listener<'a> {
    pub(crate) tally: watch::Receiver<Tally>,
    answers: &'a Answers,
    name: (Digest, u64),
    _place: Option<SemaphorePermit<'a>>,
}

impl Default for Answers {
    fn default() -> Self {
        Self {
            open: Mutex::default(),
            next_serial: AtomicU64::new(0),
            places: Semaphore::new(QUESTIONS_MAX),
        }
    }
}

impl Answers {
    /// Waits for a free place, and then collects the answers about `subject`.
    pub(crate) async fn listen(&self, subject: Digest) -> Listener<'_> {
        let place = self.places.acquire().await.ok();
        let name = (subject, self.next_serial.fetch_add(1, Ordering::Relaxed));
        let (sender, tally) = watch::channel(Tally::new());
        lock(&self.open).insert(name, sender);
        Listener {
            tally,
            answers: self,
            name,
            _place: place,
        }
    }

    /// Records the answer of `peer`, and returns whether anybody waits for it.
    pub(super) fn deliver(&self, peer: PeerId, subject: Digest, has_value: bool) -> bool {
        let mut is_awaited = false;
        for (_, sender) in lock(&self.open).range((subject, 0)..=(subject, u64::MAX)) {
            sender.send_modify(|tally| *tally.entry(peer).or_default() |= has_value);
            is_awaited = true;
        }
        is_awaited
    }
}

impl Drop for Listener<'_> {
    fn drop(&mut self) {
        lock(&self.answers.open).remove(&self.name);
    }
}
