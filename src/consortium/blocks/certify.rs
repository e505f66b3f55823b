//! Collects PERSIST votes into block certificates (the PERSIST phase of SmartChain, Bessani et al.,
//! 2020).
//!
//! Some blocks are marked for certification (*sealed*). After a committee member has applied such a
//! block, it signs the header and sends the signature as a PERSIST vote. A quorum of matching votes
//! is a certificate.
//!
//! If we have not applied a certificate's block yet, we keep the certificate and catch up.
//! Otherwise we compare it with our own header and pass it to the finality protocol, which makes
//! the block final.
//!
//! Invariants:
//! - A PERSIST vote is sent only after its block is saved.
//! - A certificate is accepted only if it matches our own header.

use std::collections::BTreeMap;

use consortium_blocks::evidence::Evidence;
use consortium_committee::{Certificate, Height, MemberId, Seat, Vote};
use consortium_crypto::{Digest, Verified};
use consortium_fsm as fsm;
use consortium_machine::mutants::{self, Mutant};
use consortium_machine::{Time, To};

use crate::catchup::machine::Input;
use crate::contract::{Event, Record};
use crate::message::Message;
use crate::replica::{Consortium, Out};

/// The PERSIST votes for uncertified heights, and the certificates above our tip.
#[derive(Debug, Default)]
pub(crate) struct Seals {
    votes: BTreeMap<Height, BTreeMap<Seat, Verified<Vote>>>,
    /// The certificates of blocks that we have not applied yet. We keep more than just the newest,
    /// because every fetched range of blocks must be saved with its certificate. Each certificate
    /// is processed when we reach its height.
    ahead: BTreeMap<Height, Verified<Certificate>>,
}

/// The maximum number of stored certificates for blocks that we have not applied yet. At the limit,
/// a certificate that is higher than all stored ones replaces the highest of them. Any other new
/// certificate is dropped.
pub(crate) const AHEAD_MAX: usize = 1024;

impl Seals {
    /// Returns the height of the newest certificate above our tip.
    pub(crate) fn ahead(&self) -> Option<Height> {
        self.ahead.last_key_value().map(|(height, _)| *height)
    }

    /// Returns the number of heights that have votes.
    pub(crate) fn heights(&self) -> usize {
        self.votes.len()
    }

    /// Returns the number of certificates above our tip.
    pub(crate) fn kept(&self) -> usize {
        self.ahead.len()
    }

    /// Keeps a certificate for later, and returns whether it is the newest.
    fn keep(&mut self, certificate: Verified<Certificate>) -> bool {
        let height = certificate.ballot.height;
        let is_newest = self.ahead().is_none_or(|newest| height > newest);
        if self.ahead.len() >= AHEAD_MAX {
            if !is_newest {
                return false;
            }
            self.ahead.pop_last();
        }
        self.ahead.entry(height).or_insert(certificate);
        is_newest
    }

    /// Removes and returns the lowest certificate, if it is at or below `height`.
    fn reached(&mut self, height: Height) -> Option<Verified<Certificate>> {
        let first = self.ahead.first_entry()?;
        (*first.key() <= height).then(|| first.remove())
    }
}

