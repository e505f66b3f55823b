//! Detects whether a slow submission is due to a member that hangs or to a ledger that is slow.
//!
//! While a submission waits, the client probes its member with a cheap status request, and probes
//! another member for comparison. A member counts as *asleep* only if its probe is overdue or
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

use super::transport::{AskError, Transport};

/// The shortest and the longest interval between two probes of one member.
const PAUSE_LEAST: Duration = Duration::from_millis(200);
const PAUSE_MOST: Duration = Duration::from_millis(800);
/// A probe is overdue after this many times the usual response time.
const TIMES: u32 = 4;
/// The bounds on the time after which a probe is overdue.
const PATIENCE_LEAST: Duration = Duration::from_millis(50);
const PATIENCE_MOST: Duration = Duration::from_millis(500);
/// How long we rely on a member's list of the peers that it suspects to be down. This is also the
/// minimum interval between requests for that list.
const HEARSAY: Duration = Duration::from_secs(2);

/// The probe results for all members. Clones share them.
#[derive(Clone)]
pub(crate) struct Liveness {
    transport: Arc<dyn Transport>,
    sights: Arc<Mutex<Sights>>,
}

#[derive(Debug)]
struct Sights {
    members: Vec<Sight>,
    /// The moving average of the probes' response times.
    usual: Duration,
    /// When a member was last asked which peers its failure detector suspects.
    consulted: Option<Instant>,
}

#[derive(Clone, Debug, Default)]
struct Sight {
    /// When the member was last probed.
    asked: Option<Instant>,
    is_open: bool,
    /// The interval until the next probe.
    pause: Duration,
    /// When the member last responded with a healthy status.
    heard: Option<Instant>,
    /// Whether the last probe failed, or showed that the member cannot reach a quorum.
    is_away: bool,
    /// The ID that the member reported.
    id: Option<MemberId>,
    /// When another member's failure detector last suspected this member.
    suspected: Option<Instant>,
}

impl Sights {
    /// Returns whether `member` has not answered its latest probe, and no other member has
    /// responded since that probe was sent.
    fn is_unmatched(&self, member: usize) -> bool {
        let sight = &self.members[member];
        sight.is_open && self.members.iter().all(|other| other.heard < sight.asked)
    }
}

impl Sight {
    /// Returns whether it is time to probe the member again.
    fn is_due(&self, now: Instant) -> bool {
        !self.is_open && self.asked.is_none_or(|asked| now >= asked + self.pause)
    }

    /// Records that a probe is being sent.
    fn ask(&mut self, now: Instant) {
        // After a period without probes, start again with the shortest interval.
        let is_going_on = self.asked.is_some_and(|asked| now < asked + 2 * PAUSE_MOST);
        self.pause = if is_going_on && !self.is_away {
            (self.pause * 2).clamp(PAUSE_LEAST, PAUSE_MOST)
        } else {
            PAUSE_LEAST
        };
        (self.asked, self.is_open) = (Some(now), true);
    }
}

impl Liveness {
    pub(crate) fn new(transport: Arc<dyn Transport>) -> Self {
        let sights = Sights {
            members: vec![Sight::default(); transport.members_count()],
            usual: Duration::ZERO,
            consulted: None,
        };
        Self {
            transport,
            sights: Arc::new(Mutex::new(sights)),
        }
    }

    /// Probes each of `members` that is due for a probe. Also probes the member `other`, to tell a
    /// hung member from a slow ledger.
    pub(crate) fn look(&self, members: &[usize], other: Option<usize>) {
        let now = Instant::now();
        let mut sights = self.sights();
        let is_due = |member: &usize| sights.members[*member].is_due(now);
        let due: Vec<usize> = members.iter().copied().filter(is_due).collect();
        // We probe a second member for comparison. If that one hangs too, we need to probe yet
        // another.
        let is_unmatched = members.iter().any(|member| sights.is_unmatched(*member));
        let other = other.filter(|other| {
            if due.is_empty() {
                is_unmatched && is_due(other)
            } else {
                !sights.members[*other].is_open
            }
        });
        for member in due.into_iter().chain(other) {
            sights.members[member].ask(now);
            let liveness = self.clone();
            tokio::spawn(async move {
                let status = liveness.transport.status(member).await;
                liveness.note(member, now, &status);
                if status.is_ok() && Some(member) == other {
                    liveness.consult(member).await;
                }
            });
        }
    }

