//! Handles other members' messages of the finality protocol. Also retransmits our own messages for
//! as long as no block becomes final.
//!
//! The timer runs only while a certified block is waiting to become final, or while our engine is
//! behind. We answer a question about a final block even if the sender is in another view. A
//! response never triggers another response.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_committee::{Certificate, Height, MemberId, ViewId};
use consortium_consensus::EngineInput;
use consortium_machine::{Time, To};

use super::Say;
use crate::contract::{Event, Fault, FaultKind, Timer, Wanted};
use crate::forks::{BlockId, block_of};
use crate::message::Message;
use crate::replica::{Consortium, Out};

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

impl Early {
    fn keep(&mut self, from: MemberId, frame: &Bytes) {
        if self.frames.len() < EARLY_MAX && self.bytes + frame.len() <= EARLY_BYTES_MAX {
            self.bytes += frame.len();
            self.frames.push((from, frame.clone()));
        }
    }
}

impl Consortium {
    /// Handles a frame of the finality protocol from another member.
    pub(crate) fn on_gate_frame(
        &mut self,
        now: Time,
        from: MemberId,
        frame: &Bytes,
        out: &mut Out,
    ) {
        let Some((view, say)) = Say::from_bytes(frame) else {
            return self.refuse_frame(from, out);
        };
        let takes_part = self.gate().takes_part(&from);
        match say {
            Say::Final(block) => self.hear_final(from, block),
            Say::Ask(height) => self.on_ask(now, from, (view, height), out),
            _ if view < self.view.id() => {} // If the sender needs a response, it will ask.
            _ if view == self.view.id().next() && self.handover.has_last() => {
                self.gate_mut().early.keep(from, frame);
            }
            _ if view > self.view.id() => self.on_elsewhere(now, from, view, out),
            // Ignore engine messages while we lag, because the journal would grow with every block
            // that we have not executed.
            Say::Engine(bytes) if takes_part && !self.is_lagging() => {
                self.drive_engine(now, EngineInput::Message { from, bytes }, out);
            }
            Say::Agreed(block) if takes_part => {
                self.gate_mut().tally.hear_agreed(from, block);
                self.gate_mut().stir();
            }
            Say::Engine(_) | Say::Agreed(_) => {}
            Say::Offer(shown, headers) => match self.witness_unchecked(now, shown, out) {
                Some(certificate) => {
                    self.gate_mut().tally.link(block_of(&certificate), headers);
                    self.gate_mut().stir();
                }
                None => self.refuse_frame(from, out),
            },
        }
    }

    /// Records that the member `from` considers a block final. The member has either said so
    /// explicitly, or implied it by sending us the block or its certificate.
    pub(crate) fn hear_final(&mut self, from: MemberId, block: BlockId) {
        if let Some(gate) = &mut self.gate {
            gate.tally.hear_final(from, block);
            gate.stir();
        }
    }

    /// Records that `from` has pruned the blocks below `first`, and so cannot confirm them.
    pub(crate) fn hear_pruned(&mut self, from: MemberId, first: Height) {
        if let Some(gate) = &mut self.gate {
            gate.tally.pruned.insert(from, first);
        }
    }

    /// Handles the finality gate's timer: replaces a stuck engine, retransmits, and counts a tick
    /// for the fetched blocks that wait to become final.
    pub(crate) fn on_gate_tick(&mut self, now: Time, out: &mut Out) {
        let Some(gate) = &self.gate else { return };
        let is_vouched = |held: &Certificate| !gate.tally.vouchers(block_of(held)).is_empty();
        let vouched = self.newest_above(gate.newest.settled, is_vouched);
        let (is_outrun, is_open) = (self.is_outrun(), self.is_gate_open());
        let gate = self.gate_mut();
        gate.stir();
        gate.ticks.is_armed = false;
        gate.ticks.still += u64::from(is_open);
        gate.ticks.outrun += u64::from(is_outrun);
        gate.ticks.doubtful += u64::from(vouched.is_some());
        let (still, outrun) = (gate.ticks.still, gate.ticks.outrun);
        // Our engine has output a block that is still not final. The other members may have
        // restarted their engines and lost their progress on it. They can agree on that block again
        // only if our engine restarts too.
        let is_alone = is_open && still == ALONE_TICKS && gate.newest.emitted > gate.newest.settled;
        if (outrun >= OUTRUN_TICKS || is_alone) && !self.is_lagging() {
            self.renew_engine(now, out);
        }
        // Skip the first tick, which may come just after a block has become final.
        if still > 1 && (still.is_power_of_two() || still.is_multiple_of(PAUSE_TICKS_MAX)) {
            self.repeat_to_hosts(vouched.as_ref(), out);
        }
        self.age_extents(out);
    }

