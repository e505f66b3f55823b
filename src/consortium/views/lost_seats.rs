//! Tracks which seats can no longer vote, so that operators can tell whether the view still has a
//! quorum.
//!
//! A seat is *lost* if the view has no key for it, if its member has rejoined with a different key,
//! or if its member declares it vacant, as a halted member does. The loss of a key cannot be
//! proved, so this information is only reported and never affects the protocol.
//!
//! A member can declare only its own seat vacant, so a false declaration counts as one of the f
//! faults. A later vote from that seat cancels the declaration, and so does a new view.

use std::collections::BTreeMap;

use crate::committee::{MemberId, Sizes, ViewId};
use crate::consortium::message::Message;
use crate::consortium::replica::{Consortium, Out};
use crate::fsm::NormalState;
use crate::machine::To;

/// The availability of the view's seats, as far as this member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostSeats {
    /// The members whose seats can no longer vote, in seat order.
    pub lost: Vec<MemberId>,
    /// The number of other seats that are connected and not lost, plus our own unless it is lost.
    pub reachable: usize,
    /// Whether we have a seat but cannot vote with it.
    pub is_vacant: bool,
}

impl LostSeats {
    /// Returns whether too few seats remain for a quorum, in which case the view can never order
    /// another block.
    pub fn is_dead(&self, sizes: &Sizes) -> bool {
        sizes.n - self.lost.len() < sizes.q
    }
}

/// The declarations of vacancy in the current view, at most one per seat.
#[derive(Debug, Default)]
pub(crate) struct Vacancies {
    /// The members that declared their seat vacant, each with whether it has disconnected since.
    declared: BTreeMap<MemberId, bool>,
    /// The cached result of [`Consortium::count_losses`].
    losses: LostSeats,
}

impl Vacancies {
    /// Returns the current availability of the seats.
    pub(crate) fn losses(&self) -> &LostSeats {
        &self.losses
    }
}

impl Consortium {
    /// Returns whether we have a seat but cannot vote with it. Erasing the old key between two
    /// views does not count.
    fn is_vacant(&self) -> bool {
        let is_seated = self.view.seat_of(&self.options.me).is_some();
        let is_wiped = matches!(self.ordering.normal_state(), NormalState::Wiped {});
        let signs = self.ordering.has_voter() && !is_wiped && !self.chain.has_halted;
        is_seated && !signs && !self.handover.is_between()
    }

    /// Declares our seat vacant to `to`, if it is.
    pub(crate) fn tell_vacancy(&mut self, to: To<MemberId>, out: &mut Out) {
        if self.is_vacant() {
            out.send(to, Message::Vacant(self.view.id()));
        }
    }

    /// Records a member's declaration that its seat is vacant.
    pub(crate) fn on_vacant(&mut self, from: MemberId, view: ViewId) {
        let is_its_seat = view == self.view.id() && self.view.seat_of(&from).is_some();
        if is_its_seat && self.vacancies.declared.insert(from, false).is_none() {
            self.count_losses();
        }
    }

    /// Cancels a member's declaration, because it has voted.
    pub(crate) fn on_alive(&mut self, from: &MemberId) {
        if self.vacancies.declared.remove(from).is_some() {
            self.count_losses();
        }
    }

    /// Notes that a member has disconnected. Its declaration remains valid until it reconnects.
    pub(crate) fn doubt_vacancy(&mut self, of: &MemberId) {
        if let Some(has_fallen) = self.vacancies.declared.get_mut(of) {
            *has_fallen = true;
        }
    }

    /// Discards a reconnected member's old declaration, which it will repeat if it is still true. A
    /// declaration made since the disconnection is kept, because it can arrive before we learn of
    /// the new connection.
    pub(crate) fn forget_vacancy(&mut self, of: &MemberId) {
        if self.vacancies.declared.get(of) == Some(&true) {
            self.vacancies.declared.remove(of);
        }
    }

    /// Discards all declarations at the start of a view.
    pub(crate) fn forget_vacancies(&mut self) {
        self.vacancies.declared.clear();
        self.count_losses();
    }

    /// Recomputes which seats are lost and which are reachable.
    pub(crate) fn count_losses(&mut self) {
        let register = self.chain.ledger.register();
        let me = self.options.me;
        let is_vacant = self.is_vacant();
        let connected = self.catchup.connected();
        let (mut lost, mut reachable) = (Vec::new(), 0);
        for seat in self.view.seats() {
            let member = seat.member;
            // The register may already belong to the next view, whose keys differ anyway.
            let rejoined = register.view() == self.view.id()
                && register
                    .get(&member)
                    .is_some_and(|listed| listed.consensus() != seat.key);
            let said = match member == me {
                true => is_vacant,
                false => self.vacancies.declared.contains_key(&member),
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
