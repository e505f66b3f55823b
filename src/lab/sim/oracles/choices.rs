//! Checks that every leader change preserves the payloads that may have been decided.
//!
//! A wrong leader change causes a fork only if some member really has decided, and if the others
//! then decide without it. That is rare, so this oracle looks at the votes instead. A payload is
//! *chosen* once the faulty members could complete a decision with their own votes:
//!
//! - q − f correct members have sent ACCEPT for it in one leader term, or
//! - in a view with unanimous decisions, n − f correct members have sent WRITE for it in one term.
//!
//! No correct member may send WRITE for another payload in a later term. This also holds if fewer
//! than f members are faulty, because the others cannot know that.

use std::collections::BTreeMap;

use consortium_committee::{Ballot, Height, Kind};

use super::ledger::{faulty_max, quorum};
use crate::actors::membership_plan::{Set, bit};

/// The committee in which a vote is cast.
#[derive(Clone, Copy)]
pub(crate) struct Committee {
    pub(crate) seats: usize,
    /// Whether the WRITEs of all members decide.
    pub(crate) is_unanimous: bool,
}

impl Committee {
    /// Returns whether `correct` votes for `ballot` choose its payload.
    fn chooses(self, ballot: &Ballot, correct: usize) -> bool {
        let with_faulty = correct + faulty_max(self.seats);
        match ballot.kind {
            Kind::Accept => with_faulty >= quorum(self.seats),
            Kind::Write => self.is_unanimous && with_faulty >= self.seats,
            Kind::Propose | Kind::Persist => false,
        }
    }
}

/// The WRITEs and ACCEPTs that members have sent at the heights that are not certified yet.
#[derive(Default)]
pub(crate) struct Choices {
    signers: BTreeMap<Height, BTreeMap<Ballot, Set>>,
    certified: Height,
}

impl Choices {
    /// Stops checking the heights up to `certified`. A leader change binds nothing there, so a
    /// member that lags may write anything.
    pub(crate) fn on_certified(&mut self, certified: Height) {
        if certified > self.certified {
            self.certified = certified;
            self.signers = self.signers.split_off(&certified.next());
        }
    }

    /// Records a vote of the member `signer`, and returns an error if a WRITE contradicts a chosen
    /// payload. Only the votes of the members for which `is_correct` holds count.
    pub(crate) fn on_vote(
        &mut self,
        signer: usize,
        ballot: Ballot,
        committee: Committee,
        is_correct: impl Fn(usize) -> bool,
    ) -> Result<(), String> {
        if ballot.height <= self.certified {
            return Ok(());
        }
        let votes = self.signers.entry(ballot.height).or_default();
        *votes.entry(ballot).or_default() |= bit(signer);

        // A member counts as faulty from the moment at which its disk is rolled back.
        let correct = |signers: Set| {
            let members = (0..Set::BITS as usize).filter(|member| signers & bit(*member) != 0);
            members.filter(|member| is_correct(*member)).count()
        };

        // The vote that completes a choice can be sent after the WRITE that contradicts it.
        for (earlier, choosers) in votes.iter().filter(|(other, _)| other.view == ballot.view) {
            for (later, writers) in votes
                .iter()
                .filter(|(other, _)| contradicts(other, earlier))
            {
                if committee.chooses(earlier, correct(*choosers)) && correct(*writers) > 0 {
                    return Err(format!(
                        "a correct member sent {later:?}, although {earlier:?} may have decided"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Returns whether `later` is a WRITE for another payload in a later term of the same view.
fn contradicts(later: &Ballot, earlier: &Ballot) -> bool {
    later.kind == Kind::Write
        && later.view == earlier.view
        && later.regency > earlier.regency
        && later.digest != earlier.digest
}

#[cfg(test)]
mod tests {
    use consortium_committee::{Regency, ViewId};
    use consortium_crypto::Digest;

    use super::*;

    #[test]
    fn a_write_may_differ_only_from_a_payload_that_cannot_have_been_decided() {
        let ballot = |kind, regency, digest| Ballot {
            kind,
            view: ViewId(0),
            regency: Regency(regency),
            height: Height(1),
            digest: Digest([digest; 32]),
        };
        let is_correct = |member| member != 3;

        for (kind, signers, is_unanimous, is_allowed) in [
            (Kind::Accept, &[0][..], false, true),
            (Kind::Accept, &[0, 3], false, true),
            (Kind::Accept, &[0, 1], false, false),
            (Kind::Write, &[0, 1, 2], false, true),
            (Kind::Write, &[0, 1, 3], true, true),
            (Kind::Write, &[0, 1, 2], true, false),
        ] {
            let committee = Committee {
                seats: 4,
                is_unanimous,
            };
            let mut choices = Choices::default();
            let mut vote = |signer, ballot| choices.on_vote(signer, ballot, committee, is_correct);
            for signer in signers {
                assert_eq!(vote(*signer, ballot(kind, 0, 1)), Ok(()));
            }

            assert_eq!(vote(1, ballot(Kind::Write, 1, 1)), Ok(()));
            let other = vote(2, ballot(Kind::Write, 1, 2));
            assert_eq!(other.is_ok(), is_allowed, "{kind:?} by {signers:?}");
        }
    }
}
