//! The normal case of the protocol at each height: PROPOSE, WRITE, ACCEPT and the decision.
//!
//! Messages can arrive in any order. Each input is therefore recorded in its instance, and the
//! `try_` functions then take whichever steps have become possible.
//!
//! Invariants:
//! - We send WRITE only for a validated payload from the current leader. If the last leader change
//!   requires a certain payload at that height, it must be that one. Enforced by `try_write`.
//! - The payload is durable before our WRITE is sent. Otherwise a power loss could leave a lock on
//!   a payload that no member has, and block the height permanently. Tested by
//!   `one_height_holds_in_two_regencies`.
//! - We send ACCEPT only after the WRITE certificate is durable as our lock. Asserted in
//!   `try_accept`.
//! - We count a peer's vote only for a height within a bounded window ahead of the decided blocks,
//!   or to answer its ACCEPT for a unanimous decision. Asserted in `instance`.
//! - The first PROPOSE of a leader term is durable before it is sent. Tested by
//!   `only_the_first_proposal_of_a_term_waits_for_the_log`.

use consortium_committee::{Certificate, Height, Vote, Voter, VoterRecord};
use consortium_crypto::{Digest, Verified};
use consortium_machine::mutants::{self, Mutant};

use super::core::Scene;
use super::instance::{Counted, Decided, Instance};
use super::message::{Message, Payload};
use super::{Event, Record};