impl Consortium {
    /// Signs the header of a saved block that needs a certificate, and sends the signature as a
    /// PERSIST vote.
    pub(crate) fn seal(&mut self, now: Time, height: Height, digest: Digest, out: &mut Out) {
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
                records
                    .into_iter()
                    .for_each(|record| out.save(Record::Voter(view, record)));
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
    pub(crate) fn seal_again(&mut self, now: Time, out: &mut Out) {
        let above = self.chain.recent.range(self.certified().next()..);
        let sealed: Vec<(Height, Digest)> = above
            .filter(|(_, (_, sealed))| *sealed)
            .map(|(h, (digest, _))| (*h, *digest))
            .collect();
        for (height, digest) in sealed {
            self.seal(now, height, digest, out);
        }
    }

    /// Counts a PERSIST vote. A committee member that votes for two different headers at one height
    /// is reported as faulty.
    pub(crate) fn on_persist(&mut self, now: Time, vote: Verified<Vote>, out: &mut Out) {
        self.ordering.note(&vote);
        let height = vote.ballot.height;
        let parameters = &self.options.genesis.parameters;
        let reach = u64::from(parameters.ahead_max) + u64::from(parameters.window);
        let is_near = height > self.certified() && height <= self.certified().plus(reach);
        if !is_near {
            return;
        }
        let votes = self.seals.votes.entry(height).or_default();
        let held = **votes.entry(vote.seat).or_insert(vote.clone());
        if held.ballot != vote.ballot {
            return self.convict(Evidence::Votes(held, *vote), out);
        }
        self.try_certify(now, height, out);
    }

    fn try_certify(&mut self, now: Time, height: Height, out: &mut Out) {
        let Some(votes) = self.seals.votes.get(&height) else {
            return;
        };
        let mut tally: BTreeMap<Digest, Vec<&Verified<Vote>>> = BTreeMap::new();
        for vote in votes.values() {
            tally.entry(vote.ballot.digest).or_default().push(vote);
        }
        let need = self.view.sizes().q;
        let Some(votes) = tally.into_values().find(|votes| votes.len() >= need) else {
            return;
        };
        if let Some(certificate) = Certificate::assemble(&self.view, votes) {
            self.on_certificate(now, certificate, out);
        }
    }

    /// Handles a block certificate from any source.
    pub(crate) fn on_certificate(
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
        if ballot.height > self.chain.ledger.height() {
            if self.seals.keep(certificate) {
                self.catch_up(now, Input::Certificate, out);
            }
            return;
        }
        if self.gate.is_some() || self.witnessed.fork.is_some() {
            // The committee has certified two different blocks at one height. If the ledger runs a
            // finality protocol (see `gate`), that protocol decides which blocks are final.
            // Otherwise no further block becomes final.
            return;
        }
        match self.chain.recent.get(&ballot.height) {
            Some((ours, _)) if *ours == ballot.digest => {
                self.submit_to_gate(now, &certificate, out)
            }
            Some(_) => self.halt_at(now, ballot.height, Some(ballot.digest), out),
            None => {} // The height is below the blocks that we track.
        }
    }

    /// Processes the kept certificates whose heights we have now applied.
    pub(crate) fn certify_reached(&mut self, now: Time, out: &mut Out) {
        let height = self.chain.ledger.height();
        while let Some(certificate) = self.seals.reached(height) {
            self.on_certificate(now, certificate, out);
        }
    }

    /// Makes a block final. The finality protocol has already agreed on `certificate`, and the
    /// certificate matches our header.
    pub(crate) fn certify(&mut self, now: Time, certificate: Certificate, out: &mut Out) {
        let height = certificate.ballot.height;
        self.pacing.answered(height, self.pool.ready_bytes(), now);
        // We can announce the certificate before we have saved it, because a crash of this member
        // would not invalidate it. Anyone can verify the certificate, and a quorum has already
        // stored the block.
        self.spread(now, &certificate, out);
        out.emit(Event::Certified(certificate.clone()));
        out.save(Record::Certificate(certificate.clone()));
        self.chain.recent = self.chain.recent.split_off(&height);
        let open = self.seals.votes.split_off(&height.next());
        let closed = std::mem::replace(&mut self.seals.votes, open);
        let votes = closed.get(&height).into_iter().flat_map(BTreeMap::values);
        let others = votes.filter(|vote| vote.ballot.digest != certificate.ballot.digest);
        for vote in others {
            self.convict(Evidence::Header(**vote, certificate.clone()), out);
        }
        let applied = self.chain.ledger.height();
        self.tell(
            now,
            fsm::Command::Certified(certificate.clone(), applied),
            out,
        );
        self.open_next(&certificate, out);
        self.give_share(out);
    }

    fn convict(&mut self, evidence: Evidence, out: &mut Out) {
        self.accuse(evidence.accused(), Some(Box::new(evidence)), out);
    }

    /// Responds to a member's status report. Sends our newest certificate if the member lacks it,
    /// or else our PERSIST votes for the blocks that are not certified yet.
    pub(crate) fn help(&self, from: MemberId, status: &fsm::Status, out: &mut Out) {
        if status.certified < self.certified() {
            if let Some(certificate) = self.certificate().cloned() {
                out.send(To::One(from), Message::Certificate(certificate));
            }
        } else if status.is_question {
            for vote in self.votes_above(status.certified) {
                out.send(To::One(from), Message::Persist(vote));
            }
        }
    }

    /// Returns our own PERSIST votes above `certified`.
    fn votes_above(&self, certified: Height) -> Vec<Vote> {
        let Some(seat) = self.view.seat_of(&self.options.me) else {
            return Vec::new();
        };
        let above = self.seals.votes.range(certified.next()..);
        above
            .filter_map(|(_, votes)| votes.get(&seat).map(|vote| **vote))
            .collect()
    }
}
