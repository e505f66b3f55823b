//! Decides when a block is final, after the consensus engine that all members run has output it.
//!
//! This is the READY step of Bracha's reliable broadcast (1987):
//!
//! 1. A participant considers a block *agreed* when its own engine outputs the block, or when f + 1
//!    participants have announced it as agreed. The participant durably records this and announces
//!    it.
//! 2. The block is *final* when 2f + 1 participants have announced it as agreed, or when f + 1
//!    report it as final.
//!
//! At least f + 1 correct participants therefore know about every final block, and can tell members
//! that lag. So we can safely discard the engine's journal up to a final block, and discard the
//! whole engine when its view has ended. Fetched blocks are executed only once they are final.

use std::collections::BTreeSet;

use consortium_committee::{Certificate, MemberId};
use consortium_crypto::Verified;
use consortium_crypto::internal::vouch;
use consortium_machine::{Time, To};

use super::{CANDIDATES_MAX, Gate, Newest, Note, Say};
use crate::blocks::certify::AHEAD_MAX;
use crate::contract::Event;
use crate::forks::{BlockId, block_of};
use crate::message::Extent;
use crate::replica::{Consortium, Out};

/// The maximum number of fetched block ranges that wait to be confirmed as final, with at most one
/// per sender. Further ranges are dropped and requested again later.
const FETCHED_MAX: usize = 8;
/// The number of timer ticks after which a fetched block range is dropped if it has not been
/// confirmed as final.
const FETCHED_TICKS: u64 = 32;
/// How many timer ticks to wait for f + 1 members to confirm that a block is final. After that,
/// fewer confirmations are accepted in the cases that `may_pass_gate` describes.
const PATIENCE_TICKS: u64 = 8;

/// A fetched range of blocks that is not known to be final yet.
pub(super) struct Fetched {
    pub(super) extent: Verified<Extent>,
    ticks: u64,
}

impl Gate {
    /// Returns how many of `members` take part in this view's finality protocol.
    fn count(&self, members: &BTreeSet<MemberId>) -> usize {
        members.iter().filter(|who| self.takes_part(who)).count()
    }

    fn is_agreed(&self, block: BlockId) -> bool {
        self.count(&self.tally.supporters(block)) > self.sizes().f
    }

    fn is_final(&self, block: BlockId) -> bool {
        let f = self.sizes().f;
        self.count(&self.tally.supporters(block)) > 2 * f
            || self.count(&self.tally.vouchers(block)) > f
    }

    /// Returns whether at least f + 1 participants have either confirmed `block` as final or
    /// reported that they have pruned it. The two kinds of response are counted together.
    fn is_forgotten(&self, block: BlockId) -> bool {
        let pruned = self
            .tally
            .pruned
            .iter()
            .filter(|(_, first)| **first > block.0);
        let mut answered = self.tally.vouchers(block);
        answered.extend(pruned.map(|(who, _)| *who));
        self.count(&answered) > self.sizes().f
    }
}

impl Consortium {
    /// Durably records and then announces that a block is agreed. Halts if it conflicts with an
    /// earlier agreed block.
    fn agree(&mut self, now: Time, certificate: &Certificate, out: &mut Out) {
        let (me, block) = (self.options.me, block_of(certificate));
        // While we lag, announce a block only if our own engine has output it, and do not echo the
        // announcements of others. They do not need our echoes, and each echo would add a record to
        // our log.
        let is_lagging = self.is_lagging();
        let gate = self.gate_mut();
        let before = gate.newest.agreed;
        if gate.tally.extends(block.max(before), block.min(before)) == Some(false) {
            return self.halt_at(now, block.0, Some(block.1), out);
        }
        if block.0 <= before.0 || is_lagging && block != gate.newest.emitted {
            return;
        }
        gate.newest.agreed = block;
        gate.stir();
        if gate.takes_part(&me) {
            gate.note(&Note::Agreed(certificate.clone()), out);
            gate.tally.hear_agreed(me, block);
            out.send(To::Members, Say::Agreed(block).in_view(self.view.id()));
        }
    }

