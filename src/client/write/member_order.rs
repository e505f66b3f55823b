//! Chooses the member to which a submission goes next.
//!
//! The member that responded last is preferred, unless another healthy one is clearly nearer. The
//! distance is the time of a status request. A faulty member can answer those quickly and still
//! swallow writes, so its distance is ignored for a while after it has failed or held up a write.
//!
//! After a member fails, the client also sends it nothing for a moment. The delay is the one that
//! the member requested, or otherwise an exponential backoff. Up to 50% of random jitter is added,
//! so that clients rejected together do not retry together.

use std::collections::BTreeMap;
use std::time::Duration;

use consortium_util::Backoff;
use tokio::time::Instant;

/// The backoff after a member's first failure.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The longest backoff before jitter, even if a member requests a longer one.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Smaller differences between round trips are noise, which must not gather all clients of one site
/// at the same member.
const DISTANCE_NOISE: Duration = Duration::from_millis(5);
/// How long the distances are used, so that a client finds a near member that has come back.
const DISTANCES_AGE: Duration = Duration::from_secs(60);
/// How long a member that was passed over gains nothing from being near. One that swallows writes
/// costs one resend in each such period.
const DISTRUST: Duration = Duration::from_secs(60);
/// A write is slow if it takes this long plus so many round trips to the farthest member. A correct
/// member needs about three of them.
const SLOW_WRITE: Duration = Duration::from_millis(500);
const SLOW_WRITE_ROUND_TRIPS: u32 = 6;

/// The preferred member, and the backoff of each member.
#[derive(Clone, Debug)]
pub(crate) struct MemberOrder {
    preferred: usize,
    members: Vec<RetryState>,
    /// The round trip to each member that was healthy in the last survey.
    distances: BTreeMap<usize, Duration>,
    measured_at: Option<Instant>,
    passed_over_at: Vec<Option<Instant>>,
    /// The state of the random number generator for jitter.
    rng: u64,
}

#[derive(Clone, Debug)]
struct RetryState {
    retry_at: Option<Instant>,
    backoff: Backoff,
}

/// The state of a member that has not failed since its last response.
const HEALTHY: RetryState = RetryState {
    retry_at: None,
    backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
};

impl MemberOrder {
    /// Creates an order of `count` members. `seed` selects the first member and the jitter, which
    /// spreads clients over members and over time.
    pub(crate) fn new(count: usize, seed: u64) -> Self {
        let preferred = seed.checked_rem(count as u64).unwrap_or(0);
        Self {
            preferred: usize::try_from(preferred).unwrap_or(0),
            members: vec![HEALTHY; count],
            distances: BTreeMap::new(),
            measured_at: None,
            passed_over_at: vec![None; count],
            rng: seed,
        }
    }

