//! Keeps votes unverified if they arrive after a quorum has already voted the same way.
//!
//! Such a *surplus* vote cannot change any outcome. It matters only if its signer later contradicts
//! it, or asks for its own votes after a restart. We therefore keep each member's newest surplus
//! vote of each kind as it arrived, and verify it just before the replica handles an input for
//! which it could matter.
//!
//! Invariants:
//! - An unverified vote never reaches the replica, so it is never counted or stored as evidence.
//!   Tested by `a_late_vote_is_shown_to_its_signer_only_if_it_is_valid`.
//! - A member can replace only its own surplus votes, and only those at decided heights. Tested by
//!   `a_kept_vote_is_released_before_any_input_for_which_it_could_matter`.
//! - At most three votes are kept for each committee member. Enforced by `SurplusVotes`.

use std::collections::BTreeMap;

use consortium_committee::{Ballot, Height, Kind, MemberId};
use consortium_fsm as fsm;
use consortium_machine::Input;
use consortium_replica::{Command, Consortium, Heard};

use crate::threads::unverified_vote::UnverifiedVote;

/// The newest surplus votes of each member.
#[derive(Default)]
pub(super) struct SurplusVotes(BTreeMap<(MemberId, Kind), UnverifiedVote>);

impl SurplusVotes {
    /// Keeps a surplus vote. Call [`SurplusVotes::before_vote`] first.
    pub(super) fn keep(&mut self, vote: UnverifiedVote) {
        let place = |ballot: &Ballot| (ballot.view, ballot.height, ballot.regency);
        let key = (vote.from(), vote.ballot().kind);
        let held = self.0.get(&key);
        if held.is_none_or(|held| place(held.ballot()) < place(vote.ballot())) {
            self.0.insert(key, vote);
        }
    }

    /// Removes and returns the vote that a new vote of `from` could contradict. Only a WRITE can be
    /// surplus at an undecided height, and the replica looks for contradictions only there.
    pub(super) fn before_vote(
        &mut self,
        from: MemberId,
        kind: Kind,
        decided: Height,
    ) -> Option<UnverifiedVote> {
        let held = self.0.get(&(from, kind))?;
        let is_open = kind == Kind::Write && held.ballot().height > decided;
        if !is_open {
            return None;
        }

        self.0.remove(&(from, kind))
    }

    /// Removes and returns the votes that the replica must see before `input`.
    pub(super) fn before(
        &mut self,
        input: &Input<Consortium>,
        decided: Height,
    ) -> Vec<UnverifiedVote> {
        let member = match input {
            Input::Message {
                from,
                message: Heard::Order(order),
            } => match &**order {
                fsm::Message::Propose(..) => return Vec::new(),
                fsm::Message::Vote(vote) => {
                    return Vec::from_iter(self.before_vote(*from, vote.ballot.kind, decided));
                }
                // It contains the reports of other members, which may contradict their votes.
                fsm::Message::Sync(_) => {
                    return std::mem::take(&mut self.0).into_values().collect();
                }
                fsm::Message::Stop(_)
                | fsm::Message::Resign(_)
                | fsm::Message::StopData(..)
                | fsm::Message::Decision(..)
                | fsm::Message::Fetch(..)
                | fsm::Message::Payload(..)
                | fsm::Message::Status(_)
                | fsm::Message::Recall(_) => from,
            },
            // A vote shows that its signer is alive, so it must not be handled after these.
            Input::Message {
                from,
                message: Heard::Vacant(_),
            }
            | Input::Command(Command::Disconnected(from)) => from,
            Input::Message { .. } | Input::Command(_) | Input::Timer(_) => return Vec::new(),
        };

        let kinds = [Kind::Write, Kind::Accept, Kind::Persist].into_iter();
        kinds
            .filter_map(|kind| self.0.remove(&(*member, kind)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use consortium_committee::{Regency, Seat, ViewId, Vote};
    use consortium_crypto::internal::vouch;
    use consortium_crypto::{Digest, Signature};
    use consortium_replica::Message;

    use super::*;

    const MEMBER: MemberId = MemberId(Digest([1; 32]));
    const OTHER: MemberId = MemberId(Digest([2; 32]));

    fn write(height: u64, digest: u8) -> fsm::Message {
        fsm::Message::Vote(Vote {
            ballot: Ballot {
                kind: Kind::Write,
                view: ViewId(0),
                regency: Regency(0),
                height: Height(height),
                digest: Digest([digest; 32]),
            },
            seat: Seat(1),
            signature: Signature([0; 64]),
        })
    }

    fn heard(from: MemberId, message: fsm::Message) -> Input<Consortium> {
        let message = Heard::Order(vouch(message));
        Input::Message { from, message }
    }

    #[test]
    fn a_kept_vote_is_released_before_any_input_for_which_it_could_matter() {
        let recall = || fsm::Message::Recall(fsm::Recall::Ask(1));
        // (input, decided height, whether the WRITE of `MEMBER` at height 5 is released)
        let cases = [
            (heard(MEMBER, write(5, 2)), 4, true),
            (heard(MEMBER, write(6, 2)), 4, true),
            (heard(MEMBER, write(6, 2)), 5, false),
            (heard(OTHER, write(5, 2)), 4, false),
            (heard(MEMBER, recall()), 9, true),
            (heard(OTHER, recall()), 9, false),
            (Input::Command(Command::Disconnected(MEMBER)), 9, true),
        ];
        for (number, (input, decided, is_released)) in cases.into_iter().enumerate() {
            let mut votes = SurplusVotes::default();
            // The later and the older vote must not replace the first.
            for message in [write(5, 1), write(5, 3), write(4, 4)] {
                let frame = Message::Order(message).to_bytes();
                votes.keep(UnverifiedVote::parse(MEMBER, &frame).expect("a vote"));
            }
            let released = votes.before(&input, Height(decided));
            let digests: Vec<Digest> = released.iter().map(|it| it.ballot().digest).collect();
            let expected = Vec::from_iter(is_released.then_some(Digest([1; 32])));
            assert_eq!(digests, expected, "case {number}");
        }
    }
}
