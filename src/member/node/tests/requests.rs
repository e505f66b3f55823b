//! Tests which submissions are checked together, and which are refused without a check.
//!
//! The tests play the verifier threads and the replica. Their clock is paused, and jumps.

use std::future::pending;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use consortium_application::kv;
use consortium_blocks::{SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_replica::Denied;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use tokio::time::timeout;

use super::verifier::{CHAIN, frame_checker, secret};
use crate::intake::pending_replies::{Promise, Refused, Response, Settlement};
use crate::intake::requests::Requests;
use crate::intake::submissions::{Submission, SubmissionChecker, SubmissionQueue};
use crate::intake::verifier::Checks;
use crate::threads::messages::InboxItem;
use crate::threads::wakeup::{SharedWork, Wakeup, waking_queue};

const LATENCY: Duration = Duration::from_millis(8);

type Request<'a> = BoxFuture<'a, Result<Response, Refused>>;

struct QuietReplica;

impl SharedWork for QuietReplica {
    fn is_light(&self) -> bool {
        true
    }

    fn help(&self) {}
}

/// A member whose queue and inbox have room for four items each.
struct Member {
    requests: Arc<Requests>,
    queued: Receiver<Submission>,
    inbox: Receiver<InboxItem>,
    wakeup: Arc<Wakeup>,
}

fn group(key: u8) -> SignedGroup {
    let put = kv::Operation::Put {
        key: b"key",
        value: b"value",
    };
    let transaction = Transaction {
        sequence: 1,
        expiry: Height(9),
        operation: put.to_bytes().unwrap().into(),
    };
    SignedGroup::sign(&CHAIN, &secret(key), &[transaction])
}

/// Lets the paused clock jump by `time`, and runs the tasks that become due before that.
async fn pass(time: Duration) {
    assert!(timeout(time, pending::<()>()).await.is_err());
}

/// Polls `request` once, which submits its group.
fn started(mut request: Request<'_>) -> Request<'_> {
    assert!((&mut request).now_or_never().is_none());
    request
}

impl Member {
    fn new() -> Self {
        let wakeup = Arc::default();
        let (to_inbox, inbox) = waking_queue(&wakeup, 4);
        let (queue, queued) = sync_channel(4);
        let checks = Checks::new(frame_checker(), Box::new(kv::Kv::new()), Arc::default());
        let checker = SubmissionChecker {
            checks: Arc::new(checks),
            pending_replies: Arc::default(),
            inbox: to_inbox,
        };
        Self {
            requests: Requests::new(checker, SubmissionQueue(queue)),
            queued,
            inbox,
            wakeup,
        }
    }

    /// Makes the ledger quiet until the result is dropped.
    fn make_quiet(&self) -> Arc<dyn SharedWork> {
        let replica: Arc<dyn SharedWork> = Arc::new(QuietReplica);
        self.wakeup.share(Arc::downgrade(&replica));
        replica
    }

    /// Returns a request with `groups`, whose result is that of the last one.
    fn request(&self, groups: Vec<SignedGroup>) -> Request<'_> {
        let outcomes = self.requests.submit(groups, Promise::Durable);
        outcomes.map(|mut outcomes| outcomes.pop().unwrap()).boxed()
    }

    fn small(&self, group: SignedGroup) -> Request<'_> {
        self.request(vec![group])
    }

    /// Answers the keys 0, 1 and 2 together twice, so that they are expected again.
    async fn form_crowd(&self) {
        for _ in 0..2 {
            let requests = [0, 1, 2].map(|key| started(self.small(group(key))));
            pass(LATENCY).await;
            for Submission { group, reply, .. } in self.queued.try_iter() {
                let settlement = Settlement {
                    transactions: Vec::new(),
                    certificate: None,
                    client: group.client,
                };
                let group = Digest::ZERO;
                assert!(reply.send(Ok(Response { settlement, group })).is_ok());
            }
            assert!(join_all(requests).await.iter().all(Result::is_ok));
        }
    }

    /// Returns the number of groups in each item that has reached the replica.
    fn received(&self) -> Vec<usize> {
        let size = |item| match item {
            InboxItem::Groups(groups) => groups.len(),
            InboxItem::Inputs(_) | InboxItem::Vote(_) => 0,
        };
        self.inbox.try_iter().map(size).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_crowd_reaches_the_replica_at_once_and_a_forgery_in_it_fails_alone() {
    let member = Member::new();
    member.form_crowd().await;
    let _quiet = member.make_quiet();
    let forged = SignedGroup {
        signature: group(0).signature,
        ..group(1)
    };

    let _first = started(member.small(group(0)));
    let forged = started(member.small(forged));
    let _stranger = started(member.small(group(3)));
    assert_eq!(member.received(), [1]);

    let _bundle = started(member.request(vec![group(2), group(2)]));
    assert_eq!(member.received(), [3]);
    assert_eq!(forged.await.err(), Some(Refused::BadSignature));
    assert_eq!(member.queued.try_iter().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn held_submissions_are_checked_although_their_requests_are_dropped() {
    let member = Member::new();
    member.form_crowd().await;

    drop([0, 1].map(|key| started(member.small(group(key)))));
    assert_eq!(member.queued.try_iter().count(), 0);
    pass(LATENCY).await;
    assert_eq!(member.queued.try_iter().count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_request_is_refused_instead_of_waiting_for_the_replica() {
    let member = Member::new();
    let _quiet = member.make_quiet();

    let _accepted = [0, 1, 2, 3].map(|key| started(member.small(group(key))));
    let refused = member.small(group(4)).await.err();
    assert!(matches!(
        refused,
        Some(Refused::Denied(Denied::Busy { .. }))
    ));
}

#[tokio::test(start_paused = true)]
async fn a_key_becomes_busy_only_through_a_submission_that_was_verified() {
    let member = Member::new();
    let is_busy = |key| {
        let client = secret(key).public();
        member.requests.refuse_if_busy(&client).is_err()
    };

    let queued = [0, 1, 1, 1].map(|key| started(member.small(group(key))));
    assert_eq!(member.small(group(2)).await.err(), Some(Refused::BUSY));

    let retry_after_ms = 250;
    let verdicts = [
        Denied::Busy { retry_after_ms }.into(),
        Refused::BadSignature,
    ];
    for (submission, verdict) in member.queued.try_iter().zip(verdicts) {
        assert!(submission.reply.send(Err(verdict)).is_ok());
    }
    join_all(queued.into_iter().take(2)).await;
    assert_eq!([0, 1, 2].map(is_busy), [true, false, false]);
}
