//! Uses the overlay's failure detector to choose download peers.
//!
//! Hints are not trusted. They affect only which connected peers are asked, and never which data is
//! accepted. Wrong hints can delay a download but cannot stop it.

use std::collections::BTreeSet;

use consortium_committee::{MEMBERS_MAX, MemberId};
use consortium_machine::{Outbox, Span, Time};

use super::gather::Gather;
use super::machine::{Bootstrap, State};

/// After this long without progress, suspected peers are asked too, because one of them may be the
/// only source.
const DOUBT: Span = Span::from_ms(2_000);

/// Unverified information from the overlay (the gossip and failure detection layer).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hint {
    /// This member appears to be unreachable.
    Suspect(MemberId),
    /// This member is reachable again.
    Trust(MemberId),
    /// A random sample of reachable members. If all [peer slots](super::PEERS_MAX) are in use,
    /// these members replace the peers that have no data for us.
    Sample(Vec<MemberId>),
}

impl Bootstrap {
    /// Processes a hint at time `now`, like any other input.
    pub fn hint(&mut self, now: Time, hint: Hint, out: &mut Outbox<Self>) {
        match hint {
            Hint::Suspect(who) if self.suspected.len() < MEMBERS_MAX => {
                self.suspected.insert(who);
            }
            Hint::Suspect(_) => {}
            Hint::Trust(who) => {
                self.suspected.remove(&who);
            }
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

    /// Returns the peers that have nothing to offer and can be replaced. Committee members are
    /// kept, because we may need them to report their latest blocks.
    fn idle(&self) -> Vec<MemberId> {
        let State::Gather(gather) = &self.state else {
            return Vec::new();
        };

        let view = &self.chain.newest().view;
        let is_idle = |who: &&MemberId| !self.gives(gather, who) && view.seat_of(who).is_none();
        self.peers.keys().filter(is_idle).copied().collect()
    }

    /// Returns the peers that should get no requests now, because the failure detector suspects
    /// them.
    ///
    /// Suspected peers are still asked if the download is stalled or no other peer can serve it.
    /// They are also asked if more than a third of all peers are suspected, because that suggests
    /// that our own network is at fault or that attackers are trying to isolate us.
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
