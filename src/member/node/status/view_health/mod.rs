//! Classifies the current view (committee epoch) as live, stalled or dead.
//!
//! A view is *dead* only if it certainly cannot continue. Either so many committee members have
//! lost their keys that the rest cannot form a quorum, or evidence shows that more than f members
//! are faulty. If no quorum has been reachable for [`STALLED_AFTER`], the view is only *stalled*,
//! because the unreachable members may return.
//!
//! A member that replays old views after a `rejoin` has no key for any of them, so they can look
//! dead to it although they ended long ago. It therefore counts lost keys only in a view that it
//! knows to be the current one.
//!
//! A member that reaches no peer cannot tell whether it is cut off or the others are down. The
//! `status` command finds out if it can ask several members.

use std::time::{Duration, Instant};

use consortium_api::Condition;
use consortium_committee::{MemberId, Sizes, View, ViewId};
use consortium_replica::Overview;

/// How long a quorum must be unreachable before the view counts as stalled. The delay gives a
/// starting member time to connect.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(10);

/// Tracks the condition of the current view.
#[derive(Debug, Default)]
pub(crate) struct ViewHealth {
    /// The time since which fewer than a quorum of committee members have been reachable.
    no_quorum_since: Option<Instant>,
    /// The number of committee members against which there is evidence from this view.
    convicted: usize,
    /// Whether the ledger may have left this view.
    may_be_over: bool,
    /// The condition that was last logged.
    logged: Condition,
}

impl ViewHealth {
    /// Processes a periodic report from the replica, and logs any change of the condition.
    pub(crate) fn update(&mut self, overview: &Overview, view: &View) {
        let sizes = view.sizes();
        let now = Instant::now();
        if overview.losses.reachable >= sizes.q {
            self.no_quorum_since = None;
        } else {
            self.no_quorum_since.get_or_insert(now);
        }

        let (condition, reason) = self.judge(overview, view);
        if condition == self.logged {
            return;
        }

        self.logged = condition;
        let reason = reason.unwrap_or_default();
        match condition {
            Condition::Live => tracing::info!("a quorum is reachable again"),
            Condition::Stalled => {
                tracing::warn!(%reason, "the view has stalled")
            }
            Condition::Dead => tracing::error!(%reason, "the view is dead"),
        }
    }

    /// Records against how many committee members there is evidence from this view.
    pub(crate) fn convicted(&mut self, count: usize) {
        self.convicted = count;
    }

    /// Records whether the ledger may have left the view, as far as this member knows.
    pub(crate) fn set_may_be_over(&mut self, may_be_over: bool) {
        self.may_be_over = may_be_over;
    }

    /// Returns the view's condition, with the reason if it is not live.
    pub(crate) fn judge(&self, overview: &Overview, view: &View) -> (Condition, Option<String>) {
        let Sizes { n, f, q } = view.sizes();
        let losses = &overview.losses;
        if view.id() != ViewId(overview.view) {
            return (Condition::Live, None); // The view is changing.
        }

        if losses.is_dead(&view.sizes()) && !self.may_be_over {
            let count = losses.lost.len();
            let who = names(&losses.lost);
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
                "evidence accuses {count} of {n} seats (committee members) of faults, but the \
                 view tolerates only {f}, so its certificates can no longer be trusted (see \
                 consortium faults). Create a successor ledger: \
                 see consortium restore --help"
            );
            return (Condition::Dead, Some(why));
        }

        let no_quorum_since = self.no_quorum_since.map(|since| since.elapsed());
        match no_quorum_since.filter(|long| *long >= STALLED_AFTER) {
            None => (Condition::Live, None),
            Some(long) => {
                let reachable = losses.reachable;
                let seconds = long.as_secs();
                let why = format!(
                    "no quorum: {reachable} of {n} seats reachable, {q} needed, for {seconds} s. \
                     Start the members that are down, or fix this member's network \
                     connection. A seat is a place on the committee. To see which members are \
                     down, run consortium status"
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

#[cfg(test)]
pub(crate) mod tests;
