//! The task that takes all waiting writes through the steps together.
//!
//! A request to the members costs more than what it carries, so a batch should be as large as
//! possible. The task therefore begins the next one only when the members have answered, because
//! its writes would have to wait until then anyway. No step waits for a timer.
//!
//! Callers that were answered together return one after another, so the first would have a block
//! to itself while the others waited. A batch therefore takes in the *latecomers* that have arrived
//! during its reads, if they make it half as large again. They get facts of their own.
//!
//! The task waits only for the requests that a batch shares. A write that needs a request of its
//! own, for example to add up a private total, continues in another task and holds up no later
//! batch.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use consortium_engine_client::unstable::{lock, next_result};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join, join_all};
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;

use super::facts::BatchFacts;
use super::steps::{self, Built, Step};
use super::{Attempt, Outcome};
use crate::entries::{Checked, Error};
use crate::{Client, ClientError};

/// The most writes in one batch. Planning that many keeps a thread busy for about 0.1 seconds.
const WRITES_MAX: usize = 1024;

type Reply = oneshot::Sender<Result<Outcome, Error>>;

/// The writes that wait for the next batch. Each has a caller, so there are no more than those.
#[derive(Default)]
pub(super) struct Queue(Mutex<State>);

#[derive(Default)]
struct State {
    waiting: VecDeque<Waiting>,
    has_task: bool,
}

struct Waiting {
    attempt: Attempt,
    reply: Reply,
}

/// A write that has been built, and is yet to be tried or sent.
struct Ready {
    built: Built,
    reply: Reply,
}

/// The one task of a queue. It exists only while there are writes.
struct Task {
    queue: Arc<Queue>,
    has_ended: bool,
}

impl Queue {
    /// Takes `attempt` through the next batch.
    pub(super) async fn run(self: &Arc<Self>, attempt: Attempt) -> Result<Outcome, Error> {
        let (reply, outcome) = oneshot::channel();
        let had_task = {
            let mut state = lock(&self.0);
            state.waiting.push_back(Waiting { attempt, reply });
            std::mem::replace(&mut state.has_task, true)
        };

        if !had_task {
            let task = Task {
                queue: Arc::clone(self),
                has_ended: false,
            };
            // The scheduler would otherwise interrupt a large batch as if it were waiting.
            tokio::spawn(unconstrained(task.run().boxed()));
        }
        outcome.await.map_err(|_| ClientError::Closed)?
    }
}

impl State {
    /// Removes up to `count_max` writes whose callers have not given up.
    fn take(&mut self, count_max: usize) -> Vec<Waiting> {
        let mut writes = Vec::new();
        while writes.len() < count_max
            && let Some(write) = self.waiting.pop_front()
        {
            if !write.reply.is_closed() {
                writes.push(write);
            }
        }
        writes
    }
}

