//! Motions and voting.
//!
//! A motion takes effect as soon as it has n − f approvals. It is validated when it is proposed and
//! again when it passes, because the register may have changed in between. Only the votes of
//! members that still have a vote are counted.

use consortium_blocks::{Clients, Feature, LISTED_CLIENTS_MAX, ViewRules};
use consortium_committee::{Height, MemberId, POSITIONS_MAX, WEIGHT_MAX};
use consortium_crypto::{Digest, PublicKey};

use super::invitation::Terms;
use super::member::{Member, Status};
use super::operation::Motion;
use super::{
    Asked, BALLOTS_MAX, BALLOTS_PER_MEMBER_MAX, Ballot, Deed, Done, Footing, Place, Refusal,
    Register, Say,
};

impl Register {
    /// Opens a ballot on `motion` and records the signer's approval. If the ballot is already open,
    /// only records the approval.
    pub(super) fn propose(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        motion: Motion,
    ) -> Result<Done, Refusal> {
        let mut id = self.resolve_ballot(&motion.ballot());
        if !self.is_open(&id, place.height) {
            let by = self.make_room_for_ballot(place, signer, &motion, None)?;
            id = self.ballot_id(&motion);
            self.open_ballot(place.height, by, id, motion);
        }
        self.vote(place, signer, &id, true)
    }

    pub(super) fn is_open(&self, id: &Digest, height: Height) -> bool {
        let aged = self.aged_height(height);
        self.ballots
            .get(id)
            .is_some_and(|ballot| !ballot.is_over(aged))
    }

    /// Checks that `signer` may open a ballot on `motion`, and then removes the expired ballots and
    /// requests. `terms` are those of a named invitation. Returns the signer's id.
    pub(super) fn make_room_for_ballot(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        motion: &Motion,
        terms: Option<&Terms>,
    ) -> Result<MemberId, Refusal> {
        let by = self.voter(signer)?;
        let height = place.height;
        self.check(motion, terms)?;

        let number = self.members[&by].number;
        let aged = self.aged_height(height);
        let open = || self.ballots.values().filter(|ballot| !ballot.is_over(aged));
        if open().filter(|ballot| ballot.by == Some(number)).count() >= BALLOTS_PER_MEMBER_MAX {
            return Err(Refusal::TooManyBallots);
        }
        if open().filter(|ballot| ballot.by.is_some()).count() >= BALLOTS_MAX {
            return Err(Refusal::Full);
        }

        self.drop_over(height);
        Ok(by)
    }

    pub(super) fn open_ballot(&mut self, height: Height, by: MemberId, id: Digest, motion: Motion) {
        let number = self.members[&by].number;
        let member = motion.member();
        self.ballots
            .insert(id, Ballot::new(motion, height, Some(number)));
        self.note(height, Some(by), member, Deed::Ballot(id, Say::Opened));
    }

    /// Records a vote, and closes the ballot if that decides it.
    pub(super) fn vote(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        id: &Digest,
        is_approval: bool,
    ) -> Result<Done, Refusal> {
        let by = self.voter(signer)?;
        let height = place.height;
        if !self.is_open(id, height) {
            return Err(Refusal::NoBallot);
        }
        let ballot = &self.ballots[id];

        let number = self.members[&by].number;
        let side = if is_approval {
            &ballot.approvals
        } else {
            &ballot.rejections
        };
        let is_repeat = side.contains(&number);
        let votes = self.of_numbers(side).len() + usize::from(!is_repeat);
        let majority = self.majority();
        let is_over = if is_approval {
            votes >= majority.needed
        } else {
            majority.is_blocked_by(votes)
        };

        // A member may repeat its vote if that closes the ballot. This can be necessary after
        // members have left, because fewer votes are then needed, and the votes already cast may be
        // enough.
        if ballot.has_vote_of(number) && !(is_repeat && is_over) {
            return Err(Refusal::AlreadyVoted);
        }

        let motion = ballot.motion.clone();
        let is_first = ballot.is_untouched();
        let terms = self.invited_terms(id);
        if is_over && is_approval {
            self.check(&motion, terms.as_ref())?;
        }

        if is_first && terms.is_none() {
            self.note_request(height, &motion);
        }

        let ballot = self
            .ballots
            .get_mut(id)
            .expect("the ballot must still exist, because it was found above");
        let (side, say) = if is_approval {
            (&mut ballot.approvals, Say::Approved)
        } else {
            (&mut ballot.rejections, Say::Rejected)
        };
        if side.insert(number) {
            self.note(height, Some(by), motion.member(), Deed::Ballot(*id, say));
        }
        if !is_over {
            return Ok(self.tally_of(id));
        }

        self.ballots.remove(id);
        let say = if is_approval { Say::Passed } else { Say::Fell };
        self.note(height, Some(by), motion.member(), Deed::Ballot(*id, say));
        if is_approval {
            return self.carry_out(height, by, motion, terms);
        }

        // The members have rejected the applicant, unless they rejected only one name for it.
        if let Motion::Invite(identity) = &motion
            && terms.is_none()
        {
            self.take_request(height, &MemberId::of(identity));
        }
        Ok(Done::Fell)
    }

