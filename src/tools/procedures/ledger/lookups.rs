//! Reads what comes without a proof, such as the membership list, by comparing several members.
//!
//! A member answers only after a quorum has confirmed its state, and a response is accepted if
//! f + 1 members give it. If several members may answer, at least two must agree, even if f is 0.
//! Members execute a block at slightly different times, so they can disagree briefly. The request
//! is therefore repeated for a moment if no response is accepted, or if some member has a newer
//! one.

use std::cmp::Reverse;
use std::time::Duration;

use consortium_api::{Ballots, Membership, Signers};
use consortium_committee::{Height, Sizes};
use consortium_engine_client::{Api, AskError, not_current};
use tokio::time::{Instant, sleep};

use super::{Ledger, RequestError};

/// For how long the members are asked again if one of them has a newer response.
const NEWEST_WITHIN: Duration = Duration::from_secs(1);
/// For how long they are asked again if too few of them agree.
const AGREED_WITHIN: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(50);

impl Ledger {
    /// Returns the newest membership list, with the audit trail if `history` is set.
    pub async fn membership(&self, history: bool) -> Result<Membership, RequestError> {
        let ask = async |api: Api, limit| api.membership(history, limit).await;
        let is_same = |a: &Membership, b: &Membership| {
            let height = b.height;
            Membership {
                height,
                ..a.clone()
            } == *b
        };
        self.agreed(ask, |list| list.height, is_same).await
    }

    /// Like [`Ledger::membership`], but falls back on the list that the members last knew. It is
    /// for a procedure that restores a quorum, or whose member has just lost its seat or its key.
    pub async fn last_known_membership(&self, history: bool) -> Result<Membership, RequestError> {
        match self.membership(history).await {
            Err(error) if error.is_not_current() => {}
            current => return current,
        }

        let ask = async |api: Api, limit| api.last_known_membership(history, limit).await;
        let lists = self.responses(self.every(ask).await)?;
        let newest = self.asks.newest(lists, |list| list.stale.height);
        Ok(newest.expect("a member must have responded").stale)
    }

    /// Like [`Ledger::membership`], for the ballots and the audit trail with their descriptions.
    pub async fn ballots(&self, history: bool) -> Result<Ballots, RequestError> {
        let ask = async |api: Api, limit| api.ballots(history, limit).await;
        let is_same = |a: &Ballots, b: &Ballots| {
            (a.votes_needed, &a.ballots, &a.history) == (b.votes_needed, &b.ballots, &b.history)
                && a.clients == b.clients
        };
        self.agreed(ask, |list| list.height, is_same).await
    }

    /// Returns the newest list of the names and keys of members and their clients.
    pub async fn signers(&self) -> Result<Signers, RequestError> {
        let ask = async |api: Api, limit| api.signers(limit).await;
        let is_same = |a: &Signers, b: &Signers| a.signers == b.signers;
        self.agreed(ask, |list| list.height, is_same).await
    }

    /// Like [`Ledger::signers`], for only the signers that have one of these `names` or keys.
    pub async fn signers_named(&self, names: &[String]) -> Result<Signers, RequestError> {
        let ask = async |api: Api, limit| api.signers_named(names, limit).await;
        let is_same = |a: &Signers, b: &Signers| a.signers == b.signers;
        self.agreed(ask, |list| list.height, is_same).await
    }

    /// Sends the request `ask`, and returns the newest response on which enough members agree.
    /// Fails with `not_current` if there is none.
    pub async fn agreed<T>(
        &self,
        ask: impl AsyncFn(Api, Duration) -> Result<T, AskError> + Copy,
        height: impl Fn(&T) -> Height,
        is_same: impl Fn(&T, &T) -> bool,
    ) -> Result<T, RequestError> {
        let listed = self.apis.len().max(1);
        let genesis = self.genesis.as_ref();
        let founders = genesis.map_or(0, |genesis| genesis.founders.len());
        let tolerated = Sizes::of(listed.max(founders)).f.min(listed - 1);

        let start = Instant::now();
        let mut first_newest = None;
        loop {
            let responses = self.every(ask).await;
            let candidates = responses
                .iter()
                .filter(|response| matches!(response, Ok(_) | Err(AskError::Silent)));
            let faults = tolerated.max(usize::from(candidates.count() > 1));

            let mut answers = self.responses(responses)?;
            answers.sort_by_key(|answer| Reverse(height(answer)));
            let newest = *first_newest.get_or_insert(height(&answers[0]));

            // Accept a response only if f other members returned the same content at the same or a
            // greater height. A lying member therefore cannot make its response win by reporting a
            // greater height.
            let is_backed = |at: &usize| {
                let newer = answers[..*at].iter();
                newer
                    .filter(|answer| is_same(answer, &answers[*at]))
                    .count()
                    >= faults
            };
            let is_late = start.elapsed() >= NEWEST_WITHIN;
            if let Some(at) = (0..answers.len()).find(is_backed) {
                if is_late || height(&answers[at]) >= newest || is_same(&answers[0], &answers[at]) {
                    return Ok(answers.swap_remove(at));
                }
            } else if start.elapsed() >= AGREED_WITHIN {
                return Err(self.unserved(not_current(format!(
                    "the answer has no proof, and fewer than {} members agree on it",
                    faults + 1
                ))));
            }

            sleep(RETRY).await;
        }
    }
}
