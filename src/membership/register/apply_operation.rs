//! Applies ledger operations to the membership register, as specified in
//! `docs/reference/ledger-operations.md`.
//!
//! A member can change only its own entry directly. Any other change needs a vote (see `vote`) or
//! evidence of a fault. Each operation runs all of its checks before it changes anything.

use consortium_blocks::Feature;
use consortium_blocks::evidence::{Evidence, FaultKind, Law};
use consortium_committee::{Height, KeyProof, MEMBERS_MAX, MemberId, POSITIONS_MAX, View};
use consortium_crypto::{Digest, PublicKey};

use super::member::{Certified, Member, Status};
use super::operation::{Motion, Operation, Request};
use super::quotas::{Charge, RETIRED_KEYS_FOR_IDENTITY_MAX};
use super::{Asked, Ballot, Deed, Done, LIST_BYTES_MAX, Place, REQUESTS_MAX, Refusal, Register};

impl Register {
    pub(super) fn act(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        operation: Operation,
    ) -> Result<Done, Refusal> {
        match operation {
            Operation::Move(motion) => self.propose(place, signer, motion),
            Operation::Approve(ballot) => self.vote(place, signer, &ballot, true),
            Operation::Reject(ballot) => self.vote(place, signer, &ballot, false),
            Operation::Join(request) => self.ask(place, signer, request),
            Operation::Leave => self.leave(place, signer),
            Operation::Convict(evidence) => self.convict(place, signer, &evidence),
            Operation::Address(address) => self.move_to(place, signer, address),
            Operation::Identity(identity, key) => self.rename(place, signer, &identity, key),
            Operation::CaughtUp(height, digest) => self.catch_up(place, signer, height, &digest),
            Operation::Rejoin(key) => self.rejoin(place, signer, key),
            Operation::Threshold(call, step) => self.generate(place, signer, call, step),
            Operation::Renew => self.renew(place, signer),
            // Only the permission is checked here. The ledger schedules the snapshot.
            Operation::Snapshot => self.joined(signer).map(|_| Done::Effective),
        }
    }

    /// Returns the id of the member whose identity key is `signer`, if that member has a vote.
    pub(super) fn voter(&self, signer: &PublicKey) -> Result<MemberId, Refusal> {
        let id = self.joined(signer)?;
        if self.members[&id].is_newcomer {
            return Err(Refusal::NoVote);
        }
        Ok(id)
    }

    /// Like [`Register::voter`], but also accepts a newcomer, which may change its own entry.
    pub(super) fn joined(&self, signer: &PublicKey) -> Result<MemberId, Refusal> {
        let id = MemberId::of(signer);
        self.having_joined(&id, Refusal::NotListed).map(|_| id)
    }

    /// Returns the member `id` if it has joined and is not on its way out. Fails with the error
    /// `absent` if the member is unknown, or is only invited.
    pub(super) fn having_joined(&self, id: &MemberId, absent: Refusal) -> Result<&Member, Refusal> {
        let member = self.members.get(id).ok_or(absent)?;
        match member.status {
            Status::Invited => Err(absent),
            Status::Leaving => Err(Refusal::Leaving),
            Status::Excluded => Err(Refusal::Excluded),
            Status::Joining | Status::CaughtUp | Status::Seated => Ok(member),
        }
    }

    pub(super) fn member_mut(&mut self, id: &MemberId) -> &mut Member {
        let member = self.members.get_mut(id);
        member.expect("the caller must have checked that this member exists")
    }

    /// Fails if removing a member would leave no candidate for a committee. `number` is the
    /// member's admission number, which identifies it across changes of its identity key.
    pub(super) fn check_rest(&self, number: u32) -> Result<(), Refusal> {
        let stays = |member: &Member| member.number != number && member.is_drawable();
        let goes = |member: &Member| member.number == number && member.is_drawable();
        if self.members.values().any(goes) && !self.members.values().any(stays) {
            return Err(Refusal::LastMember);
        }
        Ok(())
    }

    /// Fails if the register has no room for another member of this encoded size and weight.
    pub(super) fn check_room(&self, bytes: usize, weight: u32) -> Result<(), Refusal> {
        let fits = self.members.len() < MEMBERS_MAX
            && self.number < u32::MAX
            && self.list_bytes() + bytes <= LIST_BYTES_MAX
            && self.positions() + weight as usize <= POSITIONS_MAX;
        if fits { Ok(()) } else { Err(Refusal::Full) }
    }

