//! One question to several members: a silent one costs a moment, and a wrong no costs nothing.
//!
//! Source: Dean and Barroso, 'The tail at scale' (2013), hedged requests.
//! In: a question, by member. Out: the first answer, or what all of them say. Holds: the member
//! that answered last is asked first; another is asked beside it once it is silent for longer than
//! answers take, or says no; a no counts only when the others had time to say otherwise.
//! Elsewhere: whom and what is asked (`members`), submissions (`route`).

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::transport::AskError;

/// Until a second member is asked, before anything was measured; then it doubles.
const FIRST_WAIT: Duration = Duration::from_millis(100);
/// No measured wait is shorter.
const WAIT_LEAST: Duration = Duration::from_millis(50);
/// No measured wait is longer.
const WAIT_MOST: Duration = Duration::from_secs(1);
/// What a question may take at least before silent members are passed over.
const OTHERS_LEAST: Duration = Duration::from_millis(350);
/// So many times what an answer took is left to the others, and to the next one.
const TIMES: u32 = 4;

/// What was learned of the members by asking them.
#[derive(Debug, Default)]
struct Learned {
    /// Who is asked first.
    preferred: usize,
    /// What answers took, smoothed.
    mean: Option<Duration>,
}

/// Asks members `0..count`.
#[derive(Debug)]
pub(super) struct Hedge {
    count: usize,
    learned: Mutex<Learned>,
}

impl Hedge {
    /// Nothing learned yet: the first is asked first.
    pub(super) fn new(count: usize) -> Self {
        Self {
            count,
            learned: Mutex::default(),
        }
    }

    /// How many members there are.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// The first answer to `question`, and who gave it; each is told how much time is left.
    ///
    /// Errors: the weightiest that was heard, when all have spoken or `limit` is over.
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
                    Err(error) => round.hear(error, start, asked.elapsed()),
                },
                () = sleep_until(round.next_at), if !round.waiting.is_empty() => {}
                () = sleep_until(round.ends_at), if !asks.is_empty() => {
                    return Err(round.heard.unwrap_or(AskError::Silent));
                }
                else => return Err(round.heard.unwrap_or(AskError::Silent)),
            }
        }
    }

    /// What every member answers, asked side by side, in their order. Once one has answered the
    /// silent ones are given a while, and then passed over.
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

    /// As [`Hedge::every`], and nobody is waited for once `enough` have answered.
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

    /// `member` is of no use now: another is asked first.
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

    /// How long silence lasts before another is asked.
    pub(super) fn wait(&self) -> Duration {
        match self.learned().mean {
            None => FIRST_WAIT,
            Some(mean) => (mean * TIMES).clamp(WAIT_LEAST, WAIT_MOST),
        }
    }

    fn learned(&self) -> MutexGuard<'_, Learned> {
        self.learned.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Until when others may still answer a question that was put at `start`, where one just did that
/// `took` so long.
pub(super) fn others_until(start: Instant, took: Duration) -> Instant {
    (start + OTHERS_LEAST).max(Instant::now() + took * TIMES)
}

/// One question on its way.
struct Round {
    /// Who is not asked yet.
    waiting: VecDeque<usize>,
    /// How long the next silence lasts.
    wait: Duration,
    /// When the next of them is asked.
    next_at: Instant,
    deadline: Instant,
    /// When nobody is waited for any more.
    ends_at: Instant,
    /// The weightiest error.
    heard: Option<AskError>,
}

impl Round {
    fn new(waiting: VecDeque<usize>, wait: Duration, deadline: Instant) -> Self {
        Self {
            waiting,
            wait,
            next_at: Instant::now(),
            deadline,
            ends_at: deadline,
            heard: None,
        }
    }

    /// Who is asked now, if somebody is.
    fn next(&mut self, now: Instant) -> Option<usize> {
        let is_denied = self.heard.as_ref().is_some_and(is_no);
        if now < self.next_at && !is_denied {
            return None;
        }
        let member = self.waiting.pop_front()?;
        self.next_at = now + self.wait;
        self.wait *= 2;
        Some(member)
    }

    /// A member that `took` so long gave no answer to what was asked at `start`: the next one is
    /// asked at once, and after a no all of them.
    fn hear(&mut self, error: AskError, start: Instant, took: Duration) {
        self.next_at = Instant::now();
        if is_no(&error) && self.ends_at == self.deadline {
            self.ends_at = others_until(start, took).min(self.deadline);
        }
        if self
            .heard
            .as_ref()
            .is_none_or(|heard| weight(&error) > weight(heard))
        {
            self.heard = Some(error);
        }
    }
}

/// Whether a member says that there is no such thing, which one that lags says too early.
pub(super) fn is_no(error: &AskError) -> bool {
    match error {
        AskError::Problem(problem) => {
            matches!(problem.status, 400..=499) && !matches!(problem.status, 408 | 429)
        }
        AskError::Broken(_) | AskError::Silent | AskError::Malformed(_) => false,
    }
}

/// What a no says counts for more than that a member cannot answer, and that for more than silence.
fn weight(error: &AskError) -> u8 {
    match error {
        // What was there once says more than that nothing is.
        AskError::Problem(problem) if problem.status == 410 => 5,
        AskError::Problem(_) if is_no(error) => 4,
        AskError::Problem(_) => 3,
        AskError::Malformed(_) => 2,
        AskError::Silent => 1,
        AskError::Broken(_) => 0,
    }
}

#[cfg(test)]
mod tests;
