//! Hedged reads, so that one slow or lagging member does not delay or fail a request.
//!
//! The approach is from Dean and Barroso, "The Tail at Scale" (2013). A request first goes to the
//! member that responded last. If that member fails or takes unusually long, the request also goes
//! to the next one, and the first success wins.
//!
//! A rejection such as 404 is not final at once, because the member may only be lagging. All other
//! members are then asked, and the rejection is returned only if none of them succeeds soon.
//! A member that denies access is only skipped (see `denial`).

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use consortium_util::Backoff;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::AskError;
use super::denial::Denials;
use super::lock;

/// The delay before a second member is asked, until a response time has been measured. The delay
/// doubles for each further member.
const FIRST_WAIT: Duration = Duration::from_millis(100);
/// The minimum delay before a second member is asked, so that jitter on a fast network does not
/// cause extra requests.
const WAIT_MIN: Duration = Duration::from_millis(50);
/// The maximum delay before a second member is asked.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// A request waits at least this long, counted from its start, before it gives up on members that
/// have not responded.
const OTHERS_WAIT_MIN: Duration = Duration::from_millis(350);
/// A member counts as slow if its response time exceeds that of other members by this factor.
const SLOW_FACTOR: u32 = 4;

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
pub(super) struct Hedge {
    count: usize,
    learned: Mutex<Learned>,
}

impl Hedge {
    /// Creates the state for hedged requests to `count` members. Member 0 is asked first.
    pub(super) fn new(count: usize) -> Self {
        Self {
            count,
            learned: Mutex::default(),
        }
    }

    /// Returns the number of members.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Returns the first successful response and the member that gave it. The closure `question`
    /// sends the request, given a member and the remaining time.
    ///
    /// If no member succeeds within `limit`, returns the most informative error (see [`weight`]).
    pub(super) async fn first<T, F>(
        &self,
        limit: Duration,
        question: impl Fn(usize, Duration) -> F,
    ) -> Result<(usize, T), AskError>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let start = Instant::now();
        let mut round = Round::new(self.order(), self.wait(), start + limit);
        let mut asks = FuturesUnordered::new();
        loop {
            while let Some(member) = round.next(Instant::now()) {
                let asked = Instant::now();
                let answer = question(member, round.deadline.saturating_duration_since(asked));
                asks.push(async move { (member, asked, answer.await) });
            }
            tokio::select! {
                biased;
                Some((member, asked, answer)) = asks.next(), if !asks.is_empty() => match answer {
                    Ok(answer) => {
                        self.answered(member, asked.elapsed());
                        return Ok((member, answer));
                    }
                    Err(error) => round.on_error(error, start, asked.elapsed()),
                },
                () = sleep_until(round.next_at), if !round.waiting.is_empty() => {}
                () = sleep_until(round.ends_at), if !asks.is_empty() => break,
                else => break,
            }
        }
        Err(round.denials.conclude(self.count, round.best_error))
    }

    /// Asks all members concurrently, and returns their responses in member order. Once one member
    /// has succeeded, waits only briefly for the others (see [`others_until`]).
    pub(super) async fn every<T, F>(
        &self,
        limit: Duration,
        question: impl Fn(usize, Duration) -> F,
    ) -> Vec<Result<T, AskError>>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        self.until(self.count, limit, question).await
    }

    /// Like [`Hedge::every`], but returns as soon as `enough` members have succeeded.
    pub(super) async fn until<T, F>(
        &self,
        enough: usize,
        limit: Duration,
        question: impl Fn(usize, Duration) -> F,
    ) -> Vec<Result<T, AskError>>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let start = Instant::now();
        let (deadline, mut ends_at) = (start + limit, start + limit);
        let ask = |member| {
            let answer = question(member, limit);
            async move { (member, answer.await) }
        };
        let mut asks: FuturesUnordered<_> = (0..self.count).map(ask).collect();
        let mut answers: Vec<_> = (0..self.count).map(|_| Err(AskError::Silent)).collect();
        loop {
            tokio::select! {
                biased;
                Some((member, answer)) = asks.next(), if !asks.is_empty() => {
                    if answer.is_ok() && ends_at == deadline {
                        self.answered(member, start.elapsed());
                        ends_at = others_until(start, start.elapsed()).min(deadline);
                    }
                    answers[member] = answer;
                    if answers.iter().flatten().count() >= enough {
                        return answers;
                    }
                }
                () = sleep_until(ends_at), if !asks.is_empty() => return answers,
                else => return answers,
            }
        }
    }

    /// Prefers the next member if `member` is currently the preferred one.
    pub(super) fn pass_over(&self, member: usize) {
        let mut learned = self.learned();
        if learned.preferred == member {
            learned.preferred = (member + 1) % self.count.max(1);
        }
    }

    /// Moves `member` to the end of the order in which members are asked.
    pub(super) fn ask_last(&self, member: usize) {
        self.learned().preferred = (member + 1) % self.count.max(1);
    }

    fn answered(&self, member: usize, took: Duration) {
        self.learned().preferred = member;
        self.measured(took);
    }

    /// Records how long an answer took.
    pub(super) fn measured(&self, took: Duration) {
        let mut learned = self.learned();
        learned.mean = Some(match learned.mean {
            None => took,
            Some(mean) => (mean * 7 + took) / 8,
        });
    }

    /// Returns the members in the order in which they are asked.
    pub(super) fn order(&self) -> VecDeque<usize> {
        let first = self.learned().preferred;
        let order = (0..self.count).map(|step| (first + step) % self.count);
        order.collect()
    }

    /// Returns how long to wait for a member before asking another one too.
    pub(super) fn wait(&self) -> Duration {
        match self.learned().mean {
            None => FIRST_WAIT,
            Some(mean) => (mean * SLOW_FACTOR).clamp(WAIT_MIN, WAIT_MAX),
        }
    }

    fn learned(&self) -> MutexGuard<'_, Learned> {
        lock(&self.learned)
    }
}

