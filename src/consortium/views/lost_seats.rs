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

use std::collections::BTreeMap;

use consortium_committee::{MemberId, Sizes, ViewId};
use consortium_fsm::NormalState;
use consortium_machine::To;

use crate::message::Message;
use crate::replica::{Consortium, Out};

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
    /// The cached result of [`Consortium::count_losses`].
    losses: LostSeats,
}

impl Vacancies {
    /// Returns the current availability of the committee members.
    pub(crate) fn losses(&self) -> &LostSeats {
        &self.losses
    }
}

impl Consortium {
    /// Returns whether we are on the committee but cannot vote. The short time between two views,
    /// when our old key is already erased, does not count.
    fn is_vacant(&self) -> bool {
        let is_seated = self.view.seat_of(&self.options.me).is_some();
        let is_wiped = matches!(self.ordering.normal_state(), NormalState::Wiped {});
        let signs = self.ordering.has_voter() && !is_wiped && !self.chain.has_halted;
        is_seated && !signs && !self.handover.is_between()
    }

    /// If we are on the committee but cannot vote, announces this to `to`.
    pub(crate) fn tell_vacancy(&mut self, to: To<MemberId>, out: &mut Out) {
        if self.is_vacant() {
            out.send(to, Message::Vacant(self.view.id()));
        }
    }

    /// Records a committee member's declaration that it can no longer vote.
    pub(crate) fn on_vacant(&mut self, from: MemberId, view: ViewId) {
        let is_its_seat = view == self.view.id() && self.view.seat_of(&from).is_some();
        if is_its_seat && self.vacancies.declared.insert(from, false).is_none() {
            self.count_losses();
        }
    }

    /// Discards a member's declaration that it cannot vote, because it has just voted.
    pub(crate) fn on_alive(&mut self, from: &MemberId) {
        if self.vacancies.declared.remove(from).is_some() {
            self.count_losses();
        }
    }

    /// Notes that a member has disconnected. If it has declared that it cannot vote, that
    /// declaration remains valid until it reconnects.
    pub(crate) fn doubt_vacancy(&mut self, of: &MemberId) {
        if let Some(has_fallen) = self.vacancies.declared.get_mut(of) {
            *has_fallen = true;
        }
    }

    /// Discards a member's declaration that it cannot vote, because the member has reconnected. The
    /// member will repeat the declaration if it is still true.
    ///
    /// We keep a declaration that arrived after the member disconnected. It must have come over the
    /// new connection, before we were notified of that connection.
    pub(crate) fn forget_vacancy(&mut self, of: &MemberId) {
        if self.vacancies.declared.get(of) == Some(&true) {
            self.vacancies.declared.remove(of);
        }
    }

    /// Discards all declarations that members cannot vote, because a new view has started.
    pub(crate) fn forget_vacancies(&mut self) {
        self.vacancies.declared.clear();
        self.count_losses();
    }

    /// Recomputes which committee members can no longer vote, and how many of the others are
    /// reachable.
    pub(crate) fn count_losses(&mut self) {
        let register = self.chain.ledger.register();
        let me = self.options.me;
        let is_vacant = self.is_vacant();
        let connected = self.catchup.connected();
        let (mut lost, mut reachable) = (Vec::new(), 0);
        for seat in self.view.seats() {
            let member = seat.member;
            // If the member's key on the ledger differs from its key in this view, the member has
            // rejoined and lost the old key. Keys also change with every view, so we compare them
            // only if the ledger is in the same view as we are.
            let rejoined = register.view() == self.view.id()
                && register
                    .get(&member)
                    .is_some_and(|listed| listed.consensus() != seat.key);
            let said = if member == me {
                is_vacant
            } else {
                self.vacancies.declared.contains_key(&member)
            };
            if seat.key.is_none() || rejoined || said {
                lost.push(member);
            } else if member == me || connected.contains(&member) {
                reachable += 1;
            }
        }
        self.vacancies.losses = LostSeats {
            lost,
            reachable,
            is_vacant,
        };
    }
}
