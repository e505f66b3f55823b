//! Two certified blocks at one height: noticing them, and naming who signed both.
//!
//! In: block certificates of the view whose signatures hold. Out: evidence, [`Change::Forked`].
//! Holds: a fork is told once in a life; a member that knows of one halts, at once or, where the
//! group engine may still choose, when that height is final here.
//! Elsewhere: which of the two is executed (`gate`), how much evidence is kept (`faults`).

use std::collections::BTreeMap;

use super::blocks::certify::AHEAD_MAX;
use super::contract::{Change, Event};
use super::message::Message;
use super::replica::{Consortium, Out};
use crate::blocks::codec;
use crate::blocks::evidence::Evidence;
use crate::committee::{Certificate, Height};
use crate::consensus::{Conflict, PAYLOAD_BYTES_MAX, RECENT_PLACES_MAX};
use crate::crypto::Digest;
use crate::machine::{Time, To};

/// A block, on whichever chain: its height and the digest of its header.
pub(crate) type BlockId = (Height, Digest);

/// The block that `certificate` is of.
pub(crate) fn block_of(certificate: &Certificate) -> BlockId {
    (certificate.ballot.height, certificate.ballot.digest)
}

/// The newest certificates of the view, final or not.
#[derive(Debug, Default)]
pub(crate) struct Witnessed {
    /// At most [`AHEAD_MAX`]; the lowest give way.
    certificates: BTreeMap<BlockId, Certificate>,
    /// The first two that were of one height.
    pub(crate) fork: Option<[Certificate; 2]>,
}

impl Witnessed {
    pub(crate) fn get(&self, block: BlockId) -> Option<&Certificate> {
        self.certificates.get(&block)
    }

    /// Those above `height`, ascending.
    pub(crate) fn above(&self, height: Height) -> impl DoubleEndedIterator<Item = &Certificate> {
        let above = self.certificates.range((height.next(), Digest::ZERO)..);
        above.map(|(_, certificate)| certificate)
    }

    /// That of another block at the same height.
    pub(crate) fn rival(&self, (height, digest): BlockId) -> Option<&Certificate> {
        let from = self.above(height.minus(1));
        let mut there = from.take_while(|held| held.ballot.height == height);
        there.find(|held| held.ballot.digest != digest)
    }

    /// Keeps `certificate`, and forgets those far below what is `certified`.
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
    /// Holds a certificate of this view, whose signatures were checked, against the others.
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

    /// The certificate that an engine carries as `payload`, if it is one of this view.
    pub(crate) fn witness_payload(
        &mut self,
        now: Time,
        payload: &[u8],
        out: &mut Out,
    ) -> Option<Certificate> {
        self.witness_unchecked(now, codec::decode(payload, PAYLOAD_BYTES_MAX).ok()?, out)
    }

    /// A certificate of the same block as `shown` that holds: one that is here, or else that one.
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

    /// The engine says that the view is dead. Where `evidence` names no fork it is believed.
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
            self.submit_to_gate(now, second, out); // The engine remembers it over a restart.
        }
        for certificate in fork {
            out.send(To::Members, Message::Certificate(certificate));
        }
        self.stop(now, out);
    }
}
