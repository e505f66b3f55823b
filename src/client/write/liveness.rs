//! Detects whether a slow submission is due to a member that hangs or to a ledger that is slow.
//!
//! While a submission waits, the client probes its member with a cheap status request, and probes
//! another member for comparison. A member counts as *hung* only if its probe is overdue or
//! failed while another member has responded. The client therefore does not switch members when all
//! of them are slow.
//!
//! All submissions in flight share the probes, and the interval between probes doubles while a
//! member keeps responding.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use consortium_api::Status;
use consortium_committee::MemberId;
use tokio::time::{Instant, sleep};

use crate::lock;
use crate::{AskError, Transport};

/// The shortest and the longest interval between two probes of one member.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_millis(800);
/// A probe is overdue after this many times the usual response time.
const SLOW_FACTOR: u32 = 4;
/// The bounds on the time after which a probe is overdue.
const PATIENCE_MIN: Duration = Duration::from_millis(50);
const PATIENCE_MAX: Duration = Duration::from_millis(500);
/// How long we rely on a member's list of the peers that it suspects to be down. This is also the
/// minimum interval between requests for that list.
const SUSPECTS_LIFETIME: Duration = Duration::from_secs(2);

/// The probe results for all members. Clones share them.
#[derive(Clone)]
pub(crate) struct Liveness {
    transport: Arc<dyn Transport>,
    probes: Arc<Mutex<Probes>>,
}

struct Probes {
    members: Vec<Probe>,
    /// The moving average of the probes' response times.
    usual: Duration,
    /// When a member was last asked which peers its failure detector suspects.
    suspects_fetched_at: Option<Instant>,
}

#[derive(Clone, Default)]
struct Probe {
    /// When the member was last probed.
    asked: Option<Instant>,
    is_pending: bool,
    /// The interval until the next probe.
    pause: Duration,
    /// When the member last responded with a healthy status.
    healthy_at: Option<Instant>,
    /// Whether the last probe failed, or showed that the member cannot reach a quorum.
    is_unhealthy: bool,
    /// The ID that the member reported.
    id: Option<MemberId>,
    /// When another member's failure detector last suspected this member.
    suspected: Option<Instant>,
}

impl Probes {
    /// Returns whether `member` has not answered its latest probe, and no other member has
    /// responded since that probe was sent.
    fn is_unmatched(&self, member: usize) -> bool {
        let probe = &self.members[member];
        probe.is_pending
            && self
                .members
                .iter()
                .all(|other| other.healthy_at < probe.asked)
    }
}

impl Probe {
    /// Returns whether it is time to probe the member again.
    fn is_due(&self, now: Instant) -> bool {
        !self.is_pending && self.asked.is_none_or(|asked| now >= asked + self.pause)
    }

    /// Records that a probe is being sent.
    fn ask(&mut self, now: Instant) {
        // After a period without probes, start again with the shortest interval.
        let is_going_on = self.asked.is_some_and(|asked| now < asked + 2 * PAUSE_MAX);
        self.pause = if is_going_on && !self.is_unhealthy {
            (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX)
        } else {
            PAUSE_MIN
        };

        self.asked = Some(now);
        self.is_pending = true;
    }
}

impl Liveness {
    pub(crate) fn new(transport: Arc<dyn Transport>) -> Self {
        let probes = Probes {
            members: vec![Probe::default(); transport.members_count()],
            usual: Duration::ZERO,
            suspects_fetched_at: None,
        };
        Self {
            transport,
            probes: Arc::new(Mutex::new(probes)),
        }
    }

    /// Probes each of `members` that is due for a probe. Also probes the member `other`, to tell a
    /// hung member from a slow ledger.
    pub(crate) fn probe_due(&self, members: &[usize], other: Option<usize>) {
        let now = Instant::now();
        let mut probes = self.probes();
        let is_due = |member: &usize| probes.members[*member].is_due(now);
        let due: Vec<usize> = members.iter().copied().filter(is_due).collect();

        // We probe a second member for comparison. If that one hangs too, we need to probe yet
        // another.
        let is_unmatched = members.iter().any(|member| probes.is_unmatched(*member));
        let other = other.filter(|other| {
            if due.is_empty() {
                is_unmatched && is_due(other)
            } else {
                !probes.members[*other].is_pending
            }
        });

        for member in due.into_iter().chain(other) {
            probes.members[member].ask(now);
            let liveness = self.clone();
            tokio::spawn(async move {
                let status = liveness.transport.status(member).await;
                liveness.note(member, now, &status);
                if status.is_ok() && Some(member) == other {
                    liveness.fetch_suspects(member).await;
                }
            });
        }
    }

