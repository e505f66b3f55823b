//! Classifies the current view (committee epoch) as live, stalled or dead.
//!
//! A view is *dead* only if it certainly cannot continue. Either so many committee members have
//! lost their keys that the rest cannot form a quorum, or evidence proves that more than f members
//! are faulty. If no quorum has been reachable for [`STALLED_AFTER`], the view is only *stalled*,
//! because the unreachable members may return.
//!
//! A member that reaches no peer cannot tell whether it is cut off or the others are down. The
//! `status` command finds out by asking all members.

use std::time::{Duration, Instant};

use consortium_api::{Condition, SeatEntry, ViewStatus};
use consortium_committee::{MemberId, Sizes, View, ViewId};
use consortium_membership::register::Register;
use consortium_replica::Overview;

use crate::handle::Parts;

/// The log target. It is fixed so that operators' filters do not depend on the module's path.
const LOG_TARGET: &str = "consortium::node::vitals";

/// How long a quorum must be unreachable before the view counts as stalled. The delay gives a
/// starting member time to connect.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(10);

/// Tracks the condition of the current view.
#[derive(Debug, Default)]
pub(crate) struct ViewHealth {
    /// The time since which fewer than a quorum of committee members have been reachable.
    starved: Option<Instant>,
    /// The number of committee members that have been proved faulty by evidence from this view.
    convicted: usize,
    /// The condition that was last logged.
    told: Condition,
}

impl ViewHealth {
    /// Processes a periodic report from the replica, and logs any change of the condition.
    pub(crate) fn beat(&mut self, overview: &Overview, view: &View) {
        let (sizes, now) = (view.sizes(), Instant::now());
        if overview.losses.reachable >= sizes.q {
            self.starved = None;
        } else {
            self.starved.get_or_insert(now);
        }
        let (condition, reason) = self.judge(overview, view);
        if condition == self.told {
            return;
        }
        self.told = condition;
        let reason = reason.unwrap_or_default();
        match condition {
            Condition::Live => tracing::info!(target: LOG_TARGET, "a quorum is reachable again"),
            Condition::Stalled => {
                tracing::warn!(target: LOG_TARGET, %reason, "the view has stalled")
            }
            Condition::Dead => tracing::error!(target: LOG_TARGET, %reason, "the view is dead"),
        }
    }

    /// Records how many committee members have been proved faulty by evidence from this view.
    pub(crate) fn convicted(&mut self, count: usize) {
        self.convicted = count;
    }

    /// Returns the view's condition, with the reason if it is not live.
    pub(crate) fn judge(&self, overview: &Overview, view: &View) -> (Condition, Option<String>) {
        let Sizes { n, f, q } = view.sizes();
        let losses = &overview.losses;
        if view.id() != ViewId(overview.view) {
            return (Condition::Live, None); // The view is changing.
        }
        if losses.is_dead(&view.sizes()) {
            let (count, who) = (losses.lost.len(), names(&losses.lost));
            let why = format!(
                "{count} of {n} seats have lost their keys ({who}). A quorum needs {q} seats \
                 (committee members) that can sign, so this view can never order another \
                 block. Create a successor ledger: see consortium restore --help"
            );
            return (Condition::Dead, Some(why));
        }
        if self.convicted > f {
            let count = self.convicted;
            let why = format!(
                "evidence convicts {count} of {n} seats (committee members) of faults, but the \
                 view tolerates only {f}, so its certificates can no longer be trusted (see \
                 consortium faults). Create a successor ledger: \
                 see consortium restore --help"
            );
            return (Condition::Dead, Some(why));
        }
        let starved = self.starved.map(|since| since.elapsed());
        match starved.filter(|long| *long >= STALLED_AFTER) {
            None => (Condition::Live, None),
            Some(long) => {
                let (k, seconds) = (losses.reachable, long.as_secs());
                let why = format!(
                    "no quorum: {k} of {n} seats reachable, {q} needed, for {seconds} s. \
                     Start the members that are down, or fix this member's network \
                     connection. A seat is a place on the committee. To see which members are \
                     down, run consortium status against all members"
                );
                (Condition::Stalled, Some(why))
            }
        }
    }
}

fn names(members: &[MemberId]) -> String {
    let short = |member: &MemberId| member.to_string().chars().take(12).collect::<String>();
    members.iter().map(short).collect::<Vec<_>>().join(" ")
}

/// Returns the `views` part of the member's status.
pub(crate) fn status(parts: &Parts) -> ViewStatus {
    let (overview, _) = parts.shared_status.overview();
    let view = parts.shared_status.view();
    let (height, register) = parts.shared_status.register();
    let (condition, reason) = parts.shared_status.condition();
    let rotation = u64::from(register.present_rules().rotation_blocks);
    let age = height.0.saturating_sub(view.opening().height.0);
    let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let seat = |member: &MemberId| SeatEntry {
        id: *member,
        name: register
            .get(member)
            .map_or_else(String::new, |listed| listed.name.clone()),
        lost: overview.losses.lost.contains(member),
    };
    ViewStatus {
        state: overview.view_state.into(),
        rotation_in: (rotation > 0).then(|| rotation.saturating_sub(age)),
        due: register.is_changed() || rotation > 0 && age >= rotation,
        keys: count(overview.keys.0),
        keys_named: count(overview.keys.1),
        seated: view.seat_of(&parts.who.me).is_some(),
        has_key: view.seat_of(&parts.who.me).is_some() && !overview.losses.is_vacant,
        reachable: count(overview.losses.reachable),
        committee: view.seats().iter().map(|s| seat(&s.member)).collect(),
        condition,
        reason,
    }
}

/// Returns a note for the operator if this member is on the committee but does not have the key
/// with which it must vote.
pub(crate) fn vacancy(overview: &Overview, register: &Register, me: &MemberId) -> Option<String> {
    // Return no note if the log was rolled back or the state has diverged. These two cases are
    // reported separately, as `wiped` and `failed`.
    if !overview.losses.is_vacant || matches!(overview.state, "wiped" | "failed") {
        return None;
    }
    let view = overview.view;
    let mut seats = register.seats().iter();
    let seat = seats.find(|seat| seat.member == *me);
    let certified = register.get(me).and_then(|own| own.consensus());
    let waits = certified.is_some() && seat.is_some_and(|seat| seat.key != certified);
    Some(if waits {
        format!(
            "seated without a key: this member does not vote in view {view}. It is on the \
             committee, but its new key only takes effect in the next view"
        )
    } else {
        format!(
            "seated without a key: this member does not vote in view {view}. It is on the \
             committee, but has no usable consensus key. To register a new key, stop the \
             member and run: consortium rejoin --dir MEMBER_DIR --api URL --start"
        )
    })
}

#[cfg(test)]
pub(crate) mod tests;
