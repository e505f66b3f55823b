//! Detects forks, meaning two certified blocks at one height, and identifies the committee members
//! that signed both.
//!
//! To find forks, we compare every verified certificate of the view with the recent ones. A fork
//! proves that more than f committee members are faulty. The first fork is reported as
//! [`Change::Forked`], and this member halts.
//!
//! Some ledgers also run a finality protocol among all members (see the `gate` module). That
//! protocol can still choose one of the two blocks, so this member then halts only after one of
//! them is final.

use std::collections::BTreeMap;

use consortium_blocks::codec;
use consortium_blocks::evidence::Evidence;
use consortium_committee::{Certificate, Height};
use consortium_consensus::{Conflict, PAYLOAD_BYTES_MAX, RECENT_PLACES_MAX};
use consortium_crypto::Digest;
use consortium_machine::{Time, To};

use super::blocks::certify::AHEAD_MAX;
use super::contract::{Change, Event};
use super::message::Message;
use super::replica::{Consortium, Out};

/// A block's height and header digest, which identify it even across a fork.
pub(crate) type BlockId = (Height, Digest);

/// Returns the block that `certificate` certifies.
pub(crate) fn block_of(certificate: &Certificate) -> BlockId {
    (certificate.ballot.height, certificate.ballot.digest)
}

/// The recent certificates of the view, whether or not they are final.
#[derive(Debug, Default)]
pub(crate) struct Witnessed {
    /// At most [`AHEAD_MAX`] certificates. The lowest is evicted first.
    certificates: BTreeMap<BlockId, Certificate>,
    /// The first two conflicting certificates that were seen.
    pub(crate) fork: Option<[Certificate; 2]>,
}

impl Witnessed {
    pub(crate) fn get(&self, block: BlockId) -> Option<&Certificate> {
        self.certificates.get(&block)
    }

    /// Returns the certificates above `height`, in ascending order.
    pub(crate) fn above(&self, height: Height) -> impl DoubleEndedIterator<Item = &Certificate> {
        let above = self.certificates.range((height.next(), Digest::ZERO)..);
        above.map(|(_, certificate)| certificate)
    }

    /// Returns a certificate for a different block at the same height.
    pub(crate) fn rival(&self, (height, digest): BlockId) -> Option<&Certificate> {
        let from = self.above(height.minus(1));
        let mut there = from.take_while(|held| held.ballot.height == height);
        there.find(|held| held.ballot.digest != digest)
    }

    /// Stores `certificate`, and evicts those far below the height `certified`.
    pub(crate) fn keep(&mut self, certificate: &Certificate, certified: Height) {
        let all = &mut self.certificates;
        all.insert(block_of(certificate), certificate.clone());
        let lowest = certified.minus(RECENT_PLACES_MAX as u64);
        while all.len() > AHEAD_MAX || all.keys().next().is_some_and(|(at, _)| *at < lowest) {
            all.pop_first();
        }
    }
}

impl Consortium {
    /// Records a verified certificate, and checks it for a fork. Certificates of other views are
    /// ignored.
    pub(crate) fn witness(&mut self, now: Time, certificate: &Certificate, out: &mut Out) {
        let block = block_of(certificate);
        if self.witnessed.get(block).is_some() || certificate.ballot.view != self.view.id() {
            return;
        }
        let rival = self.witnessed.rival(block).cloned();
        self.witnessed.keep(certificate, self.certified());
        if let Some(gate) = &mut self.gate {
            gate.stir();
        }
        if let Some(first) = rival.filter(|_| self.witnessed.fork.is_none()) {
            self.on_fork(now, [first, certificate.clone()], out);
        }
    }

    /// Decodes, verifies and records the certificate in an engine's `payload`. Returns `None` if it
    /// is not a valid certificate of this view.
    pub(crate) fn witness_payload(
        &mut self,
        now: Time,
        payload: &[u8],
        out: &mut Out,
    ) -> Option<Certificate> {
        self.witness_unchecked(now, codec::decode(payload, PAYLOAD_BYTES_MAX).ok()?, out)
    }

    /// Returns a valid certificate for the block that the unverified certificate `shown` names. If
    /// we already have a certificate for that block, returns ours and skips verification. Otherwise
    /// verifies, records and returns `shown`.
    pub(crate) fn witness_unchecked(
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
    pub(crate) fn on_dead_view(&mut self, now: Time, evidence: &[u8], out: &mut Out) {
        if let Ok(conflict) = Conflict::from_bytes(evidence) {
            self.witness_payload(now, &conflict.emitted_payload, out);
            self.witness_payload(now, &conflict.other_payload, out);
        }
        if self.witnessed.fork.is_none() {
            self.halt_at(now, self.chain.ledger.height(), None, out);
        }
    }

    fn on_fork(&mut self, now: Time, fork: [Certificate; 2], out: &mut Out) {
        self.witnessed.fork = Some(fork.clone());
        let [first, second] = &fork;
        let (height, mut culprits) = (first.ballot.height, Vec::new());
        for seat in first.signers.iter() {
            if let Some((one, other)) = first.vote_of(seat).zip(second.vote_of(seat)) {
                culprits.extend(self.view.member(seat));
                self.accuse(seat, Some(Box::new(Evidence::Votes(one, other))), out);
            }
        }
        out.emit(Event::Changed(Change::Forked { height, culprits }));
        if let Some(gate) = &mut self.gate {
            return gate.keep_fork(fork, out);
        }
        if height <= self.certified() {
            self.submit_to_gate(now, second, out); // Makes the finality engine record the fork.
        }
        for certificate in fork {
            out.send(To::Members, Message::Certificate(certificate));
        }
        self.stop(now, out);
    }
}
