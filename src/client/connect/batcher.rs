//! Lets concurrent calls share one request, because a request costs more than what it carries.
//!
//! A call that finds the batcher idle is sent at once, and exactly as it would be without it. Calls
//! that arrive while a request is in flight wait briefly, and are then sent as one *batch*. A batch
//! also waits for the calls that were announced before it opened. Without that, callers would split
//! into many small sets, each of which pays for its own requests and blocks.
//!
//! A batch is only a short cut. Each call that it does not answer makes its own request afterwards,
//! so retries and errors are handled in one place. One invalid call
//! can make its batch fail, but batching pauses only if the members do not serve its route.
//!
//! Invariants:
//! - A batch is sent after all of its calls have begun, so its answers are as current as their own
//!   would be. Enforced by `close`.
//! - A call waits for other calls no longer than the batcher's patience, even if they hang or are
//!   not polled. Tested by `a_hanging_request_delays_later_calls_only_briefly`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use tokio::sync::{oneshot, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use crate::{AskError, lock};

use consortium_api::ProblemCode;

/// The most calls in one batch, which is also the most that members accept.
pub const BATCH_MAX: usize = consortium_api::BATCH_MAX;
/// How long a batch waits for further calls, for each of the client's callers. A longer time
/// saves further requests, but lowers a desk's rate because its processors are then idle.
const GATHER_PER_CALLER: Duration = Duration::from_micros(60);
/// How long batching pauses if the members do not serve its route. Their settings may then differ.
const PAUSE: Duration = Duration::from_secs(60);

/// Counts as present until it is dropped.
pub(crate) type Presence = watch::Receiver<()>;

/// Counts the callers, calls or requests that are present. Clones share the count.
#[derive(Clone, Default)]
pub struct Crowd(watch::Sender<()>);

impl Crowd {
    pub(crate) fn enter(&self) -> Presence {
        self.0.subscribe()
    }

    fn len(&self) -> usize {
        self.0.receiver_count()
    }

    async fn until_empty(&self) {
        self.0.closed().await;
    }
}

/// The result of a batch.
pub struct Answers<A> {
    /// The answer to each call, in order, or fewer if the batch has failed.
    pub each: Vec<Option<A>>,
    /// Whether a member has responded with an error that [`is_about_route`].
    pub lacks_route: bool,
}

pub(crate) type SendBatch<Q, A> = Box<dyn FnOnce(Vec<Q>) -> BoxFuture<'static, Answers<A>> + Send>;

/// Returns whether any other batch would get `error` too. That is so if a proxy or the limits
/// of the client's token do not let batches through.
pub fn is_about_route(error: &AskError) -> bool {
    matches!(error, AskError::Malformed(_))
        || error.has_code(ProblemCode::RateLimited)
        || error.is_access_denied()
        || error.is_proof_withheld()
}

/// Batches the calls of one kind, which have questions of type `Q` and answers of type `A`.
pub struct Batcher<Q, A> {
    /// The longest time for which a call waits for the requests in flight and for announced calls.
    patience: Duration,
    state: Mutex<State<Q, A>>,
    in_flight: Crowd,
    /// The callers that may make a call without announcing it.
    callers: Crowd,
}

struct State<Q, A> {
    /// The batch that new calls join, if it has room.
    open: Option<Batch<Q, A>>,
    /// The calls that have been announced since the last batch opened.
    announced: Crowd,
    was_shared: bool,
    /// When a batch has last answered nothing because members lack its route.
    failed_at: Option<Instant>,
}

type Batch<Q, A> = Arc<Mutex<Vec<(Q, oneshot::Sender<Reply<A>>)>>>;

enum Reply<A> {
    Answer(A),
    /// No other call has joined, and the caller's own request counts as being in flight.
    Alone(Presence),
}

