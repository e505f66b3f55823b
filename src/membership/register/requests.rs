//! Binds the ballots about an applicant to its request to join, from format 3.
//!
//! Voters see the name in a request, and anybody can make one. The id of a ballot that admits an
//! applicant therefore covers the request, so an approval of that id cannot admit anything else. A
//! motion that names only the applicant's key, such as `member invite`, counts on the same ballot.
//!
//! Invariants:
//! - A ballot that is bound to a request ends when the request changes or is removed. If it had
//!   votes, the audit trail records that it failed. Tested by
//!   `a_ballot_to_replace_a_member_ends_with_the_request_that_it_is_bound_to`.
//! - A request enters the audit trail only once a member has voted on it, so that strangers cannot
//!   displace the members' history. Tested by
//!   `a_request_enters_the_audit_trail_with_its_first_vote`.

use consortium_blocks::Feature;
use consortium_committee::{Height, MemberId};
use consortium_crypto::{Digest, Domain, Hasher, PublicKey};

use super::{Asked, Ballot, Deed, Done, Motion, Operation, Register, Say};

impl Register {
    pub(super) fn binds_ballots(&self) -> bool {
        self.rules_in_effect.has(Feature::BoundBallots)
    }

    /// Returns the pending request of the key that `motion` would admit, if ballots are bound.
    fn bound_request(&self, motion: &Motion) -> Option<&Asked> {
        if !self.binds_ballots() {
            return None;
        }
        self.requests.get(&MemberId::of(motion.newcomer()?))
    }

    /// Returns the id that a new ballot on `motion` gets.
    pub(super) fn ballot_id(&self, motion: &Motion) -> Digest {
        let Some(asked) = self.bound_request(motion) else {
            return motion.ballot();
        };

        let mut hasher = Hasher::new(Domain::Operation);
        hasher.update(&Operation::Move(motion.clone()).to_bytes());
        hasher.update(&Operation::Join(asked.request.clone()).to_bytes());
        hasher.finish()
    }

    /// Returns the id of the open ballot on the motion with the digest `id`, which may be bound.
    /// Only a proposal is resolved in this way. An approval or a rejection needs the exact id.
    pub(super) fn resolve_ballot(&self, id: &Digest) -> Digest {
        if !self.binds_ballots() || self.ballots.contains_key(id) {
            return *id;
        }

        let is_meant = |motion: &Motion| motion.newcomer().is_some() && motion.ballot() == *id;
        let found = self
            .unnamed_ballots()
            .find(|(_, ballot)| is_meant(&ballot.motion));
        found.map_or(*id, |(bound, _)| *bound)
    }

    /// Iterates over the ballots except those on named invitations, which no request affects.
    fn unnamed_ballots(&self) -> impl Iterator<Item = (&Digest, &Ballot)> {
        let ballots = self.ballots.iter();
        ballots.filter(|(id, _)| self.invited_name(id).is_none())
    }

    /// Returns the ids of the ballots that would admit `identity` under whatever name it asks for.
    fn ballots_about(&self, identity: &PublicKey) -> Vec<Digest> {
        let ballots = self.unnamed_ballots();
        let about = ballots.filter(|(_, ballot)| ballot.motion.newcomer() == Some(identity));
        about.map(|(id, _)| *id).collect()
    }

    /// Removes the ballot `id` because its request has ended. A stranger cannot fill the audit
    /// trail in this way, because each entry needs a member's vote.
    fn end_ballot(&mut self, height: Height, id: Digest) {
        if let Some(ballot) = self.ballots.remove(&id)
            && !ballot.is_untouched()
        {
            let member = ballot.motion.member();
            self.note(height, None, member, Deed::Ballot(id, Say::Fell));
        }
    }

    /// Stores a checked request, and returns the tally of the ballot on admitting its applicant.
    /// Expired ballots and requests must already have been removed.
    pub(super) fn file_request(&mut self, asked: Asked) -> Done {
        let identity = asked.identity;
        let height = asked.height;
        let id = MemberId::of(&identity);

        let former = self.requests.get(&id);
        if former.is_none_or(|former| former.request != asked.request) {
            let earlier = self.ballots_about(&identity);
            let is_first = self.requests.insert(id, asked).is_none();
            if is_first && !earlier.is_empty() {
                self.note(height, Some(id), Some(id), Deed::Requested);
            }

            for ballot in earlier {
                if !is_first {
                    self.end_ballot(height, ballot);
                } else if let Some(ballot) = self.ballots.remove(&ballot) {
                    // Votes that were cast before any request approve the key under any name, so
                    // the ballot keeps them.
                    self.ballots.insert(self.ballot_id(&ballot.motion), ballot);
                }
            }
        }

        let motion = Motion::Invite(identity);
        let mut ballot = self.resolve_ballot(&motion.ballot());
        if !self.ballots.contains_key(&ballot) {
            ballot = self.ballot_id(&motion);
            self.ballots
                .insert(ballot, Ballot::new(motion, height, None));
        }
        self.tally_of(&ballot)
    }

    /// Removes the request of the applicant `id`, and the ballots that are bound to it.
    pub(super) fn take_request(&mut self, height: Height, id: &MemberId) -> Option<Asked> {
        let asked = self.requests.remove(id)?;
        for ballot in self.ballots_about(&asked.identity) {
            if self.ballots[&ballot].motion.ballot() != ballot {
                self.end_ballot(height, ballot);
            }
        }
        Some(asked)
    }

    /// Adds the request that `motion` is about to the audit trail. Call it before the first vote.
    pub(super) fn note_request(&mut self, height: Height, motion: &Motion) {
        if self.bound_request(motion).is_some() {
            self.note(height, motion.member(), motion.member(), Deed::Requested);
        }
    }
}
