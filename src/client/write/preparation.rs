//! Lets the requests that precede a write share one round trip.
//!
//! A write needs the height, the facts for its checks and, if it has an id, the earlier attempts.
//! None of these depends on another, but they are used by consecutive steps, and some by several.
//! The outermost call therefore begins a *preparation*, which asks ahead and keeps the answers. The
//! steps still ask for what they need, so no check depends on this module.
//!
//! Invariants:
//! - An answer serves only a write that began before it was requested, and only for [`FACTS_AGE`].
//!   Enforced by `current`.
//! - No answer serves a write after that has sent a transaction. Enforced by `forget_answers`.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consortium_blocks::Feature;
use futures_util::future::{BoxFuture, join};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::client::HEIGHT_AGE;
use crate::connect::batcher::Presence;
use crate::{Client, ClientError, Shared, lock};

/// A write that takes longer than this reads its facts again, so that it notices changes.
const FACTS_AGE: Duration = Duration::from_secs(1);

/// The answers to the questions of type `Q`, each in a [`OnceCell`].
type Answers<Q> = BTreeMap<Q, Arc<dyn Any + Send + Sync>>;

struct Preparation {
    began_at: Instant,
    /// It is false in a dry run that is not part of a write.
    will_sign: bool,
    /// The [`Answers`] to each type of question.
    answers: Mutex<BTreeMap<TypeId, Box<dyn Any + Send>>>,
    /// While it is set, the next bundle waits for this write.
    announcement: Mutex<Option<Presence>>,
}

tokio::task_local! {
    /// The preparation of the write that is being polled.
    static PREPARATION: Arc<Preparation>;
}

impl Preparation {
    fn begin(will_sign: bool) -> Arc<Self> {
        Arc::new(Self {
            began_at: Instant::now(),
            will_sign,
            answers: Mutex::default(),
            announcement: Mutex::default(),
        })
    }

    /// Returns the place of the answer to `question`.
    fn answer_to<Q, T>(&self, question: Q) -> Arc<OnceCell<T>>
    where
        Q: Ord + Send + 'static,
        T: Send + Sync + 'static,
    {
        let mut all = lock(&self.answers);
        let answers = all.entry(TypeId::of::<Q>());
        let answers = answers.or_insert_with(|| Box::new(Answers::<Q>::new()));
        let answers = answers.downcast_mut::<Answers<Q>>();
        let answers = answers.expect("answers are stored under the type of their questions");

        let answer = answers.entry(question);
        let answer = answer.or_insert_with(|| Arc::new(OnceCell::<T>::new()));
        let answer = Arc::clone(answer).downcast();
        answer.expect("a question must have one type of answer")
    }
}

impl Client {
    /// Runs `write`, which checks and submits one operation, and meanwhile asks the members for
    /// what signing it will need.
    pub async fn preparing<T>(&self, has_id: bool, write: impl Future<Output = T> + Unpin) -> T {
        if is_preparing() {
            return write.await;
        }

        // A failure is reported by the step that needs the answer.
        let shared = &self.shared;
        let preparation = Preparation::begin(true);
        let _under_way = shared.writes.enter();
        *lock(&preparation.announcement) = has_id.then(|| shared.bundles.announce());

        let began_at = preparation.began_at;
        let ask_ahead = async {
            if has_id {
                let _asked = join(shared.height_for_id(began_at), shared.listed_keys()).await;
            } else {
                let _asked = shared.refresh_height().await;
            }
            pending().await
        };

        tokio::select! {
            biased;
            result = PREPARATION.scope(preparation, write) => result,
            never = ask_ahead => never,
        }
    }
}

impl Shared {
    /// Updates the height for a write with an id that began at `began_at`.
    ///
    /// Earlier formats remember an id only until its expiry, so they need a height that is not
    /// lower than the one that another machine's attempt has used.
    pub(super) async fn height_for_id(
        self: &Arc<Self>,
        began_at: Instant,
    ) -> Result<(), ClientError> {
        let genesis = self.rules.genesis();
        if genesis.is_some_and(|genesis| genesis.rules().has(Feature::LastingIds)) {
            return self.refresh_height().await;
        }
        self.ask_height_since(began_at).await
    }
}

