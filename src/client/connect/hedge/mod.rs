//! Hedged reads, so that one slow or lagging member does not delay or fail a request.
//!
//! A request first goes to the member that responded last. If that member fails or takes unusually
//! long, the request also goes to the next one, and the first success wins.
//!
//! A rejection such as 404 is not final at once, because the member may only be lagging. All other
//! members are then asked, and the rejection is returned only if none of them succeeds soon.
//! A member that denies access is only skipped (see `denial`).

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use consortium_api::ProblemCode;
use consortium_committee::Sizes;

use super::denial::Denials;
use super::gather::{Next, Patience, Plan, Response, SLOW_FACTOR, gather};
use crate::AskError;
use crate::lock;

/// The delay before a second member is asked, until a response time has been measured. The delay
/// doubles for each further member.
const FIRST_WAIT: Duration = Duration::from_millis(100);
/// The minimum delay before a second member is asked, so that jitter on a fast network does not
/// cause extra requests.
const WAIT_MIN: Duration = Duration::from_millis(50);
/// The maximum delay before a second member is asked.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a member may take to serve a closed key, which is as long as its server allows a read.
const ARCHIVE_WAIT: Duration = Duration::from_secs(10);

/// What the client has learned from earlier requests: which member to ask first, and how long
/// responses take.
#[derive(Debug, Default)]
struct Learned {
    /// The member that is asked first.
    preferred: usize,
    /// The moving average of response times.
    mean: Option<Duration>,
}

/// Sends hedged requests to the members `0..count`.
#[derive(Debug)]
pub struct Hedge {
    count: usize,
    learned: Mutex<Learned>,
}

impl Hedge {
    /// Creates the state for hedged requests to `count` members. Member 0 is asked first.
    pub(crate) fn new(count: usize) -> Self {
        Self {
            count,
            learned: Mutex::default(),
        }
    }

    /// Returns the number of members.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Returns the first successful response and the member that gave it. The closure `question`
    /// sends the request, given a member and the remaining time.
    ///
    /// If no member succeeds within `limit`, returns the most informative error (see `weight`).
    pub async fn first<T, F>(
        &self,
        limit: Duration,
        question: impl Fn(usize, Duration) -> F,
    ) -> Result<(usize, T), AskError>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let mut found = None;
        let mut best_error = None;
        let mut denials = Denials::default();
        let mut rejections = 0;
        let mut closed = 0;

        let rule = |response: Response<T>| {
            match response.result {
                Ok(answer) => {
                    self.answered(response.member, response.took);
                    found = Some((response.member, answer));
                    return Next::Done;
                }
                Err(error) if denials.note(&error) => {}
                Err(error) => {
                    // A faulty member can send any code with any status.
                    if error.is_rejection() {
                        rejections += 1;
                        closed += usize::from(error.has_code(ProblemCode::Closed));
                    }
                    if best_error.as_ref().map(weight) < Some(weight(&error)) {
                        best_error = Some(error);
                    }
                }
            }

            let in_flight = if rejections == 0 { 1 } else { self.count };
            // However many members lack a closed key, the last one may be reading its archive.
            let patience = match rejections - closed {
                0 if closed > 0 => Patience::For(ARCHIVE_WAIT),
                others => self.patience_after(others),
            };
            Next::Ask(in_flight, patience)
        };

        gather(self.plan(1, limit), question, rule).await;
        found.ok_or_else(|| denials.conclude(self.count, best_error))
    }

    /// Asks all members concurrently until `enough` have succeeded, and returns their responses in
    /// member order. Once f + 1 members have succeeded, waits only briefly for the others.
    pub(crate) async fn until<T, F>(
        &self,
        enough: usize,
        limit: Duration,
        question: impl Fn(usize, Duration) -> F,
    ) -> Vec<Result<T, AskError>>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let mut answers: Vec<_> = (0..self.count).map(|_| Err(AskError::Silent)).collect();
        let mut successes = 0;

        let rule = |response: Response<T>| {
            if response.result.is_ok() && successes == 0 {
                self.answered(response.member, response.took);
            }
            successes += usize::from(response.result.is_ok());
            answers[response.member] = response.result;

            if successes >= enough {
                return Next::Done;
            }
            Next::AskAll(self.patience_after(successes))
        };

        gather(Plan::all(0..self.count, limit), question, rule).await;
        answers
    }

    /// Returns how long to wait for other members after this many unproved `answers`.
    fn patience_after(&self, answers: usize) -> Patience {
        match answers {
            0 => Patience::Full,
            few if few <= Sizes::of(self.count).f => Patience::Long,
            _ => Patience::Brief,
        }
    }

    /// Prefers the next member if `member` is currently the preferred one.
    pub(crate) fn pass_over(&self, member: usize) {
        let mut learned = self.learned();
        if learned.preferred == member {
            learned.preferred = (member + 1) % self.count.max(1);
        }
    }

    /// Moves `member` to the end of the order in which members are asked.
    pub(crate) fn ask_last(&self, member: usize) {
        self.learned().preferred = (member + 1) % self.count.max(1);
    }

    fn answered(&self, member: usize, took: Duration) {
        self.learned().preferred = member;
        self.measured(took);
    }

    /// Records how long an answer took.
    pub(crate) fn measured(&self, took: Duration) {
        let mut learned = self.learned();
        learned.mean = Some(match learned.mean {
            None => took,
            Some(mean) => (mean * 7 + took) / 8,
        });
    }

    /// Returns a plan that starts with `in_flight` members, of which the preferred one is first.
    pub(crate) fn plan(&self, in_flight: usize, limit: Duration) -> Plan {
        let Learned { preferred, mean } = *self.learned();
        let delay = |mean: Duration| (mean * SLOW_FACTOR).clamp(WAIT_MIN, WAIT_MAX);
        Plan {
            in_flight,
            hedge_delay: mean.map_or(FIRST_WAIT, delay),
            ..Plan::all((preferred..self.count).chain(0..preferred), limit)
        }
    }

    fn learned(&self) -> MutexGuard<'_, Learned> {
        lock(&self.learned)
    }
}

/// Ranks errors by how informative they are. A rejection ranks above a temporary failure, and both
/// rank above a timeout or a broken connection.
fn weight(error: &AskError) -> u8 {
    match error {
        // "Pruned" or "forgotten" says more than "not found".
        AskError::Problem(problem) if problem.status == 410 => 5,
        AskError::Problem(_) if error.is_rejection() => 4,
        AskError::Problem(_) => 3,
        AskError::Malformed(_) => 2,
        AskError::Silent => 1,
        AskError::Broken(_) => 0,
    }
}

#[cfg(test)]
mod tests;