    pub(super) fn arm_gate(&mut self, out: &mut Out) {
        if !self.gate().ticks.is_armed && (self.is_gate_open() || self.is_outrun()) {
            self.gate_mut().ticks.is_armed = true;
            out.arm(Timer::Gate, self.options.resend);
        }
    }

    /// Builds a message that announces `certificate`, with the headers that link its block to the
    /// last certified block.
    pub(super) fn offer(&self, certificate: &Certificate) -> Message {
        let headers = self.gate().tally.below(block_of(certificate));
        let open = headers.take_while(|header| header.height > self.certified());
        Say::Offer(certificate.clone(), open.cloned().collect()).in_view(self.view.id())
    }

    pub(super) fn tell_participants(&self, message: &Message, out: &mut Out) {
        let participants = self.gate().participants.iter();
        for other in participants.filter(|one| one.id != self.options.me) {
            out.send(To::One(other.id), message.clone());
        }
    }

    fn is_gate_open(&self) -> bool {
        self.witnessed.fork.is_some() || self.witnessed.above(self.certified()).next().is_some()
    }

    fn is_outrun(&self) -> bool {
        let gate = self.gate();
        gate.engine.is_running() && gate.newest.emitted.0 < gate.newest.certified.0
    }

    /// Retransmits our certificates that are not final yet, and asks which blocks are final at
    /// their heights.
    fn repeat_to_hosts(&self, vouched: Option<&Certificate>, out: &mut Out) {
        let gate = self.gate();
        let own = BTreeSet::from([gate.newest.agreed, gate.newest.submitted]);
        let open = own.into_iter().filter(|block| block.0 > self.certified());
        let open = open.filter_map(|block| self.witnessed.get(block));
        for certificate in open.chain(self.witnessed.fork.iter().flatten()) {
            self.tell_participants(&self.offer(certificate), out);
        }
        let newest = self.witnessed.above(self.certified()).next_back();
        let fetched = gate.fetched.values().map(|held| &held.extent.certificate);
        let doubted = fetched.chain(newest).chain(vouched);
        for height in doubted
            .map(|held| held.ballot.height)
            .collect::<BTreeSet<_>>()
        {
            out.send(To::Members, Say::Ask(height).in_view(self.view.id()));
        }
    }

    fn on_ask(&mut self, now: Time, from: MemberId, asked: (ViewId, Height), out: &mut Out) {
        let (view, height) = asked;
        if height <= self.certified() {
            out.emit(Event::Serve(from, Wanted::Final(height)));
        }
        if view != self.view.id() {
            return self.on_elsewhere(now, from, view, out);
        }
        if let Some(certificate) = self.ordering.certificate() {
            out.send(To::One(from), Message::Certificate(certificate.clone()));
        }
        if self.gate().takes_part(&self.options.me) {
            out.send(
                To::One(from),
                Say::Agreed(self.gate().newest.agreed).in_view(view),
            );
        }
    }

    fn refuse_frame(&mut self, who: MemberId, out: &mut Out) {
        let (kind, evidence) = (FaultKind::BadMessage, None);
        self.fault(
            Fault {
                who,
                kind,
                evidence,
            },
            out,
        );
    }
}