    /// If some probe is still unanswered, asks `member` which peers its failure detector suspects.
    /// This helps to choose a replacement that is alive.
    async fn consult(&self, member: usize) {
        if self.silent().is_empty() {
            sleep(self.patience() / 2).await;
        }
        let now = Instant::now();
        {
            let mut sights = self.sights();
            let is_needed = sights.members.iter().any(|sight| sight.is_open);
            if !is_needed || sights.consulted.is_some_and(|at| now < at + HEARSAY) {
                return;
            }
            sights.consulted = Some(now);
        }
        let suspects = self.transport.suspects(member).await.unwrap_or_default();
        for sight in &mut self.sights().members {
            let is_suspected = sight.id.is_some_and(|id| suspects.contains(&id));
            sight.suspected = is_suspected.then_some(now);
        }
    }

    /// Returns the members whose probe is overdue.
    pub(crate) fn silent(&self) -> Vec<usize> {
        let patience = self.patience();
        self.those(|sight| sight.is_open && sight.asked.is_some_and(|at| at.elapsed() >= patience))
    }

    /// Returns the members that no failure detector has recently suspected of being down. A
    /// suspicion is only one member's claim, so a suspected member is tried later but is never
    /// excluded.
    pub(crate) fn unsuspected(&self) -> Vec<usize> {
        self.those(|sight| sight.suspected.is_none_or(|at| at.elapsed() >= HEARSAY))
    }

    fn those(&self, is: impl Fn(&Sight) -> bool) -> Vec<usize> {
        let sights = self.sights();
        let members = 0..sights.members.len();
        members.filter(|n| is(&sights.members[*n])).collect()
    }

    /// Records the result of a probe that was sent to `member` at the time `asked`.
    pub(crate) fn note(&self, member: usize, asked: Instant, status: &Result<Status, AskError>) {
        let now = Instant::now();
        let mut sights = self.sights();
        let is_fit = status.as_ref().is_ok_and(is_fit);
        if status.is_ok() {
            sights.usual = (sights.usual * 3 + (now - asked)) / 4;
        }
        let sight = &mut sights.members[member];
        (sight.asked, sight.is_open) = (Some(asked), false);
        sight.is_away = !is_fit;
        sight.id = status.as_ref().map_or(sight.id, |it| Some(it.member.id));
        if is_fit {
            sight.heard = Some(now);
        }
    }

    /// Returns the time after which a probe is overdue.
    pub(crate) fn patience(&self) -> Duration {
        let usual = self.sights().usual;
        (usual * TIMES).clamp(PATIENCE_LEAST, PATIENCE_MOST)
    }

    /// Returns whether `member` is unresponsive or unhealthy while another member is healthy.
    pub(crate) fn is_asleep(&self, member: usize) -> bool {
        let patience = self.patience();
        let sights = self.sights();
        let sight = &sights.members[member];
        let Some(asked) = sight.asked else {
            return false;
        };
        let is_late = sight.is_open && asked.elapsed() >= patience;
        let is_awake = |other: &Sight| !other.is_away && other.heard.is_some_and(|at| at >= asked);
        let others = sights.members.iter().enumerate();
        let mut others = others.filter(|(other, _)| *other != member);
        (is_late || sight.is_away) && others.any(|(_, other)| is_awake(other))
    }

    fn sights(&self) -> MutexGuard<'_, Sights> {
        self.sights.lock().expect("the lock should not be poisoned")
    }
}

impl std::fmt::Debug for Liveness {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.sights.fmt(f)
    }
}

/// Returns whether a member with this status can get a transaction ordered.
pub(crate) fn is_fit(status: &Status) -> bool {
    // A count of zero means that the member does not report how many peers it can reach. Assume
    // that it can reach enough.
    let reachable = u64::from(status.views.reachable);
    reachable == 0 || reachable >= status.order.quorum
}
