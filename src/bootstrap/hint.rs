//! What the overlay of a newcomer says of the members from which it gathers.
//!
//! In: [`Hint`]. Out: who is passed over, and who gets a place.
//! Holds: a hint narrows whom segments are asked of and never widens it; it changes nothing about
//! what is believed; wrong hints delay a gathering and never stop it.
//! Elsewhere: the overlay (`consortium`), whom to ask for what (`checkpoint::Assembler`).

use std::collections::BTreeSet;

use super::gather::Gather;
use super::machine::{Bootstrap, State};
use crate::committee::{MEMBERS_MAX, MemberId};
use crate::machine::{Outbox, Span, Time};

/// When nothing of use has come for so long, suspects are asked too: one may be the only holder.
const DOUBT: Span = Span::from_ms(2_000);

/// What an overlay says. None of it is proved.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hint {
    /// This member does not answer.
    Suspect(MemberId),
    /// It answers again.
    Trust(MemberId),
    /// Some that answer, drawn by the overlay. Where there are more members than
    /// [places](super::PEERS_MAX), they take those of members that give nothing.
    Sample(Vec<MemberId>),
}

impl Bootstrap {
    /// Takes a hint at `now`, as an input is taken.
    pub fn hint(&mut self, now: Time, hint: Hint, out: &mut Outbox<Self>) {
        match hint {
            Hint::Suspect(who) if self.suspected.len() < MEMBERS_MAX => {
                self.suspected.insert(who);
            }
            Hint::Suspect(_) => {}
            Hint::Trust(who) => drop(self.suspected.remove(&who)),
            Hint::Sample(mut sample) => {
                sample.retain(|who| self.waiting.contains(who) && !self.suspected.contains(who));
                for (idle, who) in self.idle().into_iter().zip(sample) {
                    self.leave(now, idle, out);
                    self.on_connected(now, who, out);
                    self.wait(idle);
                }
            }
        }
    }

    /// Who has a place and gives nothing. Seats keep theirs: they say where the chain stands.
    fn idle(&self) -> Vec<MemberId> {
        let State::Gather(gather) = &self.state else {
            return Vec::new();
        };
        let view = &self.chain.newest().view;
        let is_idle = |who: &&MemberId| !self.gives(gather, who) && view.seat_of(who).is_none();
        self.peers.keys().filter(is_idle).copied().collect()
    }

    /// Who is asked for nothing now. Nobody is where no other gives anything, or where more than a
    /// third is suspected: then the fault is ours, or liars want to be asked alone.
    pub(super) fn passed_over(&self, now: Time) -> BTreeSet<MemberId> {
        let State::Gather(gather) = &self.state else {
            return BTreeSet::new();
        };
        let has_place = |who: &&MemberId| self.peers.contains_key(who);
        let mut suspects: BTreeSet<_> = self.suspected.iter().filter(has_place).copied().collect();
        let has_choice = now - gather.progress < DOUBT
            && 3 * suspects.len() <= self.peers.len()
            && self.peers.keys().any(|who| self.gives(gather, who));
        if !has_choice {
            suspects.clear();
        }
        suspects
    }

    fn gives(&self, gather: &Gather, who: &MemberId) -> bool {
        gather.assembler.may_give(who) && !self.suspected.contains(who)
    }
}
