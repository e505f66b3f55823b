//! Reads from several members as if they were one reliable server.
//!
//! A member that hangs, lags or is partitioned does not block the caller as long as another one
//! responds. The `hedge` module decides when another member is asked.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consortium_committee::Sizes;

use super::discovery;
use super::hedge::Hedge;
use crate::{Api, AskError, lock};

/// A read-only client for several members of one ledger, with automatic failover.
///
/// Unlike a [`Client`](crate::Client), it needs no key. Clones share what they have learned about
/// the members' response times.
///
/// ```no_run
/// # use std::time::Duration;
/// # use consortium_engine_client::{Api, Members};
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let apis = [Api::new("http://127.0.0.1:7200")?, Api::new("http://127.0.0.1:7201")?];
/// let members = Members::new(apis, Duration::from_secs(30));
/// let request = members.ask(|api, limit| async move { api.value(b"key", false, limit).await });
/// let value = request.await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Members {
    pub(crate) apis: Arc<[Api]>,
    pub(crate) hedge: Arc<Hedge>,
    pub(crate) limit: Duration,
    newest: Arc<Mutex<List>>,
}

#[derive(Clone, Debug)]
struct List {
    apis: Arc<[Api]>,
    hedge: Arc<Hedge>,
}

impl List {
    fn new(apis: Arc<[Api]>) -> Self {
        let hedge = Arc::new(Hedge::new(apis.len()));
        Self { apis, hedge }
    }
}

impl Members {
    /// Creates a client for the members' APIs in `apis`, which are tried in that order at first. A
    /// request fails if no member responds within `limit`.
    pub fn new(apis: impl IntoIterator<Item = Api>, limit: Duration) -> Self {
        // Remove duplicate addresses, so that one member is not counted twice when responses are
        // compared.
        let mut seen = BTreeSet::new();
        let is_new = |api: &Api| seen.insert(api.base().to_owned());
        let list = List::new(apis.into_iter().filter(is_new).collect());

        Self {
            newest: Arc::new(Mutex::new(list.clone())),
            apis: list.apis,
            hedge: list.hedge,
            limit,
        }
    }

    /// Returns a clone for one operation. It has other members if they come from a discovery that
    /// has since found a change.
    pub(crate) fn current(&self) -> Self {
        let mut newest = lock(&self.newest);
        if let Some(apis) = discovery::successors(&newest.apis) {
            *newest = List::new(apis.into());
        }

        let List { apis, hedge } = newest.clone();
        Self {
            apis,
            hedge,
            ..self.clone()
        }
    }

    /// Returns the time after which a request fails.
    pub fn limit(&self) -> Duration {
        self.limit
    }

    /// Returns a clone whose requests fail after `limit`.
    #[must_use]
    pub fn with_limit(&self, limit: Duration) -> Self {
        Self {
            limit,
            ..self.clone()
        }
    }

    /// Returns the APIs of the current members. It returns the same allocation until they change.
    pub fn current_apis(&self) -> Arc<[Api]> {
        self.current().apis
    }

    /// Returns the first successful response to a request, without verifying it.
    ///
    /// The closure `question` sends the request, given one member's API and the remaining time.
    /// Further members are asked if the first one fails, rejects the request or is unusually slow.
    ///
    /// # Errors
    ///
    /// Returns the most informative error of any member, or [`AskError::Silent`] if none responds
    /// in time. A rejection is returned only after the other members have had a chance to succeed.
    pub async fn ask<T, F>(&self, question: impl Fn(Api, Duration) -> F) -> Result<T, AskError>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let Self { apis, hedge, .. } = self.current();
        let asked = |member: usize, limit| question(apis[member].clone(), limit);
        let (_, answer) = hedge.first(self.limit, asked).await?;
        Ok(answer)
    }

    /// Asks all members concurrently, and returns their responses in the order in which the members
    /// were listed. A member that takes much longer than the first gets [`AskError::Silent`].
    /// There is one response for each listed member, even if the ledger has since grown or shrunk.
    pub async fn ask_all<T, F>(
        &self,
        question: impl Fn(Api, Duration) -> F,
    ) -> Vec<Result<T, AskError>>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let asked = |member: usize, limit| question(self.apis[member].clone(), limit);
        self.hedge.until(self.apis.len(), self.limit, asked).await
    }

    /// Like [`Members::ask_all`], but asks the current members, and returns as soon as all but f of
    /// them have answered.
    pub async fn ask_most<T, F>(
        &self,
        question: impl Fn(Api, Duration) -> F,
    ) -> Vec<Result<T, AskError>>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let Self { apis, hedge, .. } = self.current();
        let asked = |member: usize, limit| question(apis[member].clone(), limit);
        let enough = apis.len() - Sizes::of(apis.len().max(1)).f;
        hedge.until(enough, self.limit, asked).await
    }

    /// Returns the answer with the (f + 1)-th greatest `height`, or the lowest if there are fewer
    /// answers.
    ///
    /// The f highest answers are skipped because faulty members may exaggerate. Given more than f
    /// answers, at least one correct member has reached the height of the result.
    pub fn newest<T, K: Ord>(
        &self,
        answers: impl IntoIterator<Item = T>,
        height: impl Fn(&T) -> K,
    ) -> Option<T> {
        let mut answers: Vec<T> = answers.into_iter().collect();
        answers.sort_by_key(|answer| std::cmp::Reverse(height(answer)));

        let liars = Sizes::of(self.current().apis.len().max(1)).f;
        let place = liars.min(answers.len().checked_sub(1)?);
        Some(answers.swap_remove(place))
    }
}
