//! Lets concurrent calls share one request, because a request costs more than what it carries.
//!
//! A call joins the open *batch* and yields to the scheduler once. By the time it runs again, its
//! task has made all the calls that were ready, and the batch is sent. There is no timer, so a call
//! that finds no company is sent at once, and exactly as it would be without the batcher.
//!
//! A batch is only a short cut. Each call that it does not answer makes its own request afterwards,
//! so retries and errors are handled in one place. One invalid call can make its batch fail, but
//! batching pauses only if the members do not serve its route.
//!
//! Invariants:
//! - A batch is sent after all of its calls have begun, so its answers are as current as their own
//!   would be. Enforced by `close`.
//! - No call waits for another one that hangs or is not polled. Tested by
//!   `a_call_that_is_not_polled_delays_no_other`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use consortium_api::ProblemCode;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::{AskError, lock};

/// The most calls in one batch, which is also the most that members accept.
pub const BATCH_MAX: usize = consortium_api::BATCH_MAX;
/// How long batching pauses if the members do not serve its route. Their settings may then differ.
const PAUSE: Duration = Duration::from_secs(60);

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
pub struct Batcher<Q, A>(Mutex<State<Q, A>>);

struct State<Q, A> {
    /// The batch that new calls join, if it has room.
    open: Option<Batch<Q, A>>,
    /// When a batch has last answered nothing because members lack its route.
    failed_at: Option<Instant>,
}

type Call<Q, A> = (Q, oneshot::Sender<A>);
type Batch<Q, A> = Arc<Mutex<Vec<Call<Q, A>>>>;

impl<Q: Send + 'static, A: Send + 'static> Batcher<Q, A> {
    /// Creates a batcher.
    pub fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(State {
            open: None,
            failed_at: None,
        })))
    }

    /// Returns the answer to `question` from a batch, or else the result of the request `alone`.
    /// The batch is sent with the function `together` of one of its calls.
    pub async fn ask(
        self: &Arc<Self>,
        question: Q,
        together: SendBatch<Q, A>,
        alone: BoxFuture<'_, A>,
    ) -> A {
        let (reply, receiver) = oneshot::channel();
        if let Some(batch) = self.join((question, reply)) {
            yield_now().await;
            self.send(self.close(&batch), together);
        }

        match receiver.await {
            Ok(answer) => answer,
            Err(_unanswered) => alone.await,
        }
    }

    /// Adds `call` to the open batch and returns that, unless batching has paused.
    fn join(&self, call: Call<Q, A>) -> Option<Batch<Q, A>> {
        let mut state = lock(&self.0);
        if state.failed_at.is_some_and(|at| at.elapsed() < PAUSE) {
            return None;
        }

        state.open.take_if(|batch| lock(batch).len() == BATCH_MAX);
        let batch = state.open.get_or_insert_default();
        lock(batch).push(call);
        Some(Arc::clone(batch))
    }

    /// Stops calls from joining `batch`, and returns those whose callers are still waiting. It
    /// returns none if another call has closed the batch.
    fn close(&self, batch: &Batch<Q, A>) -> Vec<Call<Q, A>> {
        let mut state = lock(&self.0);
        state.open.take_if(|open| Arc::ptr_eq(open, batch));

        let mut calls = std::mem::take(&mut *lock(batch));
        calls.retain(|(_, reply)| !reply.is_closed());
        calls
    }

    fn send(self: &Arc<Self>, calls: Vec<Call<Q, A>>, together: SendBatch<Q, A>) {
        if calls.len() < 2 {
            return;
        }

        // A separate task sends the batch, because the caller that closed it may not be polled.
        let batcher = Arc::clone(self);
        tokio::spawn(async move {
            let (questions, replies): (Vec<_>, Vec<_>) = calls.into_iter().unzip();
            let answers = together(questions).await;
            if answers.lacks_route && answers.each.iter().all(Option::is_none) {
                lock(&batcher.0).failed_at = Some(Instant::now());
            }

            for (reply, answer) in replies.into_iter().zip(answers.each) {
                if let Some(answer) = answer {
                    reply.send(answer).ok();
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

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
        let batcher = Batcher::new();
        let start = Instant::now();
        assert_eq!(ask(&batcher, 0).await, 1);

        assert_eq!(ask_all(&batcher, &[0, 1, 2]).await, [3, 1, 3]);
        let sizes = ask_all(&batcher, &[0; BATCH_MAX + 2]).await;
        assert_eq!(sizes, [&[BATCH_MAX; BATCH_MAX][..], &[2, 2]].concat());

        // The paused clock advances only if something waits for a timer.
        assert_eq!(start.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn batching_pauses_only_if_the_members_lack_the_route() {
        let batcher = Batcher::new();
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
    async fn a_call_that_is_not_polled_delays_no_other() {
        let batcher = Batcher::new();
        let mut neglected = ask(&batcher, 0).boxed();
        assert_eq!((&mut neglected).now_or_never(), None);

        assert_eq!(ask_all(&batcher, &[0, 2]).await, [3, 3]);
        assert_eq!(neglected.await, 3);
    }
}
