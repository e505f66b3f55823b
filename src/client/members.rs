//! Several members as one that answers: how programs and verbs read the ledger.
//!
//! In: addresses of members, questions. Out: answers; events without an end. Holds: one member that
//! is frozen, cut off, damaged or behind keeps no caller waiting that has another one to ask.
//! Elsewhere: when another is asked (`hedge`), events (`tail`), what an answer proves (`rules`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::events::EventStream;
use super::hedge::Hedge;
use super::tail::{Source, Tail};
use super::transport::{Api, AskError, Asked};
use crate::api::EventFilter;
use crate::committee::Sizes;
use crate::crypto::Digest;

/// The doors of several members of one ledger. Clones share what was learned of them.
///
/// ```no_run
/// # use std::time::Duration;
/// # use consortium::client::{Api, Members};
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let doors = [Api::new("http://127.0.0.1:7200")?, Api::new("http://127.0.0.1:7201")?];
/// let members = Members::new(doors, Duration::from_secs(30));
/// let asked = members.ask(|api, limit| async move { api.value(b"key", false, limit).await });
/// let value = asked.await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Members {
    pub(super) doors: Arc<[Api]>,
    pub(super) hedge: Arc<Hedge>,
    pub(super) limit: Duration,
}

impl Members {
    /// Members that are asked through `doors`, the first of them first; a question that nobody
    /// answers is given up after `limit`.
    pub fn new(doors: impl IntoIterator<Item = Api>, limit: Duration) -> Self {
        // An address that is listed twice must not confirm its own responses.
        let mut seen = BTreeSet::new();
        let is_new = |api: &Api| seen.insert(api.base().to_owned());
        let doors: Arc<[Api]> = doors.into_iter().filter(is_new).collect();
        Self {
            hedge: Arc::new(Hedge::new(doors.len())),
            doors,
            limit,
        }
    }

    /// The first answer to `question`, which is put to one member, and to another beside it when
    /// that one is silent for longer than answers take, fails, or says no.
    ///
    /// Errors: what the members said, a refusal before a failure; [`AskError::Silent`] after the
    /// limit. A refusal stands once the others had time to say otherwise.
    pub async fn ask<T, F>(&self, question: impl Fn(Api, Duration) -> F) -> Result<T, AskError>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let asked = |member: usize, limit| question(self.doors[member].clone(), limit);
        let (_, answer) = self.hedge.first(self.limit, asked).await?;
        Ok(answer)
    }

    /// What each member answers to `question`, in the order of the doors, asked side by side. Who
    /// is silent well after the first answer is [`AskError::Silent`].
    pub async fn ask_all<T, F>(
        &self,
        question: impl Fn(Api, Duration) -> F,
    ) -> Vec<Result<T, AskError>>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let asked = |member: usize, limit| question(self.doors[member].clone(), limit);
        self.hedge.every(self.limit, asked).await
    }

    /// Like [`Members::ask_all`], but returns as soon as all but f members have answered.
    pub(crate) async fn ask_most<T, F>(
        &self,
        question: impl Fn(Api, Duration) -> F,
    ) -> Vec<Result<T, AskError>>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let asked = |member: usize, limit| question(self.doors[member].clone(), limit);
        let enough = self.doors.len() - Sizes::of(self.doors.len().max(1)).f;
        self.hedge.until(enough, self.limit, asked).await
    }

    /// Every executed transaction from ledger sequence `from` on, past and to come, from whichever
    /// member has the next one. The events are that member's word unless you call
    /// [`Tail::verified`].
    pub fn events(&self, from: u64) -> Tail {
        Tail::new(
            Arc::new(self.clone()),
            Arc::clone(&self.hedge),
            from,
            self.limit,
        )
    }

    /// The answer that stands highest, by `height`, when as many are passed over as may lie about
    /// it: one that is correct stands there, or above.
    pub fn newest<T, K: Ord>(
        &self,
        answers: impl IntoIterator<Item = T>,
        height: impl Fn(&T) -> K,
    ) -> Option<T> {
        let mut answers: Vec<T> = answers.into_iter().collect();
        answers.sort_by_key(|answer| std::cmp::Reverse(height(answer)));
        let liars = Sizes::of(self.doors.len().max(1)).f;
        let place = liars.min(answers.len().checked_sub(1)?);
        Some(answers.swap_remove(place))
    }
}

impl Source for Members {
    fn open(&self, member: usize, from: u64, filter: EventFilter) -> Asked<'_, EventStream> {
        Box::pin(async move { self.doors[member].chosen_events(from, &filter).await })
    }

    fn executed(&self, member: usize, limit: Duration) -> Asked<'_, u64> {
        Box::pin(async move { Ok(self.doors[member].status(limit).await?.tip.sequence) })
    }

    fn chain(&self, member: usize, limit: Duration) -> Asked<'_, Digest> {
        Box::pin(async move { Ok(self.doors[member].status(limit).await?.member.chain) })
    }

    fn doors(&self) -> &[Api] {
        &self.doors
    }
}