    /// Returns a pseudo-random number below `end` using SplitMix64, or 0 if `end` is 0.
    fn random_below(&mut self, end: u64) -> u64 {
        self.rng = self.rng.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.rng ^ (self.rng >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)).checked_rem(end).unwrap_or(0)
    }

    /// Returns the number of members.
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns the first member that is neither backing off after a failure nor listed as busy.
    pub(crate) fn pick(&self, now: Instant, busy: &[usize]) -> Option<usize> {
        let count = self.members.len();
        let order = (0..count).map(|step| (self.preferred + step) % count);
        order
            .filter(|member| !busy.contains(member))
            .find(|member| self.members[*member].retry_at.is_none_or(|at| at <= now))
    }

    /// Returns the earliest time at which any member's backoff ends, ignoring the members in
    /// `busy`.
    pub(crate) fn next_retry_at(&self, busy: &[usize]) -> Option<Instant> {
        let members = self.members.iter().enumerate();
        let idle = members.filter(|(member, _)| !busy.contains(member));
        idle.filter_map(|(_, state)| state.retry_at).min()
    }

    /// Returns the member that is asked first.
    pub(crate) fn preferred(&self) -> usize {
        self.preferred
    }

    /// If the preferred member is not in `responsive`, prefers the next member that is.
    pub(crate) fn prefer_among(&mut self, responsive: &[usize]) {
        let count = self.members.len();
        let mut order = (0..count).map(|step| (self.preferred + step) % count);
        if let Some(next) = order.find(|member| responsive.contains(member)) {
            self.preferred = next;
        }
    }

    /// Records the round trips to the members that a survey has found healthy.
    pub(crate) fn set_distances(&mut self, distances: BTreeMap<usize, Duration>) {
        if !distances.contains_key(&self.preferred) {
            let trusted = distances
                .keys()
                .copied()
                .filter(|member| self.is_trusted(*member));
            self.prefer_among(&Vec::from_iter(trusted));
        }
        self.distances = distances;
        self.measured_at = Some(Instant::now());
    }

    /// Returns whether it is time to measure the distances.
    pub(crate) fn needs_distances(&self) -> bool {
        self.len() > 1
            && self
                .measured_at
                .is_none_or(|at| at.elapsed() > DISTANCES_AGE)
    }

    /// Prefers one of the nearest members, unless the preferred member is about as near.
    pub(crate) fn prefer_nearest(&mut self) {
        let candidates = self
            .distances
            .iter()
            .filter(|(member, _)| self.is_trusted(**member));
        let Some(nearest) = candidates.clone().map(|(_, distance)| *distance).min() else {
            return;
        };

        let own = self.distances.get(&self.preferred);
        if is_clearly_farther(own.copied().unwrap_or_else(|| self.farthest()), nearest) {
            let near = candidates.filter(|(_, distance)| !is_clearly_farther(**distance, nearest));
            let near = Vec::from_iter(near.map(|(member, _)| *member));
            self.prefer_among(&near);
        }
    }

    fn is_trusted(&self, member: usize) -> bool {
        self.passed_over_at[member].is_none_or(|at| at.elapsed() > DISTRUST)
    }

    /// Returns the greatest distance. A member that the survey did not wait for is no nearer.
    fn farthest(&self) -> Duration {
        self.distances.values().copied().max().unwrap_or_default()
    }

    /// Records a valid response, which makes `member` the preferred one and resets its backoff.
    pub(crate) fn answered(&mut self, member: usize) {
        self.preferred = member;
        self.members[member] = HEALTHY;
    }

    /// Passes over a near member whose write `took` far longer than the distances explain. It could
    /// otherwise attract all writes, and hold each of them until just before the resend.
    pub(crate) fn leave_if_slow(&mut self, member: usize, took: Duration) {
        let farthest = self.farthest();
        let distance = self.distances.get(&member).copied().unwrap_or(farthest);
        let is_slow = took > SLOW_WRITE + farthest * SLOW_WRITE_ROUND_TRIPS;
        if is_slow && is_clearly_farther(farthest, distance) {
            self.pass_over(member);
        }
    }

    /// Records a rejection, a failure or an invalid response. `asked_ms` is the retry delay that
    /// the member requested.
    pub(crate) fn failed(&mut self, member: usize, now: Instant, asked_ms: Option<u64>) {
        let own = self.members[member].backoff.next_delay();
        let delay = asked_ms.map_or(own, Duration::from_millis).min(BACKOFF_MAX);
        let jitter = Duration::from_millis(self.random_below(delay.as_millis() as u64 / 2));

        self.members[member].retry_at = Some(now + delay + jitter);
        self.pass_over(member);
    }

    /// Prefers another member, without starting a backoff for `member`.
    pub(crate) fn pass_over(&mut self, member: usize) {
        self.passed_over_at[member] = Some(Instant::now());
        if self.preferred == member {
            self.preferred = (member + 1) % self.members.len();
        }
    }
}

/// Returns whether two round trips differ by more than their jitter, which grows with the distance.
pub(super) fn is_clearly_farther(distance: Duration, nearest: Duration) -> bool {
    distance > nearest + nearest / 4 + DISTANCE_NOISE
}