impl Scene<'_> {
    /// Returns the instance for `height`, and records the time of its first activity.
    fn instance(&mut self, height: Height) -> &mut Instance {
        assert!(
            self.core.is_open(height),
            "votes count only within the window"
        );

        let instance = self.core.instance(height);
        instance.open(self.now);
        instance
    }

    /// Proposes `payload` as the leader, and sends our own WRITE vote for it. The payload is not
    /// validated, because we built it ourselves or recovered it in a leader change.
    pub(super) fn propose(&mut self, height: Height, payload: Payload) {
        let regency = self.core.regency;
        let may_propose = self.core.may_vote && self.core.is_leading() && self.core.is_open(height);
        if !may_propose || !self.core.allows(height, &payload.digest) {
            return; // The window or the leader changed while the payload was being built.
        }

        // The voter refuses if we have proposed another payload here, even before a restart.
        let Some(voter) = &mut self.core.voter else {
            return;
        };
        let Ok((records, vote)) = voter.propose(regency, height, payload.digest) else {
            return;
        };

        let kept = self.core.kept(height);
        let instance = self.instance(height);
        instance.add_payload(&payload, &kept);
        instance.mark_valid(&payload.digest);
        instance.propose(vote.clone());
        assert!(
            instance.is_valid(&payload.digest),
            "a height must have room for our own proposal"
        );

        // A PROPOSE counts in no quorum, so the followers can sync while we do. If we crash and
        // lose it, the record of our first PROPOSE makes us give up this term.
        let is_early = self.core.proposes_early() && self.core.proposed_in == Some(regency);
        self.core.proposed_in = Some(regency);
        if is_early {
            self.send(Message::Propose(*vote, payload.clone()));
        }

        // Save the payload before the PROPOSE record, because `try_write` assumes that the payload
        // is saved whenever that record exists. A single disk sync makes both records durable.
        if !mutants::is(Mutant::LateBytes) {
            self.out.save(Record::Payload(height, payload.clone()));
        }
        self.save(records);

        if !is_early {
            self.send(Message::Propose(*vote, payload));
        }
        self.try_write(height);
    }

    /// Handles a PROPOSE and its payload.
    pub(super) fn on_propose(&mut self, vote: Verified<Vote>, payload: Payload) {
        let ballot = vote.ballot;
        let is_current = ballot.regency == self.core.regency && self.core.is_synchronised;
        if !is_current || !self.core.is_open(ballot.height) || ballot.digest != payload.digest {
            return; // Drop the proposal. If it merely arrived too early, it will be resent.
        }

        if vote.seat != self.core.leader() {
            return self.fault(vote.seat, None);
        }

        // Only the first proposal of a term counts. A different one proves that the leader
        // equivocates.
        let instance = self.instance(ballot.height);
        match instance.propose(vote.clone()) {
            Counted::Conflict(votes) => return self.fault(vote.seat, Some(votes)),
            Counted::Known if instance.payload(&payload.digest).is_some() => return,
            Counted::Known | Counted::New => {}
        }

        // We may have refused this payload for its timestamp in an earlier term. Other members can
        // have locked it all the same, and the height would then be stuck without our vote.
        let is_held = instance.payload(&payload.digest).is_some();
        if is_held && !instance.is_valid(&payload.digest) && instance.decision().is_none() {
            self.out.emit(Event::Check(ballot.height, payload.clone()));
        }

        self.take_payload(ballot.height, payload);
    }

    /// Stores a payload and, if it is new, asks the replica to validate it.
    pub(super) fn take_payload(&mut self, height: Height, payload: Payload) {
        let kept = self.core.kept(height);
        if self.core.instance(height).add_payload(&payload, &kept) {
            self.core.moves += 1;
            self.out.emit(Event::Check(height, payload));
        } else {
            self.advance(height);
        }
    }

    /// Handles the replica's confirmation that a payload is valid.
    pub(super) fn on_valid(&mut self, height: Height, digest: &Digest) {
        if height <= self.core.decided {
            return;
        }

        self.core.instance(height).mark_valid(digest);
        self.advance(height);
        if self.core.witnessed.contains(&height) {
            self.propose_bound();
        }
    }

    /// Takes every step that the votes and payloads at `height` allow.
    pub(super) fn advance(&mut self, height: Height) {
        self.try_write(height);
        self.try_accept(height);
        self.try_decide(height);
    }

    /// Sends WRITE for the leader's proposal once it is validated, at most once in a leader term.
    fn try_write(&mut self, height: Height) {
        let regency = self.core.regency;
        let Some(instance) = self.core.instances.get(&height) else {
            return;
        };
        let Some(lock) = instance.proposed().filter(|lock| lock.regency == regency) else {
            return;
        };

        // Until we have processed the SYNC of this term, we do not know which payloads may have
        // been decided under an earlier leader.
        if !self.core.may_vote || !self.core.is_synchronised || !self.core.is_open(height) {
            return;
        }

        // If the last leader change requires a certain payload at this height, vote only for that
        // payload.
        if !self.core.allows(height, &lock.digest) {
            return;
        }

        if !instance.is_valid(&lock.digest) || instance.decision().is_some() {
            return;
        }
        let payload = instance.payload(&lock.digest);
        let payload = payload.expect("a payload must be held before we send WRITE for it");

        let Some(voter) = &mut self.core.voter else {
            return;
        };
        let promise = voter.promise(height);
        let written = promise.and_then(|promise| promise.written);
        if written.is_some_and(|written| written.regency >= regency) {
            return;
        }

        let is_own = promise.is_some_and(|promise| promise.proposed == Some(lock));
        let Ok((records, vote)) = voter.write(regency, height, lock.digest) else {
            return;
        };

        // The payload must be durable before the WRITE vote is sent. If we are the leader, we
        // already saved the payload when we proposed it.
        if !is_own && !mutants::is(Mutant::LateBytes) {
            self.out.save(Record::Payload(height, payload));
        }
        self.save_before(&vote, records);
        self.send(Message::Vote(*vote));
        self.core.instance(height).written_at = Some(self.now);

        // A broadcast does not come back to its sender, so we count our own vote here.
        self.on_write(vote);
    }

    /// Counts a WRITE if it belongs to the current leader term.
    pub(super) fn on_write(&mut self, vote: Verified<Vote>) {
        let ballot = vote.ballot;
        let is_current = ballot.regency == self.core.regency && self.core.is_synchronised;
        let counts = is_current || mutants::is(Mutant::LockLowered);
        if !counts || !self.core.is_open(ballot.height) {
            return;
        }

        match self.instance(ballot.height).write(vote.clone()) {
            Counted::New => {
                self.core.moves += 1;
                self.try_accept(ballot.height);
                self.try_decide_unanimously(ballot.height);
            }
            Counted::Known => {}
            Counted::Conflict(votes) => self.fault(vote.seat, Some(votes)),
        }
    }

    /// Once a quorum has sent WRITE for a payload, records a lock on that payload and sends ACCEPT,
    /// unless a unanimous decision may make that unnecessary.
    pub(super) fn try_accept(&mut self, height: Height) {
        if !self.core.may_vote {
            return;
        }

        let regency = self.core.regency;
        let Some(instance) = self.core.instances.get(&height) else {
            return;
        };
        let counted = instance.written(&self.core.view, regency);
        let Some(writes) = counted.or_else(|| self.decided_writes(height)) else {
            return;
        };

        // If we already hold this lock, we have signed the ACCEPT, and `repair` retransmits it.
        let locked = |voter: &Voter| Some(voter.promise(height)?.lock.as_ref()?.ballot);
        let is_locked = self.core.voter.as_ref().and_then(locked) == Some(writes.ballot);
        if is_locked || self.holds_accept(height) {
            return;
        }
        let Some(voter) = &mut self.core.voter else {
            return;
        };

        // The lock is what carries a decision through a leader change. Our ACCEPT may help to
        // decide the height, so we must be able to report the lock from now on.
        let Ok((records, vote)) = voter.accept(&writes) else {
            return;
        };
        assert_eq!(
            locked(voter),
            Some(writes.ballot),
            "ACCEPT requires the lock"
        );

        self.save_before(&vote, records);
        self.send(Message::Vote(*vote));
        self.on_accept(vote);
    }

    /// Counts an ACCEPT. A quorum from an earlier leader term still decides the height.
    pub(super) fn on_accept(&mut self, vote: Verified<Vote>) {
        let height = vote.ballot.height;
        if !self.core.is_open(height) {
            // The sender may lack a WRITE of our unanimous decision, and then needs our ACCEPT.
            if self.core.unaccepted_decision(height).is_some() {
                self.core.instance(height).accept(vote);
                self.try_accept(height);
            }
            return;
        }

        match self.instance(height).accept(vote.clone()) {
            Counted::New => {
                self.core.moves += 1;
                if self.core.view.is_unanimous() {
                    self.try_accept(height); // We may have held ours back.
                }
                self.try_decide(height);
            }
            Counted::Known => {}
            Counted::Conflict(votes) => self.fault(vote.seat, Some(votes)),
        }
    }

    pub(super) fn try_decide(&mut self, height: Height) {
        let Some(instance) = self.core.instances.get(&height) else {
            return;
        };
        match instance.accepted(&self.core.view) {
            Some(certificate) => self.decide(certificate.into_inner()),
            None => self.try_decide_unanimously(height),
        }
    }

    fn try_decide_unanimously(&mut self, height: Height) {
        let Some(instance) = self.core.instances.get(&height) else {
            return;
        };
        if let Some(certificate) = instance.unanimous(&self.core.view) {
            self.decide(certificate.into_inner());
        }
    }

    /// Decides a height, or fetches the payload if we lack it. We need not validate the payload,
    /// because the correct committee members in the WRITE quorum did.
    pub(super) fn decide(&mut self, certificate: Certificate) {
        assert!(
            certificate.is_decision(&self.core.view),
            "only a quorum of ACCEPTs or the WRITEs of all members decide"
        );

        let height = certificate.ballot.height;
        let digest = certificate.ballot.digest;
        let instance = self.core.instance(height);
        let Some(payload) = instance.payload(&digest) else {
            if instance.decision().is_none() && !mutants::is(Mutant::NoFetch) {
                self.send(Message::Fetch(height, digest));
            }
            return;
        };

        match instance.decide(&certificate) {
            Decided::Known => return,
            Decided::Split => return self.out.emit(Event::Split(height)),
            Decided::New => {}
        }

        // Only the time during which a quorum was able to vote says how fast the leader is.
        let opened = instance.opened();
        let short_until = self.core.presence.short_until(self.now);
        let took = opened.map(|opened| self.now - opened.max(short_until));
        self.core.slowest = self.core.slowest.max(took);
        self.core.moves += 1;
        self.settle_wait(&certificate);

        // If we sent WRITE for this payload, it is already in the log.
        let written = self
            .core
            .promise(height)
            .and_then(|promise| promise.written);
        if written.is_none_or(|lock| lock.digest != digest) {
            self.out.save(Record::Payload(height, payload.clone()));
        }
        self.out.save(Record::Decision(certificate.clone()));

        self.out.emit(Event::Decided(height, payload, certificate));
        self.grow();
    }

    /// Handles a decision that a peer sent because we were lagging.
    pub(super) fn on_decision(&mut self, certificate: Certificate, payload: &Payload) {
        let ballot = certificate.ballot;
        if !certificate.is_decision(&self.core.view) || !self.core.is_open(ballot.height) {
            return;
        }

        let kept = self.core.kept(ballot.height);
        self.core
            .instance(ballot.height)
            .add_payload(payload, &kept);
        self.decide(certificate);

        if self.core.unaccepted_decision(ballot.height).is_some() {
            self.try_accept(ballot.height); // An ACCEPT may already be waiting for our answer.
        }
    }

    /// Advances the height up to which all blocks are decided, stopping before the first undecided
    /// height.
    pub(super) fn grow(&mut self) {
        let before = self.core.decided;
        let top = self.core.top();

        while self.core.is_decided(self.core.decided.next()) {
            self.core.decided = self.core.decided.next();
        }

        if self.core.decided > before {
            self.out.emit(Event::Ordered(self.core.decided));
            self.wake_above(top);
        }
    }

    /// Processes the heights that we may now vote on because the window of open heights has moved.
    /// `top` is the window's previous upper limit.
    fn wake_above(&mut self, top: Height) {
        if self.core.top() <= top {
            return;
        }

        // Advancing one height can decide it and move the window again, so the heights are
        // collected first.
        let woken = self.core.instances.range(top.next()..=self.core.top());
        let heights: Vec<Height> = woken.map(|(height, _)| *height).collect();
        for height in heights {
            self.advance(height);
        }
        self.propose_bound();
    }

    /// Handles a new block certificate. Discards the consensus state of every block that is now
    /// both certified and applied. `applied` is the height of the last applied block.
    pub(super) fn on_certified(&mut self, certificate: Certificate, applied: Height) {
        if self.core.base.is_some() && certificate.ballot.height <= self.core.certified() {
            return;
        }

        let closed = certificate.ballot.height.min(applied);
        let top = self.core.top();
        self.core.base = Some(certificate);
        self.core.moves += 1;

        // From now on, our report to a new leader has this certificate in place of these locks.
        self.core.instances = self.core.instances.split_off(&closed.next());
        self.core.bound = self.core.bound.split_off(&closed.next());
        if let Some(voter) = &mut self.core.voter {
            voter.forget_below(closed.next());
        }

        // The replica may have applied blocks that it fetched, whose decisions we never saw.
        self.core.decided = self.core.decided.max(applied);
        self.grow();
        self.wake_above(top);
    }

    /// Saves the records for `vote`. The caller sends the vote afterwards, so the driver holds the
    /// vote back until these records are durable.
    fn save_before(&mut self, vote: &Vote, records: Vec<VoterRecord>) {
        assert!(self.core.may_vote, "we must not vote in this state");
        assert!(
            self.core.is_cleared(),
            "we must not vote before the rollback check has passed"
        );

        if mutants::is(Mutant::EagerVote) {
            self.send(Message::Vote(*vote));
        }
        self.save(records);
    }
}
