//! Signs block headers, and handles block certificates from any source, including forks.
//!
//! If we have not applied a certificate's block yet, we keep the certificate and catch up.
//! Otherwise we compare it with our own header and pass it to the finality protocol, which makes
//! the block final.
//!
//! Invariants:
//! - Our signature on a header (a PERSIST vote) is sent only after its block is saved. Enforced by
//!   `on_executed`.
//! - A certificate makes a block final only if it matches our own header. Enforced by
//!   `on_certificate`, and on a ledger with a finality gate by `certify_finals`.

use consortium_blocks::codec;
use consortium_blocks::evidence::Evidence;
use consortium_committee::{Certificate, Height, Kind, MemberId, Vote};
use consortium_consensus::{Conflict, PAYLOAD_BYTES_MAX};
use consortium_crypto::{Digest, Verified};
use consortium_fsm as fsm;
use consortium_machine::mutants::Mutant;
use consortium_machine::{Time, To, mutants};

use super::{Consortium, Out};
use crate::catchup::machine::Input;
use crate::contract::{Change, Event, Record};
use crate::forks::block_of;
use crate::message::Message;

impl Consortium {
    /// Signs the header of a saved block that needs a certificate, and sends the signature as a
    /// PERSIST vote.
    pub(super) fn seal(&mut self, now: Time, height: Height, digest: Digest, out: &mut Out) {
        if !self.ordering.normal_state().votes() {
            return;
        }
        let Some(voter) = self.ordering.voter_mut() else {
            return;
        };

        match voter.persist(height, digest) {
            Ok((records, vote)) => {
                if mutants::is(Mutant::EagerPersist) {
                    out.send(To::Committee, Message::Persist(*vote));
                }

                let view = self.view.id();
                for record in records {
                    out.save(Record::Voter(view, record));
                }

                out.send(To::Committee, Message::Persist(*vote));
                self.on_persist(now, vote, out);
            }
            // We have already voted at this height. Either execution produced a different header
            // than before the restart, or the height is already certified.
            Err(refused) if voter.persisted(height).is_some() => {
                tracing::debug!(%refused, "PERSIST refused");
                self.halt_at(now, height, None, out);
            }
            Err(_) => {}
        }
    }

    /// Sends PERSIST votes for all blocks that still need a certificate. This runs when we start to
    /// vote, because we may have saved a block and then crashed before voting for it.
    pub(super) fn seal_again(&mut self, now: Time, out: &mut Out) {
        for (height, digest) in self.chain.sealed_above(self.certified()) {
            self.seal(now, height, digest, out);
        }
    }

    /// Counts a PERSIST vote. A committee member that votes for two different headers at one height
    /// is reported as faulty.
    pub(super) fn on_persist(&mut self, now: Time, vote: Verified<Vote>, out: &mut Out) {
        self.ordering.note(&vote);

        let height = vote.ballot.height;
        let parameters = &self.options.genesis.parameters;
        let reach = u64::from(parameters.ahead_max) + u64::from(parameters.window);
        let is_near = height > self.certified() && height <= self.certified().plus(reach);
        if !is_near {
            return;
        }

        if let Some(evidence) = self.seals.add_vote(vote) {
            self.faults.convict(&self.view, evidence, out);
        } else if let Some(certificate) = self.seals.assemble(&self.view, height) {
            self.on_certificate(now, certificate, out);
        }
    }

    /// Returns whether a vote that `from` sent only repeats what a quorum has already voted for, so
    /// that handling it would change no outcome. The driver may then postpone verifying it.
    pub fn is_surplus(&self, from: &MemberId, vote: &Vote) -> bool {
        let ballot = &vote.ballot;
        let is_own = ballot.view == self.view.id() && self.view.seat_of(from) == Some(vote.seat);
        if !is_own || self.vacancies.losses().lost.contains(from) {
            return false;
        }

        match ballot.kind {
            Kind::Write | Kind::Accept => self.ordering.is_surplus(vote),
            Kind::Persist => self
                .certificate()
                .is_some_and(|held| held.ballot == *ballot),
            Kind::Propose => false,
        }
    }

    /// Handles a block certificate from any source.
    pub(super) fn on_certificate(
        &mut self,
        now: Time,
        certificate: Verified<Certificate>,
        out: &mut Out,
    ) {
        self.witness(now, &certificate, out);

        let ballot = certificate.ballot;
        if ballot.height <= self.certified() {
            return;
        }

        if ballot.height > self.chain.height() {
            if self.seals.keep(certificate) {
                self.catch_up(now, Input::Certificate, out);
            }
            return;
        }

        if self.gate.is_some() || self.witnessed.fork().is_some() {
            // The committee has certified two different blocks at one height. If the ledger runs a
            // finality protocol (see `gate`), that protocol decides which blocks are final.
            // Otherwise no further block becomes final.
            return;
        }

        match self.chain.digest_at(ballot.height) {
            Some(ours) if ours == ballot.digest => self.submit_for_finality(now, &certificate, out),
            Some(_) => self.halt_at(now, ballot.height, Some(ballot.digest), out),
            None => {} // The height is below the blocks that we track.
        }
    }