    /// Advances the newest agreed block and the newest final block, according to the announcements
    /// that we have received.
    pub(super) fn count_words(&mut self, now: Time, out: &mut Out) {
        // Our engine may output a block that came from a faulty member. We accept the block only
        // after we have the headers that show whether it descends from the last agreed block.
        let Newest {
            emitted, agreed, ..
        } = self.gate().newest;
        let link = self
            .gate()
            .tally
            .extends(emitted.max(agreed), emitted.min(agreed));
        if emitted != agreed
            && link.is_some()
            && let Some(certificate) = self.witnessed.get(emitted).cloned()
        {
            self.agree(now, &certificate, out);
        }
        let gate = self.gate();
        let agreed = self.newest_above(gate.newest.agreed, |held| gate.is_agreed(block_of(held)));
        if let Some(certificate) = agreed {
            self.agree(now, &certificate, out);
        }
        let gate = self.gate();
        let settled = self.newest_above(gate.newest.settled, |held| self.may_pass_gate(held, 0));
        if let Some(certificate) = settled {
            self.finalise(now, certificate, out);
        }
    }

    /// Returns the newest certificate above `block` that satisfies `holds`.
    pub(super) fn newest_above(
        &self,
        block: BlockId,
        holds: impl Fn(&Certificate) -> bool,
    ) -> Option<Certificate> {
        let mut candidates = self.witnessed.above(block.0).rev().take(CANDIDATES_MAX);
        candidates.find(|held| holds(held)).cloned()
    }

    /// Returns whether `certificate`, which has waited for `ticks` timer ticks, can be treated as
    /// final.
    fn may_pass_gate(&self, certificate: &Certificate, ticks: u64) -> bool {
        let (gate, block) = (self.gate(), block_of(certificate));
        if gate.is_final(block) || gate.tally.extends(gate.newest.settled, block) == Some(true) {
            return true;
        }
        // Normally f + 1 members must confirm that a block is final. For an old view, fewer may
        // still be reachable. After a timeout, we therefore accept a single confirmation in the two
        // cases below.
        let is_overdue = ticks.max(gate.ticks.doubtful) >= PATIENCE_TICKS;
        if !is_overdue || self.witnessed.fork.is_some() || gate.tally.vouchers(block).is_empty() {
            return false;
        }
        // If a quorum of all participants signed the certificate, no conflicting one can exist.
        if certificate.signers.count() >= gate.sizes().q {
            return true;
        }
        // If we do not take part in the finality protocol, we trust the committee's certificate,
        // just as a bootstrapping member would. The exception is when f + 1 participants deny that
        // the block is final.
        let reached = self.catchup.connected().iter();
        let denials = reached.filter(|who| gate.takes_part(who) && gate.tally.denies(who, block));
        !gate.takes_part(&self.options.me) && denials.count() <= gate.sizes().f
    }

    fn finalise(&mut self, now: Time, certificate: Certificate, out: &mut Out) {
        self.agree(now, &certificate, out);
        let (gate, block) = (self.gate_mut(), block_of(&certificate));
        if gate.is_final(block) {
            gate.ticks.doubtful = 0;
        }
        gate.newest.settled = gate.newest.settled.max(block);
        if gate.finals.len() >= AHEAD_MAX {
            gate.finals.pop_last(); // We will get that certificate again when we fetch its block.
        }
        gate.finals.insert(block.0, certificate.clone());
        self.on_certificate(now, vouch(certificate), out);
    }

    /// Handles a fetched range of blocks. Unless the range is known to be final, keeps it and asks
    /// the participants to confirm it.
    pub(crate) fn hold_extent(
        &mut self,
        now: Time,
        from: MemberId,
        extent: Verified<Extent>,
        out: &mut Out,
    ) {
        let certificate = &extent.certificate;
        self.hear_final(from, block_of(certificate));
        self.witness(now, certificate, out);
        let fetched = &self.gate().fetched;
        let has_room = fetched.len() < FETCHED_MAX && !fetched.contains_key(&from);
        if self.may_pass_gate(certificate, 0) {
            self.release(now, extent, out);
        } else if has_room && certificate.ballot.height > self.certified() {
            let ask = Say::Ask(certificate.ballot.height);
            self.tell_participants(&ask.in_view(self.view.id()), out);
            self.gate_mut()
                .fetched
                .insert(from, Fetched { extent, ticks: 0 });
        }
    }

