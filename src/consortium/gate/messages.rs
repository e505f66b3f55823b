//! Handles other members' messages of the finality protocol. Also retransmits our own messages for
//! as long as no block becomes final.
//!
//! The timer runs only while a certified block is waiting to become final, or while our engine is
//! behind. We answer a question about a final block even if the sender is in another view. A
//! response never triggers another response.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_blocks::Header;
use consortium_committee::{Certificate, Height, MemberId};
use consortium_machine::{Span, To};

use super::{Context, Gate, Say};
use crate::contract::Timer;
use crate::forks::{BlockId, block_of};
use crate::message::Message;
use crate::replica::Out;

/// The maximum number and total size of the frames that are buffered for the next view. Further
/// ones are dropped.
const EARLY_MAX: usize = 1024;
const EARLY_BYTES_MAX: usize = 4 << 20;
/// Our consensus engine is replaced after it has been behind for this many timer ticks. It is
/// behind if we have executed a final block that is higher than its last output.
const OUTRUN_TICKS: u64 = 4;
/// If a block that our engine has output is still not final after this many timer ticks, the engine
/// is restarted once.
const ALONE_TICKS: u64 = 16;
/// The interval between retransmissions doubles up to this many ticks.
const PAUSE_TICKS_MAX: u64 = 8;

/// Buffered frames from members that entered the next view shortly before us.
#[derive(Debug, Default)]
pub(super) struct Early {
    pub(super) frames: Vec<(MemberId, Bytes)>,
    bytes: usize,
}

impl Gate {
    /// Buffers a frame of the next view.
    pub(crate) fn keep_early(&mut self, from: MemberId, frame: &Bytes) {
        let early = &mut self.early;
        if early.frames.len() < EARLY_MAX && early.bytes + frame.len() <= EARLY_BYTES_MAX {
            early.bytes += frame.len();
            early.frames.push((from, frame.clone()));
        }
    }

    /// Records that the participant `from` has announced a block as agreed.
    pub(crate) fn on_agreed(&mut self, from: MemberId, block: BlockId) {
        self.tally.on_agreed(from, block);
        self.mark_dirty();
    }

    /// Records that the member `from` considers a block final. The member has either said so
    /// explicitly, or implied it by sending us the block or its certificate.
    pub(crate) fn on_final(&mut self, from: MemberId, block: BlockId) {
        self.tally.on_final(from, block);
        self.mark_dirty();
    }

    /// Records that a member has pruned the blocks below height `first`, so it cannot confirm them.
    pub(crate) fn on_pruned(&mut self, from: MemberId, first: Height) {
        self.tally.pruned.insert(from, first);
    }

    /// Stores the headers of a certified block and of its ancestors, in descending order.
    pub(crate) fn link(&mut self, top: BlockId, headers: impl IntoIterator<Item = Header>) {
        self.tally.link(top, headers);
    }

    /// Tells the member `to` our newest agreed block, if we are a participant.
    pub(crate) fn send_agreed(&self, to: MemberId, out: &mut Out) {
        if self.takes_part(&self.me) {
            let message = Say::Agreed(self.newest.agreed).in_view(self.view);
            out.send(To::One(to), message);
        }
    }

    /// Starts the timer, if a block waits to become final or our engine is behind.
    pub(crate) fn arm(&mut self, after: Span, context: &Context<'_>, out: &mut Out) {
        if !self.ticks.is_armed && (is_waiting(context) || self.is_outrun()) {
            self.ticks.is_armed = true;
            out.arm(Timer::Gate, after);
        }
    }

    /// Returns the newest certificate that has been reported as final, but by too few members.
    pub(crate) fn unconfirmed(&self, context: &Context<'_>) -> Option<Certificate> {
        let is_vouched = |held: &Certificate| !self.tally.vouchers(block_of(held)).is_empty();
        context.newest_above(self.newest.settled, is_vouched)
    }

    /// Counts a timer tick, and returns whether our engine is stuck and must be replaced.
    pub(crate) fn tick(&mut self, has_unconfirmed: bool, context: &Context<'_>) -> bool {
        let is_waiting = is_waiting(context);
        self.mark_dirty();
        self.ticks.is_armed = false;

        self.ticks.still += u64::from(is_waiting);
        self.ticks.outrun += u64::from(self.is_outrun());
        self.ticks.doubtful += u64::from(has_unconfirmed);

        // Our engine has output a block that is still not final. The other members may have
        // restarted their engines and lost their progress on it. They can agree on that block again
        // only if our engine restarts too.
        let is_ahead = self.newest.emitted > self.newest.settled;
        let is_alone = is_waiting && self.ticks.still == ALONE_TICKS && is_ahead;
        (self.ticks.outrun >= OUTRUN_TICKS || is_alone) && !context.is_lagging
    }

    /// Retransmits our certificates that are not final yet, and asks which blocks are final at
    /// their heights. The pause between retransmissions grows while nothing becomes final.
    pub(crate) fn retransmit(
        &self,
        unconfirmed: Option<&Certificate>,
        context: &Context<'_>,
        out: &mut Out,
    ) {
        let still = self.ticks.still;

        // Skip the first tick, which may come just after a block has become final.
        if still <= 1 || !(still.is_power_of_two() || still.is_multiple_of(PAUSE_TICKS_MAX)) {
            return;
        }

        let own = BTreeSet::from([self.newest.agreed, self.newest.submitted]);
        let open = own.into_iter().filter(|block| block.0 > context.certified);
        let open = open.filter_map(|block| context.witnessed.get(block));
        for certificate in open.chain(context.witnessed.fork().into_iter().flatten()) {
            self.send_to_participants(&self.offer(certificate, context), out);
        }

        let newest = context.witnessed.above(context.certified).next_back();
        let fetched = self.fetched.values().map(|held| &held.extent.certificate);
        let doubted = fetched.chain(newest).chain(unconfirmed);
        let heights: BTreeSet<Height> = doubted.map(|held| held.ballot.height).collect();
        for height in heights {
            out.send(To::Members, Say::Ask(height).in_view(self.view));
        }
    }

    /// Builds a message that announces `certificate`, with the headers that link its block to the
    /// last certified block.
    pub(crate) fn offer(&self, certificate: &Certificate, context: &Context<'_>) -> Message {
        let headers = self.tally.below(block_of(certificate));
        let open = headers.take_while(|header| header.height > context.certified);
        Say::Offer(certificate.clone(), open.cloned().collect()).in_view(self.view)
    }

    pub(super) fn send_to_participants(&self, message: &Message, out: &mut Out) {
        for participant in &self.participants {
            if participant.id != self.me {
                out.send(To::One(participant.id), message.clone());
            }
        }
    }

    fn is_outrun(&self) -> bool {
        self.engine.is_running() && self.newest.emitted.0 < self.newest.certified.0
    }
}

/// Returns whether a certified block waits to become final, or a fork waits to be resolved.
fn is_waiting(context: &Context<'_>) -> bool {
    let witnessed = context.witnessed;
    witnessed.fork().is_some() || witnessed.above(context.certified).next().is_some()
}