/// Returns the deadline for the remaining members once one member has responded. `took` is that
/// member's response time, and `start` is when the request began.
pub(super) fn others_until(start: Instant, took: Duration) -> Instant {
    (start + OTHERS_WAIT_MIN).max(Instant::now() + took * SLOW_FACTOR)
}

/// The state of one hedged request.
struct Round {
    /// The members that have not been asked yet.
    waiting: VecDeque<usize>,
    /// The hedging delay: after asking a member, the client waits this long before it also asks
    /// another.
    wait: Backoff,
    /// When the next member is asked.
    next_at: Instant,
    deadline: Instant,
    /// When to give up. This starts as `deadline`, and is brought forward if a member rejects the
    /// request.
    ends_at: Instant,
    /// The most informative error so far.
    best_error: Option<AskError>,
    denials: Denials,
}

impl Round {
    fn new(waiting: VecDeque<usize>, wait: Duration, deadline: Instant) -> Self {
        let now = Instant::now();
        Self {
            waiting,
            wait: Backoff::new(wait, deadline.saturating_duration_since(now)),
            next_at: now,
            deadline,
            ends_at: deadline,
            best_error: None,
            denials: Denials::default(),
        }
    }

    /// Returns the next member to ask, if it is time to ask another one.
    fn next(&mut self, now: Instant) -> Option<usize> {
        let is_rejected = self.best_error.as_ref().is_some_and(AskError::is_rejection);
        if now < self.next_at && !is_rejected {
            return None;
        }
        let member = self.waiting.pop_front()?;
        self.next_at = now + self.wait.next_delay();
        Some(member)
    }

    /// Records a member's error, given its response time (`took`) and the request's start time. The
    /// next member is then asked at once. After a rejection, all remaining members are asked.
    fn on_error(&mut self, error: AskError, start: Instant, took: Duration) {
        self.next_at = Instant::now();
        if self.denials.note(&error) {
            return;
        }
        if error.is_rejection() && self.ends_at == self.deadline {
            self.ends_at = others_until(start, took).min(self.deadline);
        }
        if self
            .best_error
            .as_ref()
            .is_none_or(|best_error| weight(&error) > weight(best_error))
        {
            self.best_error = Some(error);
        }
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
