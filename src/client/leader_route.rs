//! Sends durable submissions straight to the leader while that is measurably faster.
//!
//! A member that is not the leader first has to pass a transaction on, which costs one more
//! message and one more log write. But the leader may be far from the client or overloaded, and a
//! faulty leader can delay a transaction that no other member has seen without being suspected.
//! A member can also falsely claim to be the leader.
//!
//! The client therefore treats the leader's identity as a hint, and decides by its own
//! measurements. It keeps an average response time for the leader and one for its usual member,
//! and occasionally tries the slower of the two. After one failure or timeout it avoids the leader
//! for a minute. The results are verified in the same way whichever member sends them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use consortium_api::Role;
use tokio::time::Instant;

use super::{Transport, lock};

/// The number of responses from the usual member before the leader is looked for. A program that
/// submits only a few times would gain less than the search costs.
const RESPONSES_BEFORE_SEARCH: u64 = 8;
/// One in this many submissions takes the slower route, to keep its average current.
const TRIAL_EVERY: u64 = 128;
/// The leader is used until it is this many times slower than the usual member, because the
/// averages are noisy and the direct route saves the members some work.
const SLOWER_MAX: f64 = 1.25;
/// The interval between searches for the leader.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);
/// How long the leader is avoided after it has failed a submission.
const AVOID_FOR: Duration = Duration::from_secs(60);

/// Chooses between the leader and the client's usual member. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderRoute(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    leader: Option<usize>,
    /// No search starts before this time.
    search_at: Option<Instant>,
    /// The average response times. `None` means that there is no measurement yet.
    leader_time: Option<Duration>,
    usual_time: Option<Duration>,
    usual_responses: u64,
    submissions: u64,
}

impl LeaderRoute {
    /// Returns the leader if the next submission should go there instead of to the member `usual`.
    /// Starts a search in the background if one is due.
    pub(crate) fn choose(&self, transport: &Arc<dyn Transport>, usual: usize) -> Option<usize> {
        let (mut state, now) = (lock(&self.0), Instant::now());
        if transport.members_count() < 2 || state.usual_responses < RESPONSES_BEFORE_SEARCH {
            return None;
        }
        if state.search_at.is_none_or(|at| at <= now) {
            state.search_at = Some(now + SEARCH_INTERVAL);
            tokio::spawn(self.clone().search(Arc::clone(transport), usual));
        }
        let leader = state.leader.filter(|leader| *leader != usual)?;
        state.submissions += 1;
        let times = state.leader_time.zip(state.usual_time);
        let is_faster = times.is_none_or(|(leader, usual)| leader <= usual.mul_f64(SLOWER_MAX));
        let is_trial = state.submissions.is_multiple_of(TRIAL_EVERY);
        (is_faster != is_trial).then_some(leader)
    }

    /// Records how long a submission took that did not go to the leader first.
    pub(crate) fn on_usual_response(&self, took: Duration) {
        let mut state = lock(&self.0);
        state.usual_responses += 1;
        state.usual_time = Some(average(state.usual_time, took));
    }

    /// Records how long a submission took that the leader answered alone.
    pub(crate) fn on_leader_response(&self, took: Duration) {
        let mut state = lock(&self.0);
        state.leader_time = Some(average(state.leader_time, took));
    }

    /// Records that the leader did not answer a submission in time and with a valid proof.
    pub(crate) fn on_leader_failure(&self) {
        let mut state = lock(&self.0);
        (state.leader, state.leader_time) = (None, None);
        state.search_at = Some(Instant::now() + AVOID_FOR);
    }

    /// Looks for the leader, and records it unless the previous one has failed in the meantime.
    async fn search(self, transport: Arc<dyn Transport>, usual: usize) {
        let (previous, search_at) = {
            let state = lock(&self.0);
            (state.leader, state.search_at)
        };
        let found = find(&*transport, usual, previous.unwrap_or(usual)).await;
        let mut state = lock(&self.0);
        if state.search_at == search_at && state.leader != found {
            (state.leader, state.leader_time) = (found, None);
        }
    }
}

/// Returns the member that `usual` names as the leader. The members are asked for their identity
/// one at a time, starting with `first`.
async fn find(transport: &dyn Transport, usual: usize, first: usize) -> Option<usize> {
    let leader = transport.status(usual).await.ok()?.order.leader?;
    let count = transport.members_count();
    for member in (0..count).map(|step| (first + step) % count) {
        if let Ok(status) = transport.status(member).await
            && status.member.id == leader
            && status.order.role == Role::Leader
        {
            return Some(member);
        }
    }
    None
}

/// Returns a moving average in which the newest sample has the weight of a quarter.
fn average(before: Option<Duration>, sample: Duration) -> Duration {
    before.map_or(sample, |before| (before * 3 + sample) / 4)
}