    /// Returns the current tally of an open ballot.
    pub(super) fn tally_of(&self, id: &Digest) -> Done {
        let approvals = match self.ballots.get(id) {
            Some(ballot) => self.of_numbers(&ballot.approvals).len(),
            None => 0,
        };
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        Done::Open {
            ballot: *id,
            approvals: count(approvals),
            needed: count(self.majority().needed),
        }
    }

    /// Checks that `motion` can be applied to the current register. `terms` are those of a named
    /// invitation.
    fn check(&self, motion: &Motion, terms: Option<&Terms>) -> Result<(), Refusal> {
        match motion {
            // A partner keeps its name when it starts a member, so it cannot inherit another.
            Motion::Invite(identity) if let Some(own) = self.partner_name(identity) => {
                if terms.is_some_and(|terms| terms.name != own) {
                    return Err(Refusal::KeyUsed);
                }
                self.check_newcomer(identity, terms, 1, false)
            }
            Motion::Replace(_, identity) if self.partner_name(identity).is_some() => {
                Err(Refusal::KeyUsed)
            }
            Motion::Invite(identity) => {
                // The newcomer would be called `member#N`, which is not what the voters saw.
                let is_promised = |name: &str| {
                    let mut others = self
                        .members
                        .values()
                        .filter(|member| member.identity != *identity);
                    others.any(|other| other.name.eq_ignore_ascii_case(name))
                };
                if let Some(roster) = &self.roster
                    && let Some(Terms { name, .. }) = terms
                    && (roster.names.is_taken(name) || is_promised(name))
                {
                    return Err(Refusal::AlreadyListed);
                }
                self.check_newcomer(identity, terms, 1, false)
            }
            Motion::Replace(old, identity) => {
                let weight = self.having_joined(old, Refusal::NoMember)?.weight;
                self.check_newcomer(identity, terms, weight, true)
            }
            Motion::Exclude(id) => {
                let member = self.members.get(id).ok_or(Refusal::NoMember)?;
                if member.status == Status::Excluded {
                    return Err(Refusal::NoChange);
                }
                self.check_rest(member.number)
            }
            Motion::Weight(id, weight) => self.check_weight(id, *weight),
            Motion::Client(Clients::MEMBERS, true)
                if self.clients.is_none() && self.rules_in_effect.has(Feature::NamedClients) =>
            {
                Ok(())
            }
            Motion::Client(key, is_listed) => {
                let clients = self.clients.as_ref().ok_or(Refusal::ClientsOpen)?;
                if clients.contains(key) == *is_listed {
                    return Err(Refusal::NoChange);
                }
                if *is_listed && clients.len() >= LISTED_CLIENTS_MAX {
                    Err(Refusal::Full)
                } else {
                    Ok(())
                }
            }
            Motion::Rules(rules) => self.check_rules(rules),
        }
    }

    fn check_newcomer(
        &self,
        identity: &PublicKey,
        terms: Option<&Terms>,
        weight: u32,
        may_be_invited: bool,
    ) -> Result<(), Refusal> {
        let id = MemberId::of(identity);
        match self.members.get(&id).map(|member| member.status) {
            None => {}
            Some(Status::Invited) if may_be_invited => {}
            Some(Status::Invited) => return Err(Refusal::AlreadyInvited),
            Some(_) => {
                self.having_joined(&id, Refusal::NoMember)?;
                return Err(Refusal::AlreadyListed);
            }
        }

        if self.is_consensus(identity) {
            return Err(Refusal::KeyUsed);
        }

        let mut newcomer = Member::invited(*identity, self.number, Height(0));
        if let Some(asked) = self.requests.get(&id) {
            newcomer.join(asked.request.clone(), Height(0), self.rules_in_effect);
        }
        newcomer.set_terms(terms.cloned());
        self.check_room(newcomer.bytes(), weight)
    }