impl<Q: Send + 'static, A: Send + 'static> Batcher<Q, A> {
    /// Creates a batcher whose calls wait for others for at most `patience`.
    pub fn new(patience: Duration, callers: Crowd) -> Arc<Self> {
        Arc::new(Self {
            patience,
            state: Mutex::new(State {
                open: None,
                announced: Crowd::default(),
                was_shared: false,
                failed_at: None,
            }),
            in_flight: Crowd::default(),
            callers,
        })
    }

    /// Makes the next batch wait for a call, until the result is dropped.
    pub(crate) fn announce(&self) -> Presence {
        lock(&self.state).announced.enter()
    }

    /// Returns the answer to `question` from a batch, or else the result of the request `alone`.
    /// The batch is sent with the function `together` of its first call.
    pub async fn ask(
        self: &Arc<Self>,
        question: Q,
        together: SendBatch<Q, A>,
        alone: BoxFuture<'_, A>,
    ) -> A {
        match self.join(question, together).await {
            Ok(Reply::Answer(answer)) => answer,
            Ok(Reply::Alone(_in_flight)) => alone.await,
            Err(_unanswered) => alone.await,
        }
    }

    fn join(
        self: &Arc<Self>,
        question: Q,
        together: SendBatch<Q, A>,
    ) -> oneshot::Receiver<Reply<A>> {
        let (reply, receiver) = oneshot::channel();
        let mut state = lock(&self.state);
        if state.failed_at.is_some_and(|at| at.elapsed() < PAUSE) {
            return receiver;
        }

        state.open.take_if(|batch| lock(batch).len() == BATCH_MAX);
        let State {
            open, announced, ..
        } = &mut *state;
        let batch = open.get_or_insert_with(|| {
            let batch = Batch::default();
            let announced = std::mem::take(announced);
            tokio::spawn(Arc::clone(self).send(Arc::clone(&batch), announced, together));
            batch
        });
        lock(batch).push((question, reply));
        receiver
    }

    async fn send(
        self: Arc<Self>,
        batch: Batch<Q, A>,
        announced: Crowd,
        together: SendBatch<Q, A>,
    ) {
        let others = join(self.in_flight.until_empty(), announced.until_empty());
        let _waited = timeout(self.patience, others).await;

        // Even one caller makes several calls at nearly the same time, but on different threads.
        let callers = self.callers.len().min(BATCH_MAX);
        if callers > 1 || callers == 1 && lock(&self.state).was_shared {
            sleep(GATHER_PER_CALLER * callers as u32).await;
        } else {
            yield_now().await;
        }

        let in_flight = self.in_flight.enter();
        let (questions, mut replies) = self.close(&batch);
        if replies.len() < 2 {
            if let Some(reply) = replies.pop() {
                reply.send(Reply::Alone(in_flight)).ok();
            }
            return;
        }

        let answers = together(questions).await;
        if answers.lacks_route && answers.each.iter().all(Option::is_none) {
            lock(&self.state).failed_at = Some(Instant::now());
        }
        for (reply, answer) in replies.into_iter().zip(answers.each) {
            if let Some(answer) = answer {
                reply.send(Reply::Answer(answer)).ok();
            }
        }
    }

