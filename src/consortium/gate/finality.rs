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

use std::collections::{BTreeMap, BTreeSet};

use consortium_committee::{Certificate, Height, MemberId};
use consortium_crypto::Verified;
use consortium_machine::To;

use super::{Context, Gate, Note, Say};
use crate::blocks::seals::AHEAD_MAX;
use crate::contract::Event;
use crate::forks::{BlockId, block_of};
use crate::message::Extent;
use crate::replica::Out;

/// The maximum number of fetched block ranges that wait to be confirmed as final, with at most one
/// per sender. Further ranges are dropped and requested again later.
const FETCHED_MAX: usize = 8;
/// The number of timer ticks after which a fetched block range is dropped if it has not been
/// confirmed as final.
const FETCHED_TICKS: u64 = 32;
/// How many timer ticks to wait for f + 1 members to confirm that a block is final. After that,
/// fewer confirmations are accepted in the cases that `may_pass` describes.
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

    /// Returns whether `block` is on a different branch than the newest agreed block.
    pub(crate) fn conflicts(&self, block: BlockId) -> bool {
        self.is_same_branch(block) == Some(false)
    }

    /// Returns whether `block` and the newest agreed block are on one branch, or `None` if we lack
    /// the headers to tell.
    fn is_same_branch(&self, block: BlockId) -> Option<bool> {
        let agreed = self.newest.agreed;
        self.tally.extends(block.max(agreed), block.min(agreed))
    }

    /// Durably records and then announces that a block is agreed.
    pub(crate) fn agree(
        &mut self,
        certificate: &Certificate,
        context: &Context<'_>,
        out: &mut Out,
    ) {
        let block = block_of(certificate);

        // While we lag, announce a block only if our own engine has output it, and do not echo the
        // announcements of others. They do not need our echoes, and each echo would add a record to
        // our log.
        let is_needless_echo = context.is_lagging && block != self.newest.emitted;
        if block.0 <= self.newest.agreed.0 || is_needless_echo {
            return;
        }

        self.newest.agreed = block;
        self.mark_dirty();

        if self.takes_part(&self.me) {
            self.note(&Note::Agreed(certificate.clone()), out);
            self.tally.on_agreed(self.me, block);
            out.send(To::Members, Say::Agreed(block).in_view(self.view));
        }
    }

    /// Returns the certificate that our engine has output, if it is not the newest agreed one. The
    /// block may have come from a faulty member, so we wait for the headers that show whether it
    /// descends from the last agreed block.
    pub(crate) fn next_emitted(&self, context: &Context<'_>) -> Option<Certificate> {
        let emitted = self.newest.emitted;
        if emitted == self.newest.agreed || self.is_same_branch(emitted).is_none() {
            return None;
        }
        context.witnessed.get(emitted).cloned()
    }

    /// Returns the newest certificate that has become agreed through members' announcements.
    pub(crate) fn next_agreed(&self, context: &Context<'_>) -> Option<Certificate> {
        context.newest_above(self.newest.agreed, |held| self.is_agreed(block_of(held)))
    }

    /// Returns the newest certificate that has become final through members' announcements.
    pub(crate) fn next_final(&self, context: &Context<'_>) -> Option<Certificate> {
        context.newest_above(self.newest.settled, |held| self.may_pass(held, 0, context))
    }

    /// Returns whether `certificate`, which has waited for `ticks` timer ticks, can be treated as
    /// final.
    fn may_pass(&self, certificate: &Certificate, ticks: u64, context: &Context<'_>) -> bool {
        let block = block_of(certificate);
        if self.is_final(block) || self.tally.extends(self.newest.settled, block) == Some(true) {
            return true;
        }

        // Normally f + 1 members must confirm that a block is final. For an old view, fewer may
        // still be reachable. After a timeout, we therefore accept a single confirmation in the two
        // cases below.
        let is_overdue = ticks.max(self.ticks.doubtful) >= PATIENCE_TICKS;
        if !is_overdue
            || context.witnessed.fork().is_some()
            || self.tally.vouchers(block).is_empty()
        {
            return false;
        }

        // If a quorum of all participants signed the certificate, no conflicting one can exist.
        if certificate.signers.count() >= self.sizes().q {
            return true;
        }

        // If we do not take part in the finality protocol, we trust the committee's certificate,
        // just as a bootstrapping member would. The exception is when f + 1 participants deny that
        // the block is final.
        let reached = context.connected.iter();
        let denials = reached.filter(|who| self.takes_part(who) && self.tally.denies(who, block));
        !self.takes_part(&self.me) && denials.count() <= self.sizes().f
    }

    /// Records that a block is final, and keeps its certificate until the block has executed.
    pub(crate) fn finalise(&mut self, certificate: &Certificate) {
        let block = block_of(certificate);
        if self.is_final(block) {
            self.ticks.doubtful = 0;
        }
        self.newest.settled = self.newest.settled.max(block);

        if self.finals.len() >= AHEAD_MAX {
            self.finals.pop_last(); // We will get that certificate again when we fetch its block.
        }
        self.finals.insert(block.0, certificate.clone());
    }

    /// Removes and returns the certificates of the final blocks up to the `applied` height.
    pub(crate) fn take_finals(&mut self, applied: Height) -> BTreeMap<Height, Certificate> {
        let ahead = self.finals.split_off(&applied.next());
        std::mem::replace(&mut self.finals, ahead)
    }

    /// Discards the state up to `block`, which is final and executed and whose certificate is
    /// saved.
    pub(crate) fn on_certified(&mut self, block: BlockId) {
        self.newest.certified = block;
        self.newest.agreed = self.newest.agreed.max(block);
        self.tally.on_agreed(self.me, block);
        self.ticks.still = 0;

        self.journal.settle(block.0);
        self.notes.settle(block.0);
        self.tally.settle(block.0);
    }

    /// Returns a fetched range of blocks if it is known to be final. Otherwise keeps it, if there
    /// is room, and asks the participants to confirm it.
    pub(crate) fn hold(
        &mut self,
        from: MemberId,
        extent: Verified<Extent>,
        context: &Context<'_>,
        out: &mut Out,
    ) -> Option<Verified<Extent>> {
        if self.may_pass(&extent.certificate, 0, context) {
            return Some(extent);
        }

        let height = extent.certificate.ballot.height;
        let has_room = self.fetched.len() < FETCHED_MAX && !self.fetched.contains_key(&from);
        if has_room && height > context.certified {
            self.send_to_participants(&Say::Ask(height).in_view(self.view), out);
            self.fetched.insert(from, Fetched { extent, ticks: 0 });
        }
        None
    }

    /// Returns the members whose fetched ranges wait to be confirmed as final.
    pub(crate) fn held_senders(&self) -> Vec<MemberId> {
        self.fetched.keys().copied().collect()
    }

    /// Removes and returns the range from the member `from` if it has become final. Drops the range
    /// if it is obsolete or has waited too long.
    pub(crate) fn recheck(
        &mut self,
        from: MemberId,
        context: &Context<'_>,
    ) -> Option<Verified<Extent>> {
        let held = self.fetched.remove(&from)?;
        let certificate = &held.extent.certificate;
        if self.may_pass(certificate, held.ticks, context) {
            return Some(held.extent);
        }

        if certificate.ballot.height > context.certified && held.ticks < FETCHED_TICKS {
            self.fetched.insert(from, held);
        }
        None
    }

    /// Counts a timer tick for each fetched block range that waits to be confirmed as final. If a
    /// range times out because the participants have pruned its last block, asks the driver to
    /// fetch a checkpoint.
    pub(crate) fn age_extents(&mut self, out: &mut Out) {
        for held in self.fetched.values_mut() {
            held.ticks += 1;
        }

        let mut expired = self
            .fetched
            .values()
            .filter(|held| held.ticks >= FETCHED_TICKS);
        if expired.any(|held| self.is_forgotten(block_of(&held.extent.certificate))) {
            self.fetched.clear();
            out.emit(Event::TooFar);
        }
    }
}