    fn check_weight(&self, id: &MemberId, weight: u32) -> Result<(), Refusal> {
        let member = self.having_joined(id, Refusal::NoMember)?;
        if weight > WEIGHT_MAX {
            return Err(Refusal::BadWeight);
        }
        if weight == member.weight {
            return Err(Refusal::NoChange);
        }

        let positions = self.positions() - member.weight as usize + weight as usize;
        if positions > POSITIONS_MAX {
            return Err(Refusal::Full);
        }
        match weight {
            0 => self.check_rest(member.number),
            _ => Ok(()),
        }
    }

    fn check_rules(&self, rules: &ViewRules) -> Result<(), Refusal> {
        if *rules == self.rules {
            return Err(Refusal::NoChange);
        }
        rules.check().map_err(|_| Refusal::BadRules)?;

        let footing = Footing {
            rules: *rules,
            ..self.footing()
        };
        footing.seats().map(|_| ()).map_err(|_| Refusal::BadRules)
    }

    /// Applies a motion that has passed and that [`Self::check`] has accepted.
    fn carry_out(
        &mut self,
        height: Height,
        by: MemberId,
        motion: Motion,
        terms: Option<Terms>,
    ) -> Result<Done, Refusal> {
        match motion {
            Motion::Invite(identity) => self.admit(height, by, identity, None, terms),
            Motion::Replace(old, identity) => self.admit(height, by, identity, Some(old), terms),
            Motion::Exclude(id) => {
                let number = self.member_mut(&id).number;
                self.exclude(height, by, number, None);
            }
            Motion::Weight(id, weight) => {
                self.member_mut(&id).weight = weight;
                self.note(height, Some(by), Some(id), Deed::Weight(weight));
            }
            Motion::Client(key, is_listed) => {
                let clients = self.clients.get_or_insert_default();
                if is_listed {
                    clients.insert(key);
                } else {
                    clients.remove(&key);
                }
                self.note(height, Some(by), None, Deed::Client(key, is_listed));
            }
            Motion::Rules(rules) => {
                self.rules = rules;
                self.note(height, Some(by), None, Deed::Rules);
            }
        }
        Ok(Done::Effective)
    }

    /// Invites a prospective member, on `terms` if there are any. If it has already asked to join
    /// with a permitted name and address, it joins immediately.
    fn admit(
        &mut self,
        height: Height,
        by: MemberId,
        identity: PublicKey,
        old: Option<MemberId>,
        terms: Option<Terms>,
    ) {
        let id = MemberId::of(&identity);
        let weight = old
            .and_then(|old| self.members.get(&old))
            .map(|member| member.weight);
        let asked = self.take_request(height, &id);
        // Other ballots to invite this member are now redundant.
        let invite = Motion::Invite(identity);
        self.ballots.retain(|_, ballot| ballot.motion != invite);

        if !self.members.contains_key(&id) {
            let number = self.number;
            self.number += 1;
            self.members
                .insert(id, Member::invited(identity, number, height));
        }

        let rules = self.rules_in_effect;
        let partner_name = self.partner_name(&identity).map(str::to_owned);
        let member = self.member_mut(&id);
        if let Some(name) = partner_name {
            member.name = name;
        }
        member.replaces = old.or(member.replaces);
        member.weight = weight.unwrap_or(member.weight);
        member.set_terms(terms);

        let is_permitted = |Asked { request, .. }: &Asked| {
            member.may_join_as(&request.name) && member.may_join_at(&request.address)
        };
        match asked.filter(is_permitted) {
            Some(Asked { request, .. }) => {
                let key = request.key.key;
                member.join(request, height, rules);
                self.note_joined(height, by, id, key);
            }
            None => self.note(height, Some(by), Some(id), Deed::Status(Status::Invited)),
        }
    }
}