    /// Handles a request to join. An applicant that is already invited joins immediately, and any
    /// other request opens a ballot.
    fn ask(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        request: Request,
    ) -> Result<Done, Refusal> {
        let id = MemberId::of(signer);
        let invited = match self.members.get(&id) {
            None => None,
            Some(member) if member.status == Status::Invited => Some(member.clone()),
            Some(_) => {
                self.having_joined(&id, Refusal::NotListed)?;
                return Err(Refusal::AlreadyListed);
            }
        };

        let former = self.requests.get(&id).map(|asked| asked.request.key.key);
        let key = request.key.key;
        let is_key_taken = former != Some(key) && self.uses(&key);
        if key == *signer || is_key_taken || self.is_consensus(signer) {
            return Err(Refusal::KeyUsed);
        }

        let height = place.height;
        if let Some(mut member) = invited {
            if !member.may_join_as(&request.name) {
                return Err(Refusal::AlreadyInvited);
            }

            let before = member.bytes();
            member.join(request, height, self.rules_in_effect);
            if self.list_bytes() - before + member.bytes() > LIST_BYTES_MAX {
                return Err(Refusal::Full);
            }
            let certified = member
                .key
                .expect("a member that has joined must have a key");
            self.check_proof(place, signer, &certified.proof)?;

            self.members.insert(id, member);
            self.note_joined(height, id, id, key);
            return Ok(Done::Effective);
        }

        let request_to_evict = self.request_to_evict(height, &id)?;
        self.check_proof(place, signer, &request.key)?;

        self.drop_over(height);
        if let Some(other) = request_to_evict {
            self.drop_request(height, &other);
        }

        let identity = *signer;
        let asked = Asked {
            identity,
            height,
            request,
        };
        if self.binds_ballots() {
            return Ok(self.file_request(asked));
        }

        let ballot = Motion::Invite(*signer).ballot();
        let open = || Ballot::new(Motion::Invite(*signer), height, None);
        self.ballots.entry(ballot).or_insert_with(open);
        self.requests.insert(id, asked);
        self.note(height, Some(id), Some(id), Deed::Requested);
        Ok(self.tally_of(&ballot))
    }

    /// Chooses a pending request to evict, to make room for the applicant `id`'s request to join.
    /// Returns `None` if there is already room. Only a request that nobody has voted on can be
    /// evicted, so this fails if the table is full and every request has votes.
    fn request_to_evict(&self, height: Height, id: &MemberId) -> Result<Option<MemberId>, Refusal> {
        let aged = self.aged_height(height);
        let stays = |asked: &Asked| !asked.is_over(aged);
        let pending = self.requests.iter().filter(|(_, asked)| stays(asked));
        if self.requests.contains_key(id) || pending.clone().count() < REQUESTS_MAX {
            return Ok(None);
        }

        let is_untouched = |asked: &Asked| {
            let about = |ballot: &&Ballot| ballot.motion.newcomer() == Some(&asked.identity);
            self.ballots
                .values()
                .filter(about)
                .all(Ballot::is_untouched)
        };

        let untouched = pending.filter(|(_, asked)| is_untouched(asked));
        let oldest = untouched.min_by_key(|(id, asked)| (asked.height, **id));
        oldest.map(|(id, _)| Some(*id)).ok_or(Refusal::Full)
    }

    /// Removes an applicant's request to join. The ballot on admitting the applicant is removed
    /// too, unless a member proposed the admission.
    pub(super) fn drop_request(&mut self, height: Height, id: &MemberId) {
        let Some(asked) = self.take_request(height, id) else {
            return;
        };

        let ballot_id = Motion::Invite(asked.identity).ballot();
        let ballot = self.ballots.get(&ballot_id);
        if ballot.is_some_and(|ballot| ballot.by.is_none()) {
            self.ballots.remove(&ballot_id);
        }
    }

    /// Removes the ballots and requests that have expired by their age in blocks.
    pub(super) fn drop_over(&mut self, height: Height) {
        let aged = self.aged_height(height);
        let is_over = |(_, asked): &(&MemberId, &Asked)| asked.is_over(aged);
        let over = self.requests.iter().filter(is_over).map(|(id, _)| *id);
        for id in over.collect::<Vec<_>>() {
            self.drop_request(height, &id);
        }

        self.ballots.retain(|_, ballot| !ballot.is_over(aged));
    }

    pub(super) fn note_joined(
        &mut self,
        height: Height,
        by: MemberId,
        id: MemberId,
        key: PublicKey,
    ) {
        self.note(height, Some(by), Some(id), Deed::Status(Status::Joining));
        self.note(height, Some(by), Some(id), Deed::Key(key));
    }

    fn check_proof(
        &self,
        place: &Place<'_>,
        identity: &PublicKey,
        proof: &KeyProof,
    ) -> Result<(), Refusal> {
        if self.is_proved(place, identity, proof) {
            Ok(())
        } else {
            Err(Refusal::BadProof)
        }
    }

