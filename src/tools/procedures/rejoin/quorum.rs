//! Checks that the ledger can continue while one member is without its key or its data.

use consortium_api::{Condition, Order, ViewStatus};
use consortium_committee::{MemberId, ViewId};

/// The reason why the other members could not readmit a member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuorumError {
    #[error(
        "the ledger cannot continue without this member's lost data, because {needed} members \
         would have to readmit it, and the rest of the committee has only {others}"
    )]
    TooFewMembers { others: u64, needed: u64 },
    #[error(
        "nothing was changed, because the ledger cannot commit transactions at the moment: {reason}"
    )]
    NotLive { reason: String },
    #[error(
        "nothing was changed, because the ledger would stop permanently without this member's key: \
         only {others} other seats of view {view} have a key, and {needed} are needed (a seat is a \
         place on the voting committee)"
    )]
    TooFewKeys {
        view: ViewId,
        others: u64,
        needed: u64,
    },
}

/// The committee, as the member that represents the ledger reports it.
#[derive(Clone, Debug)]
pub(super) struct Committee {
    pub(super) order: Order,
    pub(super) views: ViewStatus,
}

impl Committee {
    /// Returns how many other seats must vote for the ledger to continue without `me`. Replacing a
    /// leader needs all but f seats, which can be more than a quorum.
    fn seats_needed(&self, me: MemberId) -> u64 {
        let seats = self.views.committee.len() as u64;
        let for_new_leader = seats.saturating_sub(self.order.faults_tolerated);
        if self.order.leader == Some(me) {
            for_new_leader.max(self.order.quorum)
        } else {
            self.order.quorum
        }
    }

    /// Fails if the committee is too small to readmit the member `me`, which has lost its data.
    pub(super) fn check_others_can_decide(&self, me: MemberId) -> Result<(), QuorumError> {
        let seats = self.views.committee.iter();
        let others = seats.filter(|seat| seat.id != me).count() as u64;
        let needed = self.seats_needed(me);
        if others < needed {
            return Err(QuorumError::TooFewMembers { others, needed });
        }
        Ok(())
    }

    /// Fails if the ledger cannot commit a request now, or would lose its quorum once the member
    /// `me` discards its consensus key.
    pub(super) fn check_quorum_remains(&self, me: MemberId) -> Result<(), QuorumError> {
        if self.views.condition != Condition::Live {
            let reason = self.views.reason.as_deref().unwrap_or("no quorum").into();
            return Err(QuorumError::NotLive { reason });
        }

        let seats = &self.views.committee;
        let others = seats.iter().filter(|seat| seat.id != me && !seat.lost);
        let others = others.count() as u64;
        let needed = self.seats_needed(me);
        if seats.iter().any(|seat| seat.id == me) && others < needed {
            return Err(QuorumError::TooFewKeys {
                view: self.order.view,
                others,
                needed,
            });
        }

        Ok(())
    }
}
