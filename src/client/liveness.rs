//! Which members are awake: a cheap question tells one that hangs from a ledger that is slow.
//!
//! In: answers to `GET /v1/status`, whom an overlay suspects. Out: which members are asleep, and
//! which to prefer then.
//! Holds: a member counts as asleep only where another one answered the same question meanwhile, so
//! nobody is left for another when all are slow; one question serves every group under way, and the
//! pauses between questions double while the member is awake.
//! Elsewhere: who is asked instead (`route`), who is preferred (`member_order`).

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::transport::{AskError, Transport};
use crate::api::Status;
use crate::committee::MemberId;

/// Between two questions to one member, at least and at most.
const PAUSE_LEAST: Duration = Duration::from_millis(200);
const PAUSE_MOST: Duration = Duration::from_millis(800);
/// So many times as long as others may a member take to answer.
const TIMES: u32 = 4;
/// Nobody counts as asleep sooner, or later where another one answered.
const PATIENCE_LEAST: Duration = Duration::from_millis(50);
const PATIENCE_MOST: Duration = Duration::from_millis(500);
/// How long what an overlay said counts, and how seldom one is asked.
const HEARSAY: Duration = Duration::from_secs(2);

/// What is seen of the members; clones see the same.
#[derive(Clone)]
pub(crate) struct Liveness {
    transport: Arc<dyn Transport>,
    sights: Arc<Mutex<Sights>>,
}

#[derive(Debug)]
struct Sights {
    members: Vec<Sight>,
    /// How long an answer takes, smoothed.
    usual: Duration,
    /// When an overlay was asked last.
    consulted: Option<Instant>,
}

#[derive(Clone, Debug, Default)]
struct Sight {
    /// When it was asked last, and whether that question is open.
    asked: Option<Instant>,
    is_open: bool,
    /// Until it is asked again.
    pause: Duration,
    /// When it answered last.
    heard: Option<Instant>,
    /// It refused, or has too few others to order anything.
    is_away: bool,
    /// Who it said that it is.
    id: Option<MemberId>,
    /// When the overlay of another member took it for gone.
    suspected: Option<Instant>,
}

impl Sights {
    /// Whether `member` has not answered, and neither has anybody since it was asked.
    fn is_unmatched(&self, member: usize) -> bool {
        let sight = &self.members[member];
        sight.is_open && self.members.iter().all(|other| other.heard < sight.asked)
    }
}

impl Sight {
    /// Whether it should be asked now.
    fn is_due(&self, now: Instant) -> bool {
        !self.is_open && self.asked.is_none_or(|asked| now >= asked + self.pause)
    }

    /// It is asked now.
    fn ask(&mut self, now: Instant) {
        // After a while without a question the first pause is short again.
        let is_going_on = self.asked.is_some_and(|asked| now < asked + 2 * PAUSE_MOST);
        self.pause = match is_going_on && !self.is_away {
            true => (self.pause * 2).clamp(PAUSE_LEAST, PAUSE_MOST),
            false => PAUSE_LEAST,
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

    /// Asks `members` how they are, unless that was done just now, and `other` to compare.
    pub(crate) fn look(&self, members: &[usize], other: Option<usize>) {
        let now = Instant::now();
        let mut sights = self.sights();
        let is_due = |member: &usize| sights.members[*member].is_due(now);
        let due: Vec<usize> = members.iter().copied().filter(is_due).collect();
        // Who was asked to compare may hang as well.
        let is_unmatched = members.iter().any(|member| sights.is_unmatched(*member));
        let other = other.filter(|other| match due.is_empty() {
            true => is_unmatched && is_due(other),
            false => !sights.members[*other].is_open,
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

    /// Where somebody is about to be left, asks the overlay of `member` who else is gone.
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

    /// The members whose answer is overdue.
    pub(crate) fn silent(&self) -> Vec<usize> {
        let patience = self.patience();
        self.those(|sight| sight.is_open && sight.asked.is_some_and(|at| at.elapsed() >= patience))
    }

    /// The members that no overlay took for gone of late. It is one member's word, so it says whom
    /// to ask first and never whom not to ask.
    pub(crate) fn unsuspected(&self) -> Vec<usize> {
        self.those(|sight| sight.suspected.is_none_or(|at| at.elapsed() >= HEARSAY))
    }

    fn those(&self, is: impl Fn(&Sight) -> bool) -> Vec<usize> {
        let sights = self.sights();
        let members = 0..sights.members.len();
        members.filter(|n| is(&sights.members[*n])).collect()
    }

    /// Notes what `member` answered to a question of `asked`.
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

    /// How much longer than the others a member may take.
    pub(crate) fn patience(&self) -> Duration {
        let usual = self.sights().usual;
        (usual * TIMES).clamp(PATIENCE_LEAST, PATIENCE_MOST)
    }

    /// Whether `member` hangs while another one is awake.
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
        self.sights.lock().expect("no holder of this lock panics")
    }
}

impl std::fmt::Debug for Liveness {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.sights.fmt(f)
    }
}

/// Whether a member that says this can have something ordered.
pub(crate) fn is_fit(status: &Status) -> bool {
    // Who does not say how many it reaches may reach them all.
    let reachable = u64::from(status.views.reachable);
    reachable == 0 || reachable >= status.order.quorum
}