    /// Returns whether `key` is a consensus key of a member, of the current committee or of a
    /// pending request to join.
    pub(super) fn is_consensus(&self, key: &PublicKey) -> bool {
        self.members
            .values()
            .any(|member| member.consensus() == Some(*key))
            || self
                .requests
                .values()
                .any(|asked| asked.request.key.key == *key)
            || self.seats.iter().any(|seat| seat.key == Some(*key))
    }

    fn leave(&mut self, place: &Place<'_>, signer: &PublicKey) -> Result<Done, Refusal> {
        let id = MemberId::of(signer);
        let is_invited = |member: &Member| member.status == Status::Invited;
        if !self.members.get(&id).is_some_and(is_invited) {
            let number = self.having_joined(&id, Refusal::NotListed)?.number;
            self.check_rest(number)?;
        }

        self.depart(place.height, id, id);
        Ok(Done::Effective)
    }

    /// Removes a member. If the current or next view still includes it, it is marked as leaving
    /// until that view ends.
    pub(super) fn depart(&mut self, height: Height, by: MemberId, id: MemberId) {
        self.note(height, Some(by), Some(id), Deed::Status(Status::Leaving));
        self.retire(height, by, id, Status::Leaving);
    }

    fn retire(&mut self, height: Height, by: MemberId, id: MemberId, status: Status) {
        if self.is_needed(&id) {
            self.member_mut(&id).status = status;
        } else {
            self.drop_member(height, Some(by), id);
        }
    }

    /// Returns whether the current or the next view still depends on the member `id`. That is the
    /// case if it is on the current committee, or was a candidate in the draw of the current or the
    /// next committee.
    fn is_needed(&self, id: &MemberId) -> bool {
        let is_seated = self.members.get(id).is_some_and(|member| member.is_seated);
        let has = |footing: &super::Footing| footing.members.contains_key(id);
        is_seated
            || has(&self.base)
            || self
                .frozen
                .as_ref()
                .is_some_and(|slate| has(&slate.footing))
    }

    /// Excludes the member with this serial number, which it was given at admission. A member that
    /// changed its identity key can have several entries, and all of them are excluded.
    pub(super) fn exclude(
        &mut self,
        height: Height,
        by: MemberId,
        number: u32,
        fault: Option<FaultKind>,
    ) {
        let is_meant = |(_, member): &(&MemberId, &Member)| member.number == number;
        let meant = self.members.iter().filter(is_meant).map(|(id, _)| *id);
        for id in meant.collect::<Vec<_>>() {
            let deed = match fault {
                Some(kind) => Deed::Convicted(kind),
                None => Deed::Status(Status::Excluded),
            };
            self.note(height, Some(by), Some(id), deed);
            self.retire(height, by, id, Status::Excluded);
        }
    }

    fn convict(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        evidence: &[u8],
    ) -> Result<Done, Refusal> {
        let by = self.joined(signer)?;
        let evidence = Evidence::from_bytes(evidence).map_err(|_| Refusal::BadEvidence)?;
        if evidence.reports_writes() && !self.rules_in_effect.has(Feature::UnanimousDecisions) {
            return Err(Refusal::BadEvidence);
        }

        let view = View::new(self.view, self.chain, self.seats.clone(), &self.chain);
        let view = view.map_err(|_| Refusal::BadEvidence)?;

        let accused = view
            .member(evidence.accused())
            .ok_or(Refusal::BadEvidence)?;
        let member = self.members.get(&accused).ok_or(Refusal::NoMember)?;
        if member.status == Status::Excluded {
            return Err(Refusal::NoChange);
        }
        let number = member.number;
        self.check_rest(number)?;

        let law = Law {
            view: &view,
            bounds: place.bounds,
            ahead_max: place.ahead_max,
            verifier: place.verifier,
        };
        let (_, kind) = evidence.check(&law).map_err(|_| Refusal::BadEvidence)?;

        self.exclude(place.height, by, number, Some(kind));
        Ok(Done::Effective)
    }

    fn move_to(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        address: String,
    ) -> Result<Done, Refusal> {
        let id = self.joined(signer)?;
        let before = &self.members[&id].address;
        if *before == address {
            return Err(Refusal::NoChange);
        }
        if self.list_bytes() - before.len() + address.len() > LIST_BYTES_MAX {
            return Err(Refusal::Full);
        }

        self.member_mut(&id).address = address;
        self.note(place.height, Some(id), Some(id), Deed::Address);
        Ok(Done::Effective)
    }

