//! Recovers from lost messages and restarts.
//!
//! Mod-SMaRt assumes reliable channels, but real connections drop messages. Seats that make no
//! progress therefore exchange their status, and each retransmits the proposals, votes, decisions
//! or SYNC that the other lacks. Missing payloads are fetched by digest.
//!
//! A retransmitted vote is identical to the original, so it makes no new promise. Responses to a
//! status are limited in count and size.

use consortium_committee::{Certificate, Height, Lock, Regency, Seat, Vote};
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, Verified};
use consortium_machine::Span;

use super::core::Scene;
use super::instance::Instance;
use super::message::{Message, Payload, Status};
use super::{Event, Timer};

/// An idle member announces its status once in this many resend periods.
const REST_FACTOR: u64 = 16;

/// Limits the size of a response to a lagging committee member. The response ends once it has four
/// times this number of messages, and the member asks again if it needs more.
const DECISIONS_PER_ANSWER: usize = 8;
/// A response ends once its payloads exceed this size.
const ANSWER_BYTES: usize = 1 << 20;

impl Scene<'_> {
    /// Recreates our votes in the current leader term after a restart, so that they can be counted
    /// and retransmitted.
    pub(super) fn resume_votes(&mut self) {
        let regency = self.core.regency;
        let Some(voter) = &mut self.core.voter else {
            return;
        };

        let promises: Vec<_> = voter
            .promises()
            .map(|(height, promise)| (height, promise.clone()))
            .collect();
        for (height, promise) in promises {
            if height <= self.core.decided {
                continue;
            }

            let of_now = |lock: &Lock| lock.regency == regency;
            let proposed = promise.proposed.filter(of_now);
            let written = promise.written.filter(of_now);
            let lock = promise.lock.filter(|lock| lock.ballot.regency == regency);
            let instance = self.core.instances.entry(height).or_default();

            // Signing the same digest again yields the same vote and needs no new record.
            if let Some(proposed) = proposed
                && let Ok((_, vote)) = voter.propose(regency, height, proposed.digest)
            {
                instance.propose(vote);
            }
            if let Some(written) = written
                && let Ok((_, vote)) = voter.write(regency, height, written.digest)
            {
                instance.write(vote);
            }
            if let Some(lock) = lock
                && let Ok((_, vote)) = voter.accept(&vouch(lock))
            {
                instance.accept(vote);
            }
        }
    }

    /// Returns the WRITEs of a unanimous decision for which we have not sent ACCEPT. We have not
    /// counted them if the decision came from our log or from a peer.
    pub(super) fn decided_writes(&self, height: Height) -> Option<Verified<Certificate>> {
        let decision = self.core.unaccepted_decision(height)?;
        Some(vouch(decision.clone()))
    }

    /// Sends the member `seat` the decisions, proposals and votes that it may be missing. That
    /// member has decided all heights up to `status.decided`, so only later heights are sent.
    pub(super) fn answer(&mut self, seat: Seat, status: &Status) {
        let from = status.decided.next();
        let mut messages = Vec::new();
        let mut bytes = 0;
        for (height, instance) in self.core.instances.range(from..) {
            if messages.len() >= DECISIONS_PER_ANSWER * 4 || bytes > ANSWER_BYTES {
                break;
            }
            bytes += instance.bytes();

            // A decision makes the proposal and the votes of its height unnecessary.
            if let Some(certificate) = instance.decision() {
                if let Some(payload) = instance.payload(&certificate.ballot.digest) {
                    messages.push(Message::Decision(certificate.clone(), payload));
                }
            } else {
                messages.extend(self.open_votes(*height, instance));
            }
        }

        for message in messages {
            self.send_to(seat, message);
        }
    }

    /// Returns the current proposal and our own votes for an open height.
    fn open_votes(&self, height: Height, instance: &Instance) -> Vec<Message> {
        let mut messages = Vec::new();
        if !self.core.is_open(height) {
            return messages;
        }

        if let Some(vote) = instance.proposal()
            && vote.ballot.regency == self.core.regency
            && let Some(payload) = instance.payload(&vote.ballot.digest)
        {
            messages.push(Message::Propose(*vote, payload));
        }

        if let Some(seat) = self.core.seat() {
            messages.extend(instance.votes_of(seat).map(Message::Vote));
        }
        messages
    }

    /// Sends a requested payload to the member `seat`. If possible, the payload is sent inside its
    /// decision or PROPOSE message.
    pub(super) fn on_fetch(&mut self, seat: Seat, height: Height, digest: &Digest) {
        let Some(instance) = self.core.instances.get(&height) else {
            return;
        };
        let Some(payload) = instance.payload(digest) else {
            return;
        };

        let decision = instance
            .decision()
            .filter(|certificate| certificate.ballot.digest == *digest)
            .cloned();

        // If the PROPOSE is from an old leader term, send the payload without it. Otherwise the
        // receiver would drop the outdated PROPOSE together with the payload. The receiver may need
        // the payload, because it may be a new leader that must propose it again.
        let is_current = |vote: &&Vote| {
            vote.ballot.digest == *digest && vote.ballot.regency == self.core.regency
        };
        let message = match (decision, instance.proposal().filter(is_current)) {
            (Some(certificate), _) => Message::Decision(certificate, payload),
            (None, Some(vote)) => Message::Propose(*vote, payload),
            (None, None) => Message::Payload(height, payload),
        };

        self.send_to(seat, message);
    }

    /// Forwards the SYNC of our leader term to the committee member `seat`. This is rate-limited,
    /// because a SYNC is large.
    pub(super) fn give_sync(&mut self, seat: Seat) {
        let Some(sync) = &self.core.sync else {
            return;
        };

        let every = Span(self.core.options.resend.0 / 2);
        let last = self.core.sync_given.get(&seat);
        if last.is_some_and(|(regency, at)| *regency == sync.regency && self.now - *at < every) {
            return;
        }

        self.core.sync_given.insert(seat, (sync.regency, self.now));
        self.send_to(seat, Message::Sync(sync.clone()));
    }

    /// Handles a payload that we fetched from a peer. We accept the payload only if it has been
    /// proposed, has a quorum of ACCEPT votes, or must be proposed again after the last leader
    /// change.
    pub(super) fn on_payload(&mut self, height: Height, payload: &Payload) {
        if !self.core.is_open(height) {
            return;
        }

        let is_bound = self.core.bound.get(&height) == Some(&payload.digest);
        let instance = self.core.instances.get(&height);
        let is_proposed = instance
            .and_then(Instance::proposed)
            .is_some_and(|lock| lock.digest == payload.digest);
        let accepted = instance.and_then(|instance| instance.accepted(&self.core.view));
        let is_accepted =
            accepted.is_some_and(|certificate| certificate.ballot.digest == payload.digest);
        if !is_bound && !is_proposed && !is_accepted {
            return;
        }

        self.take_payload(height, payload.clone());
        self.try_decide(height);

        // As the new leader, we fetched this payload in order to propose it again. If it is only
        // witnessed, `on_valid` does that.
        if is_bound && self.core.is_leading() && !self.core.witnessed.contains(&height) {
            self.propose(height, payload.clone());
        }
    }

    /// As the new leader, proposes again the payloads that may have been decided under an earlier
    /// leader, and fetches those that we lack. Heights that are too far ahead to vote on are left
    /// for later.
    pub(super) fn propose_bound(&mut self) {
        if !self.core.is_leading() {
            return;
        }

        let bound: Vec<(Height, Digest)> = self.core.bound.clone().into_iter().collect();
        for (height, digest) in bound {
            let instance = self.core.instances.get(&height);
            let is_decided = instance.is_some_and(|instance| instance.decision().is_some());
            if !self.core.is_open(height) || is_decided {
                continue;
            }

            // No quorum has vouched for a payload that is only witnessed. Our own WRITE must then
            // mean, as a follower's does, that we have validated it and stored its batches.
            let is_valid = instance.is_some_and(|instance| instance.is_valid(&digest));
            let needs_check = self.core.witnessed.contains(&height) && !is_valid;

            match instance.and_then(|instance| instance.payload(&digest)) {
                Some(_) if self.core.has_proposed(height) => {}
                Some(payload) if needs_check => self.out.emit(Event::Check(height, payload)),
                Some(payload) => self.propose(height, payload),
                None => self.send(Message::Fetch(height, digest)),
            }
        }
    }

    /// Asks a committee member for its status if it votes in a later leader term than ours. We may
    /// have missed the message that started that term (SYNC).
    pub(super) fn note_regency(&mut self, from: Seat, regency: Regency) {
        // Each member is asked only once for each term.
        let heard = self.core.later_terms.get(&from);
        let heard = heard.copied().unwrap_or_default();
        if regency > self.core.regency.max(heard) {
            self.core.later_terms.insert(from, regency);
            let question = self.core.status(true);
            self.send_to(from, Message::Status(question));
        }
    }

    /// Takes every possible step at all undecided heights, for example after voting has been
    /// enabled. It also answers the ACCEPTs that have arrived for unanimous decisions.
    pub(super) fn advance_all(&mut self) {
        let is_unfinished = |height: &Height| {
            *height > self.core.decided || self.core.unaccepted_decision(*height).is_some()
        };
        let heights = self.core.instances.keys().copied();
        let heights: Vec<Height> = heights.filter(is_unfinished).collect();
        for height in heights {
            self.advance(height);
        }
        self.propose_bound();
    }

    /// Asks all committee members for their status.
    pub(super) fn ask_all(&mut self) {
        let question = self.core.status(true);
        self.send(Message::Status(question));
    }

    /// Announces our status to all committee members.
    pub(super) fn send_status(&mut self) {
        let status = self.core.status(false);
        self.send(Message::Status(status));
    }

    /// Starts the resend timer with the longer period for an idle member.
    pub(super) fn arm_rest(&mut self) {
        let rest = Span(self.core.options.resend.0.saturating_mul(REST_FACTOR));
        self.arm_resend_in(rest);
    }

    /// Starts the resend timer.
    pub(super) fn arm_resend(&mut self) {
        self.arm_resend_in(self.core.options.resend);
    }

    /// Starts the resend timer, unless it is already set to fire sooner. The timer is never
    /// postponed, because a steady stream of messages could then keep it from ever firing.
    fn arm_resend_in(&mut self, span: Span) {
        let due = self.now + span;
        if self.core.resend_due.is_none_or(|earlier| due < earlier) {
            self.core.resend_due = Some(due);
            self.out.arm(Timer::Resend, span);
        }
    }
}