    /// If some probe is still unanswered, asks `member` which peers its failure detector suspects.
    /// This helps to choose a replacement that is alive.
    async fn fetch_suspects(&self, member: usize) {
        if self.silent().is_empty() {
            sleep(self.patience() / 2).await;
        }

        let now = Instant::now();
        {
            let mut probes = self.probes();
            let is_needed = probes.members.iter().any(|probe| probe.is_pending);
            let fetched_at = probes.suspects_fetched_at;
            let is_recent = fetched_at.is_some_and(|at| now < at + SUSPECTS_LIFETIME);
            if !is_needed || is_recent {
                return;
            }
            probes.suspects_fetched_at = Some(now);
        }

        let suspects = self.transport.suspects(member).await.unwrap_or_default();
        for probe in &mut self.probes().members {
            let is_suspected = probe.id.is_some_and(|id| suspects.contains(&id));
            probe.suspected = is_suspected.then_some(now);
        }
    }

    /// Returns the members whose probe is overdue.
    pub(crate) fn silent(&self) -> Vec<usize> {
        let patience = self.patience();
        self.members_where(|probe| {
            probe.is_pending && probe.asked.is_some_and(|at| at.elapsed() >= patience)
        })
    }

    /// Returns the members that no failure detector has recently suspected of being down. A
    /// suspicion is only one member's claim, so a suspected member is tried later but is never
    /// excluded.
    pub(crate) fn unsuspected(&self) -> Vec<usize> {
        self.members_where(|probe| {
            probe
                .suspected
                .is_none_or(|at| at.elapsed() >= SUSPECTS_LIFETIME)
        })
    }

    fn members_where(&self, is_wanted: impl Fn(&Probe) -> bool) -> Vec<usize> {
        let probes = self.probes();
        let members = 0..probes.members.len();
        members
            .filter(|member| is_wanted(&probes.members[*member]))
            .collect()
    }

    /// Records the result of a probe that was sent to `member` at the time `asked`.
    pub(crate) fn note(&self, member: usize, asked: Instant, status: &Result<Status, AskError>) {
        let now = Instant::now();
        let mut probes = self.probes();
        let is_healthy = status.as_ref().is_ok_and(is_healthy);
        if status.is_ok() {
            probes.usual = (probes.usual * 3 + (now - asked)) / 4;
        }

        let probe = &mut probes.members[member];
        probe.asked = Some(asked);
        probe.is_pending = false;
        probe.is_unhealthy = !is_healthy;
        if let Ok(status) = status {
            probe.id = Some(status.member.id);
        }
        if is_healthy {
            probe.healthy_at = Some(now);
        }
    }

    /// Returns the time after which a probe is overdue.
    pub(crate) fn patience(&self) -> Duration {
        let usual = self.probes().usual;
        (usual * SLOW_FACTOR).clamp(PATIENCE_MIN, PATIENCE_MAX)
    }

    /// Returns whether `member` is unresponsive or unhealthy while another member is healthy.
    pub(crate) fn is_hung(&self, member: usize) -> bool {
        let patience = self.patience();
        let probes = self.probes();
        let probe = &probes.members[member];
        let Some(asked) = probe.asked else {
            return false;
        };

        let is_late = probe.is_pending && asked.elapsed() >= patience;
        let is_responsive =
            |other: &Probe| !other.is_unhealthy && other.healthy_at.is_some_and(|at| at >= asked);
        let others = probes.members.iter().enumerate();
        let mut others = others.filter(|(other, _)| *other != member);
        (is_late || probe.is_unhealthy) && others.any(|(_, other)| is_responsive(other))
    }

    fn probes(&self) -> MutexGuard<'_, Probes> {
        lock(&self.probes)
    }
}

/// Returns whether a member with this status can get a transaction ordered.
pub(crate) fn is_healthy(status: &Status) -> bool {
    // A count of zero means that the member does not report how many peers it can reach. Assume
    // that it can reach enough.
    let reachable = u64::from(status.views.reachable);
    reachable == 0 || reachable >= status.order.quorum
}