    /// Changes the signer's identity key. A member's id is derived from that key, so the member
    /// gets a new entry. It keeps its serial number and stays eligible for committees. The old
    /// entry is treated like a member that leaves.
    fn rename(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        identity: &PublicKey,
        proof: KeyProof,
    ) -> Result<Done, Refusal> {
        let id = self.joined(signer)?;

        let member = &self.members[&id];
        let is_own = member.consensus() == Some(proof.key);
        if self.uses(identity) || proof.key == *identity || !is_own && self.uses(&proof.key) {
            return Err(Refusal::KeyUsed);
        }
        // A partner that starts a member is recognised by its key until it has caught up.
        if self.partner_name(signer).is_some() || self.partner_name(identity).is_some() {
            return Err(Refusal::KeyUsed);
        }
        if self.is_under_ballot(place.height, &id) {
            return Err(Refusal::UnderBallot);
        }
        let marks = Charge::Retired(member.number);
        self.check_retired_keys(marks, place.height, RETIRED_KEYS_FOR_IDENTITY_MAX)?;

        let heir = Member {
            identity: *identity,
            key: Some(Certified::admitted(proof)),
            admitted: place.height,
            status: if member.is_drawable() {
                Status::CaughtUp
            } else {
                Status::Joining
            },
            is_seated: false,
            ..member.clone()
        };
        self.check_room(heir.bytes(), heir.weight)?;
        self.check_proof(place, identity, &proof)?;

        let to = MemberId::of(identity);
        self.members.insert(to, heir);
        for other in self.members.values_mut() {
            if other.replaces == Some(id) {
                other.replaces = Some(to);
            }
        }

        self.note(place.height, Some(id), Some(id), Deed::Identity(to));
        self.note(place.height, Some(id), Some(to), Deed::Key(proof.key));
        self.depart(place.height, id, id);
        Ok(Done::Effective)
    }

    fn is_under_ballot(&self, height: Height, id: &MemberId) -> bool {
        let is_against = |ballot: &Ballot| match &ballot.motion {
            Motion::Exclude(member) | Motion::Replace(member, _) => member == id,
            Motion::Invite(_) | Motion::Weight(..) | Motion::Client(..) | Motion::Rules(_) => false,
        };

        let aged = self.aged_height(height);
        let mut open = self.ballots.values().filter(|ballot| !ballot.is_over(aged));
        open.any(is_against)
    }

    fn catch_up(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        height: Height,
        digest: &Digest,
    ) -> Result<Done, Refusal> {
        let id = self.joined(signer)?;
        let member = &self.members[&id];
        if member.status.is_ready() && member.key.is_some() {
            return Err(Refusal::NoChange);
        }
        if member.key.is_none() {
            return Err(Refusal::NoKey);
        }
        if !place.marks.has(height, digest) {
            return Err(Refusal::BadMark);
        }

        let member = self.member_mut(&id);
        member.status = Status::CaughtUp;
        member.is_newcomer = false;
        let number = member.number;
        let replaced = member.replaces.take();
        self.promote_partner(signer, number);
        self.note(
            place.height,
            Some(id),
            Some(id),
            Deed::Status(Status::CaughtUp),
        );

        // The new member was admitted to replace an old one. Do not remove the old member if it is
        // the last candidate for a committee.
        if let Some(old) = replaced
            && let Ok(member) = self.having_joined(&old, Refusal::NoMember)
            && self.check_rest(member.number).is_ok()
        {
            self.depart(place.height, id, old);
        }
        Ok(Done::Effective)
    }

    fn rejoin(
        &mut self,
        place: &Place<'_>,
        signer: &PublicKey,
        proof: KeyProof,
    ) -> Result<Done, Refusal> {
        let id = self.joined(signer)?;

        if self.uses(&proof.key) {
            return Err(Refusal::KeyUsed);
        }

        self.check_rest(self.members[&id].number)?;
        self.check_proof(place, signer, &proof)?;

        let member = self.member_mut(&id);
        member.key = Some(Certified::admitted(proof));
        member.status = Status::Joining;
        self.note_joined(place.height, id, id, proof.key);
        Ok(Done::Effective)
    }

    /// Handles a committee member's request for a new consensus key. The request triggers a view
    /// change, during which each committee member generates a new key. The request itself contains
    /// no key, so the chain never records a key whose secret nobody holds.
    fn renew(&mut self, place: &Place<'_>, signer: &PublicKey) -> Result<Done, Refusal> {
        let id = self.joined(signer)?;
        let member = &self.members[&id];
        if !member.is_seated {
            return Err(Refusal::NoSeat);
        }
        if member.key.is_none() {
            return Err(Refusal::NoKey);
        }

        // Allow one request per member and view, to limit how often it can force a view change.
        if !self.renewals.insert(id) {
            return Err(Refusal::NoChange);
        }

        self.note(place.height, Some(id), Some(id), Deed::Renewal);
        Ok(Done::Effective)
    }
}

impl Asked {
    fn is_over(&self, height: Height) -> bool {
        self.height.plus(super::BALLOT_BLOCKS_MAX) < height
    }
}