    /// Processes the kept certificates whose heights we have now applied.
    pub(super) fn certify_reached(&mut self, now: Time, out: &mut Out) {
        let height = self.chain.height();
        while let Some(certificate) = self.seals.reached(height) {
            self.on_certificate(now, certificate, out);
        }
    }

    /// Makes a block final. The finality protocol has already agreed on `certificate`, and the
    /// certificate matches our header.
    pub(super) fn certify(&mut self, now: Time, certificate: Certificate, out: &mut Out) {
        let height = certificate.ballot.height;
        self.pacing.completed(height, self.pool.ready_bytes(), now);

        // We can announce the certificate before we have saved it, because a crash of this member
        // would not invalidate it. Anyone can verify the certificate, and a quorum has already
        // stored the block.
        self.spread(now, &certificate, out);
        out.emit(Event::Certified(certificate.clone()));
        out.save(Record::Certificate(certificate.clone()));

        self.chain.on_certified(height);
        for evidence in self.seals.close(&certificate) {
            self.faults.convict(&self.view, evidence, out);
        }

        let command = fsm::Command::Certified(certificate.clone(), self.chain.height());
        self.command_fsm(now, command, out);
        self.open_next(&certificate, out);
        self.give_share(out);
    }

    /// Responds to a member's status report. Sends our newest certificate if the member lacks it,
    /// or else our PERSIST votes for the blocks that are not certified yet.
    pub(super) fn on_status(&self, from: MemberId, status: &fsm::Status, out: &mut Out) {
        if status.certified < self.certified() {
            if let Some(certificate) = self.certificate().cloned() {
                out.send(To::One(from), Message::Certificate(certificate));
            }
        } else if status.is_question
            && let Some(seat) = self.seat()
        {
            for vote in self.seals.votes_above(seat, status.certified) {
                out.send(To::One(from), Message::Persist(vote));
            }
        }
    }

    /// Records a verified certificate, and checks it for a fork. Certificates of other views are
    /// ignored.
    pub(super) fn witness(&mut self, now: Time, certificate: &Certificate, out: &mut Out) {
        let block = block_of(certificate);
        if self.witnessed.get(block).is_some() || certificate.ballot.view != self.view.id() {
            return;
        }

        let fork = self.witnessed.witness(certificate, self.certified());
        if let Some(gate) = &mut self.gate {
            gate.mark_dirty();
        }
        if let Some(fork) = fork {
            self.on_fork(now, fork, out);
        }
    }

    /// Decodes, verifies and records the certificate in an engine's `payload`. Returns `None` if it
    /// is not a valid certificate of this view.
    pub(super) fn witness_payload(
        &mut self,
        now: Time,
        payload: &[u8],
        out: &mut Out,
    ) -> Option<Certificate> {
        self.witness_unchecked(now, codec::decode(payload, PAYLOAD_BYTES_MAX).ok()?, out)
    }

    /// Returns a valid certificate for the same block as the unverified certificate `shown`. If we
    /// already have a certificate for that block, returns ours and skips verification. Otherwise
    /// verifies, records and returns the given certificate.
    pub(super) fn witness_unchecked(
        &mut self,
        now: Time,
        shown: Certificate,
        out: &mut Out,
    ) -> Option<Certificate> {
        if let Some(held) = self.witnessed.get(block_of(&shown)) {
            return Some(held.clone());
        }

        let checked = self.frame_checker().certificate(shown).ok()?;
        self.witness(now, &checked, out);
        Some(checked.into_inner())
    }

    /// Handles an engine's report that the view cannot continue. If `evidence` does not prove a
    /// fork, we trust the engine and halt anyway.
    pub(super) fn on_dead_view(&mut self, now: Time, evidence: &[u8], out: &mut Out) {
        if let Ok(conflict) = Conflict::from_bytes(evidence) {
            self.witness_payload(now, &conflict.emitted_payload, out);
            self.witness_payload(now, &conflict.other_payload, out);
        }

        if self.witnessed.fork().is_none() {
            self.halt_at(now, self.chain.height(), None, out);
        }
    }

    fn on_fork(&mut self, now: Time, fork: [Certificate; 2], out: &mut Out) {
        let [first, second] = &fork;
        let height = first.ballot.height;

        // Every member that signed both certificates has voted twice at this height.
        let mut culprits = Vec::new();
        for seat in first.signers.iter() {
            if let Some((one, other)) = first.vote_of(seat).zip(second.vote_of(seat)) {
                culprits.extend(self.view.member(seat));
                let evidence = Some(Box::new(Evidence::Votes(one, other)));
                self.faults.accuse(&self.view, seat, evidence, out);
            }
        }

        out.emit(Event::Changed(Change::Forked { height, culprits }));

        if let Some(gate) = &mut self.gate {
            return gate.keep_fork(fork, out);
        }

        if height <= self.certified() {
            // This makes the finality engine record the fork.
            self.submit_for_finality(now, second, out);
        }

        for certificate in fork {
            out.send(To::Members, Message::Certificate(certificate));
        }
        self.stop(now, out);
    }
}
