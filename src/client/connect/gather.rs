//! Asks several members the same question until the caller has enough responses.
//!
//! Any member may be slow, down or dishonest, so almost every request goes to more than one. The
//! requests differ only in what is enough: one valid proof, a quorum of attestations, or f + 1
//! equal answers. The caller supplies that rule, and [`gather`] does all the scheduling. It
//! replaces a member that fails, and asks further members if the first ones are slow, as in Dean
//! and Barroso, "The Tail at Scale" (2013). Only submissions are scheduled elsewhere (`route`),
//! because additional copies of them put load on the whole ledger.
//!
//! Invariants:
//! - A member has at most one request in flight, and gives at most one successful response.
//!   Asserted in `gather`.
//! - A response can bring the deadline forward, but never postpone it. Enforced by `gather`.

use std::collections::VecDeque;
use std::time::Duration;

use consortium_util::Backoff;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until};

use crate::AskError;

/// The duration of [`Patience::Long`]. Correct members answer within this time even under load, so
/// a faulty member cannot win just by answering first.
const LONG_WAIT: Duration = Duration::from_secs(5);
/// The minimum duration of [`Patience::Brief`].
const BRIEF_WAIT_MIN: Duration = Duration::from_millis(350);
/// A member counts as slow if its response time exceeds that of other members by this factor.
pub(crate) const SLOW_FACTOR: u32 = 4;

/// Which members to ask, and when.
pub struct Plan {
    /// The members, in the order in which they are asked.
    pub(crate) order: VecDeque<usize>,
    /// The number of members to ask at the start.
    pub(crate) in_flight: usize,
    /// The time after which the requests in flight no longer count, so that further members are
    /// asked. It doubles each time. A late response is still accepted.
    pub(crate) hedge_delay: Duration,
    /// If set, a member that fails gets another turn after the others, and after this pause. A
    /// member that denies access never does.
    pub(crate) retry_pause: Option<Duration>,
    pub(crate) limit: Duration,
}

impl Plan {
    /// Returns a plan that asks all `members` at the same time, and only once.
    pub fn all(members: impl IntoIterator<Item = usize>, limit: Duration) -> Self {
        let order = VecDeque::from_iter(members);
        Self {
            in_flight: order.len(),
            order,
            hedge_delay: limit,
            retry_pause: None,
            limit,
        }
    }
}

/// The outcome of one request to one member.
pub struct Response<T> {
    pub(crate) member: usize,
    pub(crate) took: Duration,
    /// The member's answer, or the reason why there is none.
    pub result: Result<T, AskError>,
}

/// The caller's decision on how to continue after a response.
pub enum Next {
    /// The responses so far are enough.
    Done,
    /// Keep this many requests in flight.
    Ask(usize, Patience),
    /// Ask all remaining members.
    AskAll(Patience),
}

/// How long to wait for further responses.
#[derive(Clone, Copy)]
pub enum Patience {
    /// Wait until the plan's limit, because the caller has no usable result yet.
    Full,
    /// The caller has a result, but it may come from faulty members alone.
    Long,
    /// Another response could improve the result, but all remaining members may be faulty.
    Brief,
    /// Wait for this long.
    For(Duration),
}

/// Sends `question`, which gets a member and the remaining time, and passes each response to
/// `rule`. Stops when the rule is satisfied, no member is left, or the time is up.
///
/// Returns the members that were asked but have not responded, starting with the slowest.
pub async fn gather<T, F>(
    mut plan: Plan,
    question: impl Fn(usize, Duration) -> F,
    mut rule: impl FnMut(Response<T>) -> Next,
) -> Vec<usize>
where
    F: Future<Output = Result<T, AskError>>,
{
    let deadline = Instant::now() + plan.limit;
    let mut ends_at = deadline;
    let mut hedge_delay = Backoff::new(plan.hedge_delay, plan.limit);
    let mut hedge_at = Instant::now() + hedge_delay.next_delay();
    let mut first_turns = plan.order.len();
    let mut requests = FuturesUnordered::new();
    let mut pending = Vec::new();
    let mut overdue = 0;

    loop {
        while pending.len() < plan.in_flight.saturating_add(overdue)
            && let Some(member) = plan.order.pop_front()
        {
            assert!(
                !pending.contains(&member),
                "a member has at most one request in flight"
            );

            let pause = if first_turns == 0 {
                plan.retry_pause
            } else {
                None
            };
            first_turns = first_turns.saturating_sub(1);

            let request = question(member, deadline.saturating_duration_since(Instant::now()));
            requests.push(send(member, pause, request));
            pending.push(member);
        }

        let response = tokio::select! {
            biased;
            response = requests.next() => response,
            () = sleep_until(ends_at) => None,
            () = sleep_until(hedge_at), if !plan.order.is_empty() => {
                overdue = pending.len();
                hedge_at = Instant::now() + hedge_delay.next_delay();
                continue;
            }
        };
        let Some(response) = response else {
            return pending;
        };

        let member = response.member;
        let took = response.took;
        pending.retain(|other| *other != member);
        let may_recover = matches!(&response.result, Err(error) if !error.is_access_denied());
        if may_recover && plan.retry_pause.is_some() {
            plan.order.push_back(member);
        }

        let (in_flight, patience) = match rule(response) {
            Next::Done => return pending,
            Next::Ask(count, patience) => (count, patience),
            Next::AskAll(patience) => (usize::MAX, patience),
        };
        plan.in_flight = in_flight;

        let wait = match patience {
            Patience::Full => continue,
            Patience::Long => LONG_WAIT.max(took * SLOW_FACTOR),
            Patience::Brief => BRIEF_WAIT_MIN.saturating_sub(took).max(took * SLOW_FACTOR),
            Patience::For(wait) => wait,
        };
        ends_at = ends_at.min(Instant::now() + wait);
    }
}

async fn send<T>(
    member: usize,
    pause: Option<Duration>,
    request: impl Future<Output = Result<T, AskError>>,
) -> Response<T> {
    if let Some(pause) = pause {
        sleep(pause).await;
    }
    let start = Instant::now();
    let result = request.await;
    Response {
        member,
        took: start.elapsed(),
        result,
    }
}
