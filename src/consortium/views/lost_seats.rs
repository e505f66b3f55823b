//! Tracks which committee members can no longer vote, so that operators can tell whether the view
//! still has a quorum.
//!
//! A member's place on the committee is called its *seat*. A seat is *lost* in three cases:
//!
//! - The view has no key for the member.
//! - The member has rejoined with a different key.
//! - The member declares that it cannot vote, for example because it has halted.
//!
//! The loss of a key cannot be proved, so this information is only reported and never affects the
//! protocol.
//!
//! A member can make such a declaration only about itself, so a member that lies is simply one of
//! the f faulty members. The declaration is cancelled when the member votes again or a new view
//! starts.

use std::collections::{BTreeMap, BTreeSet};

use consortium_committee::{MemberId, Sizes, View};
use consortium_membership::register::Register;

/// The availability of the current committee's members, as far as this member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostSeats {
    /// The committee members that can no longer vote, in committee order.
    pub lost: Vec<MemberId>,
    /// The number of committee members that can still vote and are connected. This member counts as
    /// connected.
    pub reachable: usize,
    /// Whether we are on the committee but cannot vote.
    pub is_vacant: bool,
}

impl LostSeats {
    /// Returns whether too few committee members can still vote to form a quorum, in which case the
    /// view can never order another block.
    pub fn is_dead(&self, sizes: &Sizes) -> bool {
        sizes.n - self.lost.len() < sizes.q
    }
}

/// The committee members' declarations that they can no longer vote in the current view, at most
/// one per member.
#[derive(Debug, Default)]
pub(crate) struct Vacancies {
    /// The committee members that have declared that they cannot vote. The value says whether the
    /// member has disconnected since.
    declared: BTreeMap<MemberId, bool>,
    /// The cached result of [`Vacancies::recount`].
    losses: LostSeats,
}

impl Vacancies {
    /// Returns the current availability of the committee members.
    pub(crate) fn losses(&self) -> &LostSeats {
        &self.losses
    }

    /// Records a committee member's declaration that it can no longer vote, and returns whether it
    /// is new.
    pub(crate) fn declare(&mut self, member: MemberId) -> bool {
        self.declared.insert(member, false).is_none()
    }

    /// Discards the declaration of a member that has just voted, and returns whether there was one.
    pub(crate) fn on_vote(&mut self, member: &MemberId) -> bool {
        self.declared.remove(member).is_some()
    }

    /// Notes that a member has disconnected. If it has declared that it cannot vote, that
    /// declaration remains valid until it reconnects.
    pub(crate) fn on_disconnected(&mut self, of: &MemberId) {
        if let Some(has_disconnected) = self.declared.get_mut(of) {
            *has_disconnected = true;
        }
    }

    /// Discards a member's declaration that it cannot vote, because the member has reconnected. The
    /// member will repeat the declaration if it is still true.
    ///
    /// We keep a declaration that arrived after the member disconnected. It must have come over the
    /// new connection, before we were notified of that connection.
    pub(crate) fn on_connected(&mut self, of: &MemberId) {
        if self.declared.get(of) == Some(&true) {
            self.declared.remove(of);
        }
    }

    /// Recomputes which committee members can no longer vote, and how many of the others are
    /// reachable. `is_vacant` says whether we ourselves are on the committee but cannot vote.
    pub(crate) fn recount(
        &mut self,
        me: MemberId,
        is_vacant: bool,
        view: &View,
        register: &Register,
        connected: &BTreeSet<MemberId>,
    ) {
        let mut lost = Vec::new();
        let mut reachable = 0;
        for seat in view.seats() {
            let member = seat.member;

            // If the member's key on the ledger differs from its key in this view, the member has
            // rejoined and lost the old key. Keys also change with every view, so we compare them
            // only if the ledger is in the same view as we are.
            let has_rejoined = register.view() == view.id()
                && register
                    .get(&member)
                    .is_some_and(|listed| listed.consensus() != seat.key);
            let has_declared = if member == me {
                is_vacant
            } else {
                self.declared.contains_key(&member)
            };

            if seat.key.is_none() || has_rejoined || has_declared {
                lost.push(member);
            } else if member == me || connected.contains(&member) {
                reachable += 1;
            }
        }

        self.losses = LostSeats {
            lost,
            reachable,
            is_vacant,
        };
    }
}