    pub(super) fn release_extents(&mut self, now: Time, out: &mut Out) {
        for (from, held) in std::mem::take(&mut self.gate_mut().fetched) {
            let certificate = &held.extent.certificate;
            if self.may_pass_gate(certificate, held.ticks) {
                self.release(now, held.extent, out);
            } else if certificate.ballot.height > self.certified() && held.ticks < FETCHED_TICKS {
                self.gate_mut().fetched.insert(from, held);
            }
        }
    }

    fn release(&mut self, now: Time, extent: Verified<Extent>, out: &mut Out) {
        let certificate = extent.certificate.clone();
        // Add the headers first, so that a conflict with the agreed chain is detected before
        // anything executes.
        let headers = extent.blocks.iter().rev().map(|block| block.header.clone());
        self.gate_mut().tally.link(block_of(&certificate), headers);
        self.agree(now, &certificate, out);
        if !self.chain.has_halted {
            self.on_extent(now, extent, out);
            self.finalise(now, certificate, out);
        }
    }

    /// Counts a timer tick for each fetched block range that waits to be confirmed as final. If a
    /// range times out because the participants have pruned its last block, asks the driver to
    /// fetch a checkpoint.
    pub(super) fn age_extents(&mut self, out: &mut Out) {
        let gate = self.gate_mut();
        gate.fetched.values_mut().for_each(|held| held.ticks += 1);
        let mut expired = gate
            .fetched
            .values()
            .filter(|held| held.ticks >= FETCHED_TICKS);
        if expired.any(|held| gate.is_forgotten(block_of(&held.extent.certificate))) {
            gate.fetched.clear();
            out.emit(Event::TooFar);
        }
    }

    /// Certifies the final blocks that we have executed, and halts if our header differs from a
    /// final one.
    pub(super) fn certify_finals(&mut self, now: Time, out: &mut Out) {
        let applied = self.chain.ledger.height();
        let finals = &mut self.gate_mut().finals;
        let ahead = finals.split_off(&applied.next());
        for (height, certificate) in std::mem::replace(finals, ahead) {
            let digest = certificate.ballot.digest;
            match self.chain.recent.get(&height) {
                _ if self.chain.has_halted || height <= self.certified() => {}
                Some((ours, _)) if *ours == digest => self.certify_up_to(now, certificate, out),
                Some(_) => self.halt_at(now, height, Some(digest), out),
                None => {} // The height is below the snapshot from which we started.
            }
        }
        let fork = self.witnessed.fork.as_ref();
        if fork.is_some_and(|[first, _]| first.ballot.height <= self.certified()) {
            self.stop(now, out);
        }
    }

    /// Records the certificate `last`, and also the earlier certificates that the finality engine
    /// skipped. We need the earlier ones to serve blocks to other members. Each response must end
    /// at a certified block and fit in one frame, so stored certificates must not be too far apart.
    fn certify_up_to(&mut self, now: Time, last: Certificate, out: &mut Out) {
        let block = block_of(&last);
        let is_covered = |held: &&Certificate| {
            let (height, digest) = block_of(held);
            height < block.0
                && self
                    .chain
                    .recent
                    .get(&height)
                    .is_some_and(|ours| ours.0 == digest)
        };
        let covered = self.witnessed.above(self.certified()).filter(is_covered);
        for certificate in covered.cloned().chain([last]).collect::<Vec<_>>() {
            self.certify(now, certificate, out);
        }
        let (me, gate) = (self.options.me, self.gate_mut());
        gate.newest.certified = block;
        gate.newest.agreed = gate.newest.agreed.max(block);
        gate.tally.hear_agreed(me, block);
        gate.ticks.still = 0;
        gate.journal.settle(block.0);
        gate.notes.settle(block.0);
        gate.tally.settle(block.0);
    }
}
