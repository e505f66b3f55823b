//! Asks whether ids are unused under former keys, in one request for all concurrent writes.
//!
//! A name's former keys matter for as long as the ledger exists, so this question comes before
//! nearly every write with an id. It is only a short cut. Whenever the answer is not clear, the
//! write looks its id up by itself.

use std::sync::Arc;

use consortium_api::IdOfKey;
use consortium_crypto::PublicKey;
use futures_util::FutureExt;
use hyper::Method;
use tokio::time::Instant;

use super::former_keys::Support;
use crate::connect::batcher::{Answers, Batcher};
use crate::connect::member_api::json_body;
use crate::{AskError, Shared, sequence_of};

/// The questions that are waiting to be sent. Each has the names of one id under some former keys.
pub(crate) type Questions = Arc<Batcher<Vec<IdOfKey>, bool>>;

impl Shared {
    /// Returns whether a correct member says that none of `keys` has used `id`.
    pub(super) async fn is_unused_by(
        self: &Arc<Self>,
        keys: Vec<PublicKey>,
        id: &str,
        start: Instant,
    ) -> bool {
        let name = |key: PublicKey| IdOfKey::new(key, sequence_of(&key, id));
        let names = Vec::from_iter(keys.into_iter().map(name));

        let shared = Arc::clone(self);
        let together = move |questions| {
            let unused = shared.are_unused(questions, start);
            let answers = unused.map(|unused| Answers {
                each: unused.into_iter().map(Some).collect(),
                lacks_route: false,
            });
            answers.boxed()
        };
        let own = vec![names.clone()];
        let alone = Arc::clone(self).are_unused(own, start);
        let alone = alone.map(|unused| unused == [true]).boxed();
        self.unused_ids.ask(names, Box::new(together), alone).await
    }

    #[crate::compiled_once]
    async fn are_unused(
        self: Arc<Self>,
        questions: Vec<Vec<IdOfKey>>,
        start: Instant,
    ) -> Vec<bool> {
        let members = self.known_members();
        let apis = members.transport.doors();
        let names = &questions.concat();
        let ask = |member: usize, limit| async move {
            let Some(api) = apis.get(member) else {
                return Ok(Vec::<bool>::new());
            };
            let used = api.upload(Method::POST, "/v1/used-ids", json_body(names), limit);
            match used.await {
                // An earlier release or a proxy lacks the route. Such an answer clears no id.
                Err(AskError::Problem(problem)) if !problem.passes() => Ok(Vec::new()),
                Err(AskError::Malformed(_)) => Ok(Vec::new()),
                answer => answer,
            }
        };

        let Ok(poll) = self.poll(&members, start, ask, |_| false).await else {
            return vec![false; questions.len()];
        };

        let mut unused = Vec::new();
        let mut first = 0;
        for question in &questions {
            let range = first..first + question.len();
            let may_be_used = |answer: &Vec<bool>| {
                let used = answer.get(range.clone());
                used.is_none_or(|used| used.contains(&true))
            };
            unused.push(poll.support(may_be_used) == Support::Refuted);
            first = range.end;
        }
        unused
    }
}