/// Returns the time after which the height for the current write must have been requested.
pub(super) fn height_needed_since() -> Instant {
    current(HEIGHT_AGE).map_or_else(Instant::now, |preparation| preparation.began_at)
}

/// Returns the time after which the facts for the current write must have been requested.
pub fn facts_needed_since() -> Instant {
    current(FACTS_AGE).map_or_else(Instant::now, |preparation| preparation.began_at)
}

/// Lets the `steps` of a write that is not submitted yet share their facts.
pub async fn sharing_facts<T>(steps: impl Future<Output = T> + Unpin) -> T {
    let preparation = current(FACTS_AGE).unwrap_or_else(|| Preparation::begin(false));
    PREPARATION.scope(preparation, steps).await
}

/// Returns the current write's answer to `question`, and runs `ask` only if it has none.
pub async fn ask_once<Q, T, E>(question: Q, ask: BoxFuture<'_, Result<T, E>>) -> Result<T, E>
where
    Q: Ord + Send + 'static,
    T: Clone + Send + Sync + 'static,
{
    let Some(preparation) = current(FACTS_AGE) else {
        return ask.await;
    };

    let answer = preparation.answer_to(question);
    answer.get_or_try_init(|| ask).await.cloned()
}

/// Runs `requests` beside the current write, which will find their answers. It does nothing in a
/// dry run, which has no later steps.
pub fn ask_ahead(requests: BoxFuture<'static, ()>) {
    if let Some(preparation) = current(FACTS_AGE)
        && preparation.will_sign
    {
        tokio::spawn(PREPARATION.scope(preparation, requests));
    }
}

/// Returns whether the caller is a step of a write, and not of a dry run that stands alone.
pub fn will_sign() -> bool {
    PREPARATION.try_with(|preparation| preparation.will_sign) == Ok(true)
}

/// Stops bundles from waiting for the current write, because it is being sent or must wait itself.
pub fn withdraw_announcement() {
    let withdraw = |preparation: &Arc<Preparation>| lock(&preparation.announcement).take();
    PREPARATION.try_with(withdraw).ok();
}

/// Returns whether the caller is a step of a write or of a dry run.
pub fn is_preparing() -> bool {
    PREPARATION.try_with(|_| ()).is_ok()
}

/// Makes the current write ask again, because it knows that the ledger has changed.
pub fn forget_answers() {
    if let Some(preparation) = current(FACTS_AGE) {
        lock(&preparation.answers).clear();
    }
}

fn current(age_max: Duration) -> Option<Arc<Preparation>> {
    let preparation = PREPARATION.try_with(Arc::clone).ok()?;
    (preparation.began_at.elapsed() < age_max).then_some(preparation)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks for the records, whose answer would now be `newest`.
    async fn ask(newest: Result<u32, ()>) -> Result<u32, ()> {
        ask_once("records", Box::pin(async move { newest })).await
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_serves_one_write_until_it_sends_or_takes_too_long() {
        let write = async {
            assert_eq!(ask(Err(())).await, Err(()));
            assert_eq!(ask(Ok(1)).await, Ok(1));
            assert_eq!(ask(Ok(2)).await, Ok(1));

            forget_answers();
            assert_eq!(ask(Ok(3)).await, Ok(3));

            let other_write = PREPARATION.scope(Preparation::begin(true), ask(Ok(4)));
            assert_eq!(other_write.await, Ok(4));

            tokio::time::advance(FACTS_AGE).await;
            assert_eq!(ask(Ok(5)).await, Ok(5));
        };
        PREPARATION.scope(Preparation::begin(true), write).await;
        assert_eq!(ask(Ok(6)).await, Ok(6));
    }
}