impl Task {
    async fn run(mut self) {
        while let Some(batch) = self.take_batch() {
            let writer = batch[0].attempt.request.entries.writer.as_ref();
            let client = writer.expect("a request must have a writer").client.clone();

            let mut count = batch.len();
            let mut ready = build_all(&client, batch).await;
            while let Some(latecomers) = self.take_latecomers(count) {
                count += latecomers.len();
                ready.extend(build_all(&client, latecomers).await);
            }
            let has_sent = try_and_send(ready).await;

            let has_room = lock(&self.queue.0).waiting.len() < WRITES_MAX;
            if has_sent && has_room {
                next_result(&client).await;
            } else {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns the next batch, or else ends the task.
    fn take_batch(&mut self) -> Option<Vec<Waiting>> {
        let mut state = lock(&self.queue.0);
        let batch = state.take(WRITES_MAX);
        if batch.is_empty() {
            state.has_task = false;
            self.has_ended = true;
            return None;
        }
        Some(batch)
    }

    /// Returns the waiting writes if they should join a batch of `count`. The batch grows by half
    /// each time, which limits how long its first write can be held up.
    fn take_latecomers(&self, count: usize) -> Option<Vec<Waiting>> {
        let mut state = lock(&self.queue.0);
        if 2 * state.waiting.len() < count {
            return None;
        }
        let latecomers = state.take(WRITES_MAX - count);
        (!latecomers.is_empty()).then_some(latecomers)
    }
}

/// If the task panics or its runtime ends, the waiting writes fail and a later one starts another.
impl Drop for Task {
    fn drop(&mut self) {
        if !self.has_ended {
            let abandoned = std::mem::take(&mut *lock(&self.queue.0));
            drop(abandoned);
        }
    }
}

/// Reads the facts of `batch`, and builds its writes.
async fn build_all(client: &Client, batch: Vec<Waiting>) -> Vec<Option<Ready>> {
    let (facts, guarded) = read_facts(client, &batch).await;
    let facts = Arc::new(facts);

    let mut builds = Vec::new();
    for (Waiting { attempt, reply }, guarded) in batch.into_iter().zip(guarded) {
        let build = steps::build(attempt, Arc::clone(&facts), guarded);
        builds.push(build.map(|step| advance(step, reply)).boxed());
    }

    let (ready, slow) = start_all(builds);
    if !slow.is_empty() {
        tokio::spawn(unconstrained(join_all(slow).then(try_and_send).boxed()));
    }
    ready
}

/// Reads the facts of `batch` in one round trip, and returns them with what the guard has found
/// for each write.
async fn read_facts(
    client: &Client,
    batch: &[Waiting],
) -> (BatchFacts, Vec<Result<Option<Checked>, ClientError>>) {
    let requests = Vec::from_iter(batch.iter().map(|write| &*write.attempt.request));
    let mut facts = BatchFacts::new(client);
    let guard = facts.client().clone();
    let has_id = requests.iter().any(|request| request.id.is_some());
    let id_began_at = has_id.then(|| facts.since());

    // The guard comes last, because it hands its query to another task, which may send it at once.
    let reads = join(
        facts.read_ahead(&requests).boxed(),
        steps::guard_all(&guard, &requests).boxed(),
    );
    let ((), guarded) = client.shared.beside_survey(id_began_at, reads).await;
    (facts, guarded)
}

/// Tries the writes that need a dry run together, and sends those that remain together. Returns
/// whether any is on its way now.
async fn try_and_send(writes: Vec<Option<Ready>>) -> bool {
    let mut trials = Vec::new();
    for Ready { built, reply } in writes.into_iter().flatten() {
        trials.push(steps::try_first(built).map(|step| advance(step, reply)));
    }

    let mut sends = Vec::new();
    for ready in join_all(trials).await.into_iter().flatten() {
        sends.push(send(ready).boxed());
    }

    let (_, on_their_way) = start_all(sends);
    if on_their_way.is_empty() {
        return false;
    }
    tokio::spawn(unconstrained(join_all(on_their_way)));
    true
}

async fn send(Ready { built, mut reply }: Ready) {
    let outcome = tokio::select! {
        biased;
        () = reply.closed() => return,
        outcome = steps::send(built) => outcome,
    };
    reply.send(outcome).ok();
}

/// Returns the write if it continues after `step`, and otherwise tells its caller how it has ended.
fn advance(step: Result<Step, Error>, reply: Reply) -> Option<Ready> {
    let outcome = match step {
        Ok(Step::Continue(built)) => return Some(Ready { built, reply }),
        Ok(Step::End(outcome)) => Ok(outcome),
        Err(error) => Err(error),
    };

    // The caller may have stopped waiting.
    reply.send(outcome).ok();
    None
}

/// Runs each of `futures` in turn until it has to wait. Returns the results of those that have
/// ended, and the others.
fn start_all<T>(futures: Vec<BoxFuture<'static, T>>) -> (Vec<T>, Vec<BoxFuture<'static, T>>) {
    let mut ended = Vec::new();
    let mut waiting = Vec::new();
    for mut future in futures {
        match (&mut future).now_or_never() {
            Some(result) => ended.push(result),
            None => waiting.push(future),
        }
    }
    (ended, waiting)
}