    /// Stops calls from joining `batch`, and returns those whose callers are still waiting.
    fn close(&self, batch: &Batch<Q, A>) -> (Vec<Q>, Vec<oneshot::Sender<Reply<A>>>) {
        let mut state = lock(&self.state);
        state.open.take_if(|open| Arc::ptr_eq(open, batch));

        let mut calls = std::mem::take(&mut *lock(batch));
        calls.retain(|(_, reply)| !reply.is_closed());
        state.was_shared = calls.len() > 1;
        calls.into_iter().unzip()
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    const PATIENCE: Duration = Duration::from_millis(50);
    const NO_ROUTE: usize = 99;

    /// Returns the size of the batch that has answered `number`, or 1 if it was asked alone. A
    /// batch answers only even numbers, and with [`NO_ROUTE`] it meets a member without the route.
    async fn ask(batcher: &Arc<Batcher<usize, usize>>, number: usize) -> usize {
        let together = |numbers: Vec<usize>| {
            let answer = |number: &usize| number.is_multiple_of(2).then_some(numbers.len());
            let answers = Answers {
                each: numbers.iter().map(answer).collect(),
                lacks_route: numbers.contains(&NO_ROUTE),
            };
            async { answers }.boxed()
        };
        let alone = async { 1 }.boxed();
        batcher.ask(number, Box::new(together), alone).await
    }

    async fn ask_all(batcher: &Arc<Batcher<usize, usize>>, numbers: &[usize]) -> Vec<usize> {
        join_all(numbers.iter().map(|number| ask(batcher, *number))).await
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_calls_share_batches_and_the_unanswered_ask_alone() {
        let batcher = Batcher::new(PATIENCE, Crowd::default());
        let start = Instant::now();
        assert_eq!(ask(&batcher, 0).await, 1);
        assert_eq!(start.elapsed(), Duration::ZERO);

        assert_eq!(ask_all(&batcher, &[0, 1, 2]).await, [3, 1, 3]);
        let sizes = ask_all(&batcher, &[0; BATCH_MAX + 2]).await;
        assert_eq!(sizes, [&[BATCH_MAX; BATCH_MAX][..], &[2, 2]].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn batching_pauses_only_if_the_members_lack_the_route() {
        let batcher = Batcher::new(PATIENCE, Crowd::default());
        assert_eq!(ask_all(&batcher, &[1, 3]).await, [1, 1]);
        assert_eq!(ask_all(&batcher, &[0, NO_ROUTE]).await, [2, 1]);
        assert_eq!(ask_all(&batcher, &[0, 2]).await, [2, 2]);

        assert_eq!(ask_all(&batcher, &[1, NO_ROUTE]).await, [1, 1]);
        assert_eq!(ask_all(&batcher, &[0, 2]).await, [1, 1]);

        tokio::time::advance(PAUSE).await;
        assert_eq!(ask_all(&batcher, &[0, 2]).await, [2, 2]);
    }

    #[test]
    fn an_error_that_one_call_can_cause_is_not_about_the_route() {
        for (status, code, expected) in [
            (429, ProblemCode::RateLimited, true),
            (410, ProblemCode::Closed, false),
            (422, ProblemCode::Invalid, false),
            (422, ProblemCode::Undeclared, false),
            (503, ProblemCode::NotReady, false),
        ] {
            let error = AskError::Problem(consortium_api::Problem::new(status, code, "", ""));
            assert_eq!(is_about_route(&error), expected, "{error:?}");
        }
        assert!(!is_about_route(&AskError::Silent));
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_waits_for_an_announced_call_but_only_once() {
        let batcher = Batcher::new(PATIENCE, Crowd::default());
        let announcement = batcher.announce();
        let late = async {
            tokio::time::advance(PATIENCE / 2).await;
            drop(announcement);
            ask(&batcher, 2).await
        };
        assert_eq!(join(ask(&batcher, 0), late).await, (2, 2));

        let _never_made = batcher.announce();
        let start = Instant::now();
        assert_eq!([ask(&batcher, 0).await, ask(&batcher, 0).await], [1, 1]);
        assert_eq!(start.elapsed(), PATIENCE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_request_delays_later_calls_only_briefly() {
        let batcher = Batcher::new(PATIENCE, Crowd::default());
        let never = Box::new(|_| pending().boxed());
        let mut hanging = batcher.ask(0, never, pending().boxed()).boxed();
        assert!(timeout(PATIENCE, &mut hanging).await.is_err());

        let start = Instant::now();
        assert_eq!(ask_all(&batcher, &[0, 2]).await, [2, 2]);
        assert_eq!(start.elapsed(), PATIENCE);
    }
}
