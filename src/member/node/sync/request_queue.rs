//! A fair queue for the requests that a sync server answers from disk.
//!
//! Each member's requests are served in order, and members take turns. The queue is bounded both
//! per member and in total. A request that does not fit is dropped and counted, and its sender asks
//! again.
//!
//! Invariants:
//! - One member cannot fill the queue. Tested by
//!   `one_member_fills_no_queue_and_its_place_is_free_again_once_it_was_heard`.
//! - A member that has exceeded its bandwidth does not delay the others. Tested by
//!   `who_has_to_wait_holds_nobody_back_and_loses_nothing`.
//! - If a new member restarts its bootstrap, its earlier requests are discarded. Tested by
//!   `who_begins_anew_is_not_given_what_it_asked_before`.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use consortium_committee::MemberId;

use crate::threads::messages::{SYNC_REQUESTS_MAX, SYNC_REQUESTS_OF_ONE_MAX, SyncRequest};

/// The numbers of queued requests, per member and in total.
#[derive(Clone, Debug, Default)]
struct Waiting(Arc<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    all: usize,
    of: BTreeMap<MemberId, usize>,
}

impl Counts {
    /// Records that `count` requests of `member` have left the queue.
    fn left(&mut self, member: MemberId, count: usize) {
        self.all -= count;
        let of = self.of.remove(&member).unwrap_or_default() - count;
        if of > 0 {
            self.of.insert(member, of);
        }
    }
}

