//! From an emission to a final block.
//!
//! Source: the READY step of Bracha's reliable broadcast (1987). In: emissions, the tally, extents.
//! Out: our word, certificates that pass, extents that may execute.
//! Holds: a block is final when 2f + 1 participants durably know that it was emitted. So f + 1
//! correct ones can tell whoever lags, and nobody needs our journal of it, or the engine of a view
//! that ended. What was fetched executes only when it is final.
//! Elsewhere: who said what (`tally`), asking (`talk`).

use std::collections::BTreeSet;

use super::{CANDIDATES_MAX, Gate, Newest, Note, Say};
use crate::committee::{Certificate, MemberId};
use crate::consortium::blocks::certify::AHEAD_MAX;
use crate::consortium::contract::Event;
use crate::consortium::forks::{BlockId, block_of};
use crate::consortium::message::Extent;
use crate::consortium::replica::{Consortium, Out};
use crate::crypto::Verified;
use crate::machine::{Time, To};

/// Extents that wait, at most, and one of each member; further ones are asked for again.
const FETCHED_MAX: usize = 8;
/// Ticks after which an extent that waits gives way.
const FETCHED_TICKS: u64 = 32;
/// Ticks for which the word of f + 1 participants is waited for, where less may do.
const PATIENCE_TICKS: u64 = 8;

/// Blocks that wait until they are known to be final.
pub(super) struct Fetched {
    pub(super) extent: Verified<Extent>,
    ticks: u64,
}

impl Gate {
    /// How many of `members` take part.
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

    /// Whether the f + 1 who could vouch for `block` are not there because some have pruned it.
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
    /// A correct participant emitted this: we say so, once that is durable.
    fn agree(&mut self, now: Time, certificate: &Certificate, out: &mut Out) {
        let (me, block) = (self.options.me, block_of(certificate));
        // Who lags has nothing to add, and its notes would pile up.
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

    /// Looks for the newest block that is agreed, and for the newest that is final.
    pub(super) fn count_words(&mut self, now: Time, out: &mut Out) {
        // An engine may emit what a liar showed it, so headers must tell on which chain that lies.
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

    /// The newest certificate above `block` of which something `holds`.
    pub(super) fn newest_above(
        &self,
        block: BlockId,
        holds: impl Fn(&Certificate) -> bool,
    ) -> Option<Certificate> {
        let mut candidates = self.witnessed.above(block.0).rev().take(CANDIDATES_MAX);
        candidates.find(|held| holds(held)).cloned()
    }

    /// Whether `certificate`, which has waited for so many `ticks`, is taken as final.
    fn may_pass_gate(&self, certificate: &Certificate, ticks: u64) -> bool {
        let (gate, block) = (self.gate(), block_of(certificate));
        if gate.is_final(block) || gate.tally.extends(gate.newest.settled, block) == Some(true) {
            return true;
        }
        // Of the participants of an old view too few may be left, or within reach.
        let is_overdue = ticks.max(gate.ticks.doubtful) >= PATIENCE_TICKS;
        if !is_overdue || self.witnessed.fork.is_some() || gate.tally.vouchers(block).is_empty() {
            return false;
        }
        // What a quorum of all participants signed has no rival, so one word of it is enough.
        if certificate.signers.count() >= gate.sizes().q {
            return true;
        }
        // Who takes no part believes the committee, as a bootstrap does, unless f + 1 deny it.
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
            gate.finals.pop_last(); // The extent that brings its block brings a certificate.
        }
        gate.finals.insert(block.0, certificate.clone());
        self.on_certificate(now, Verified::vouch(certificate), out);
    }

    /// Blocks that `from` calls final wait until enough others do.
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
        // Its headers show before anything executes whether it follows what is agreed.
        let headers = extent.blocks.iter().rev().map(|block| block.header.clone());
        self.gate_mut().tally.link(block_of(&certificate), headers);
        self.agree(now, &certificate, out);
        if !self.chain.has_halted {
            self.on_extent(now, extent, out);
            self.finalise(now, certificate, out);
        }
    }

    /// A tick has passed for the extents that wait.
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

    /// What is final and has executed passes; a seat that executed another block halts.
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
                None => {} // Below the snapshot that we began with.
            }
        }
        let fork = self.witnessed.fork.as_ref();
        if fork.is_some_and(|[first, _]| first.ballot.height <= self.certified()) {
            self.stop(now, out);
        }
    }

    /// Certificates that the engine passed over are saved too: an extent must end in one, and fit
    /// a frame.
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