impl Waiting {
    fn with<T>(&self, act: impl FnOnce(&mut Counts) -> T) -> T {
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The numbers of dropped requests, for each of the two queues.
#[derive(Clone, Debug, Default)]
pub(crate) struct Missed {
    /// Requests from members that lack blocks or batches.
    pub(crate) members: Arc<AtomicU64>,
    /// Requests from new members.
    pub(crate) newcomers: Arc<AtomicU64>,
}

/// The sending end of the queue.
pub(crate) struct RequestSender {
    requests: SyncSender<(MemberId, SyncRequest)>,
    waiting: Waiting,
    missed: Arc<AtomicU64>,
}

/// The receiving end of the queue.
pub(crate) struct RequestQueue {
    requests: Receiver<(MemberId, SyncRequest)>,
    waiting: Waiting,
    /// The requests that have been received but not served, in order for each member.
    by_member: BTreeMap<MemberId, VecDeque<SyncRequest>>,
    /// The member that was served last.
    last: Option<MemberId>,
}

/// Creates an empty queue that counts dropped requests in `missed`.
pub(crate) fn sync_queue(missed: Arc<AtomicU64>) -> (RequestSender, RequestQueue) {
    let (sender, receiver) = sync_channel(SYNC_REQUESTS_MAX);
    let waiting = Waiting::default();
    let request_sender = RequestSender {
        requests: sender,
        waiting: waiting.clone(),
        missed,
    };
    let request_queue = RequestQueue {
        requests: receiver,
        waiting,
        by_member: BTreeMap::new(),
        last: None,
    };
    (request_sender, request_queue)
}

impl RequestSender {
    /// Queues a request from `member`, or drops it if there is no room.
    pub(crate) fn offer(&self, member: MemberId, sync_request: SyncRequest) {
        self.waiting.with(|waiting| {
            let count = waiting.of.entry(member).or_default();
            let has_room = *count < SYNC_REQUESTS_OF_ONE_MAX && waiting.all < SYNC_REQUESTS_MAX;
            if has_room && self.requests.try_send((member, sync_request)).is_ok() {
                *count += 1;
                waiting.all += 1;
                return;
            }

            if *count == 0 {
                waiting.of.remove(&member);
            }
            self.missed.fetch_add(1, Ordering::Relaxed);
        });
    }
}

impl RequestQueue {
    /// Waits for the next request whose sender may be served now. The callback `may` either allows
    /// a member to be served or returns how long that member has to wait. Returns `None` when the
    /// queue's sending end has been dropped.
    pub(crate) fn next(
        &mut self,
        mut may: impl FnMut(MemberId) -> Result<(), Duration>,
    ) -> Option<(MemberId, SyncRequest)> {
        loop {
            while let Ok((member, request)) = self.requests.try_recv() {
                self.enqueue(member, request);
            }

            let mut wait: Option<Duration> = None;
            for member in self.turns() {
                match may(member) {
                    Ok(()) => return Some(self.take(member)),
                    Err(span) => wait = Some(wait.map_or(span, |wait| wait.min(span))),
                }
            }

            let received = match wait {
                Some(wait) => self.requests.recv_timeout(wait),
                None => self.requests.recv().map_err(RecvTimeoutError::from),
            };
            match received {
                Ok((member, request)) => self.enqueue(member, request),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return None,
            }
        }
    }

    fn enqueue(&mut self, member: MemberId, sync_request: SyncRequest) {
        if sync_request.begins_anew() {
            let before = self
                .by_member
                .remove(&member)
                .map_or(0, |by_member| by_member.len());
            self.waiting.with(|waiting| waiting.left(member, before));
        }

        self.by_member
            .entry(member)
            .or_default()
            .push_back(sync_request);
    }

    /// Returns the members with queued requests, starting after the one that was served last.
    fn turns(&self) -> Vec<MemberId> {
        let Some(last) = self.last else {
            return self.by_member.keys().copied().collect();
        };
        let behind = self.by_member.range((Excluded(last), Unbounded));
        let upto = self.by_member.range(..=last);
        behind.chain(upto).map(|(member, _)| *member).collect()
    }

    fn take(&mut self, member: MemberId) -> (MemberId, SyncRequest) {
        let by_member = self.by_member.get_mut(&member);
        let by_member = by_member.expect("the member that is served next must have a queue");
        let sync_request = by_member
            .pop_front()
            .expect("a member's queue must not be empty");
        if by_member.is_empty() {
            self.by_member.remove(&member);
        }

        self.last = Some(member);
        self.waiting.with(|waiting| waiting.left(member, 1));
        (member, sync_request)
    }
}

#[cfg(test)]
mod tests {
    use consortium_bootstrap::Ask;
    use consortium_checkpoint::assembler::ASKS_MAX;
    use consortium_committee::{Height, ViewId};
    use consortium_crypto::Digest;
    use consortium_replica::Wanted;

    use super::*;

    fn member(n: u8) -> MemberId {
        MemberId(Digest([n; 32]))
    }

    fn request(height: u64) -> SyncRequest {
        SyncRequest::Wanted(Wanted::Blocks(Height(height)))
    }

    /// The next request where nobody has to wait.
    fn next(request_queue: &mut RequestQueue) -> Option<(MemberId, u64)> {
        let (who, sync_request) = request_queue.next(|_| Ok(()))?;
        Some((who, height(&sync_request)))
    }

    fn height(sync_request: &SyncRequest) -> u64 {
        match sync_request {
            SyncRequest::Wanted(Wanted::Blocks(height)) => height.0,
            SyncRequest::Wanted(_) | SyncRequest::Anchor(_) | SyncRequest::LastCertificate => {
                unreachable!("nobody wants that here")
            }
        }
    }

    #[test]
    fn one_member_fills_no_queue_and_its_place_is_free_again_once_it_was_heard() {
        let missed = Arc::default();
        let (request_sender, mut request_queue) = sync_queue(Arc::clone(&missed));
        for height in 0..10_000 {
            request_sender.offer(member(1), request(height));
        }
        request_sender.offer(member(2), request(7));
        assert_eq!(next(&mut request_queue), Some((member(1), 0)));
        assert_eq!(next(&mut request_queue), Some((member(2), 7)), "in turn");
        for expected in 1..SYNC_REQUESTS_OF_ONE_MAX as u64 {
            assert_eq!(next(&mut request_queue), Some((member(1), expected)));
        }
        request_sender.offer(member(1), request(1));
        assert_eq!(next(&mut request_queue), Some((member(1), 1)));
        let missed = missed.load(Ordering::Relaxed);
        assert_eq!(missed, 10_000 - SYNC_REQUESTS_OF_ONE_MAX as u64);
        drop(request_sender);
        assert_eq!(next(&mut request_queue), None);
    }

    #[test]
    fn all_together_fill_it_and_lose_nothing_that_waits() {
        let missed = Arc::default();
        let (request_sender, mut request_queue) = sync_queue(Arc::clone(&missed));
        for height in 0..SYNC_REQUESTS_OF_ONE_MAX as u64 {
            (0..=255).for_each(|n| request_sender.offer(member(n), request(height)));
        }
        drop(request_sender);
        let mut count = 0;
        while next(&mut request_queue).is_some() {
            count += 1;
        }
        assert_eq!(count, SYNC_REQUESTS_MAX);
        let missed = missed.load(Ordering::Relaxed);
        assert_eq!(
            missed,
            (256 * SYNC_REQUESTS_OF_ONE_MAX - SYNC_REQUESTS_MAX) as u64
        );
        assert!(
            request_queue
                .waiting
                .with(|waiting| waiting.of.is_empty() && waiting.all == 0)
        );
    }

    #[test]
    fn who_has_to_wait_holds_nobody_back_and_loses_nothing() {
        let missed = Arc::default();
        let (request_sender, mut request_queue) = sync_queue(Arc::clone(&missed));
        for height in 0..SYNC_REQUESTS_OF_ONE_MAX as u64 + 5 {
            request_sender.offer(member(1), request(height));
        }
        request_sender.offer(member(2), request(100));
        let other = request_queue.next(|who| {
            if who == member(1) {
                Err(Duration::from_secs(3_600))
            } else {
                Ok(())
            }
        });
        assert_eq!(other.expect("it may").0, member(2));
        request_sender.offer(member(1), request(200));
        assert_eq!(
            missed.load(Ordering::Relaxed),
            6,
            "what waits has its place"
        );
        let mut asked = 0;
        for expected in 0..SYNC_REQUESTS_OF_ONE_MAX as u64 {
            let request = request_queue.next(|_| {
                asked += 1;
                match asked % 3 {
                    0 => Ok(()),
                    _ => Err(Duration::ZERO),
                }
            });
            let (who, sync_request) = request.expect("it waits");
            assert_eq!((who, height(&sync_request)), (member(1), expected));
        }
        assert_eq!(
            asked,
            3 * SYNC_REQUESTS_OF_ONE_MAX,
            "it is asked again when the wait is over"
        );
        assert!(request_queue.by_member.is_empty());
    }

    #[test]
    fn who_begins_anew_is_not_given_what_it_asked_before() {
        let missed = Arc::default();
        let (request_sender, mut request_queue) = sync_queue(Arc::clone(&missed));
        let ask = |ask| SyncRequest::Wanted(Wanted::Bootstrap(ask));
        let steps = || ask(Ask::Steps(ViewId(0), Digest::ZERO));
        request_sender.offer(member(2), request(1));
        for segment in 0..ASKS_MAX as u32 {
            let segments = Ask::Segments(Digest::ZERO, vec![segment]);
            request_sender.offer(member(1), ask(segments));
        }
        request_sender.offer(member(1), steps());
        let (who, heard) = request_queue.next(|_| Ok(())).expect("it waits");
        assert_eq!(who, member(1));
        assert!(heard.begins_anew(), "{heard:?}");
        assert_eq!(next(&mut request_queue), Some((member(2), 1)));
        let counts = request_queue
            .waiting
            .with(|waiting| (waiting.all, waiting.of.len()));
        assert_eq!(counts, (0, 0));
        assert_eq!(missed.load(Ordering::Relaxed), 0);
    }
}
