//! Drives the overlay of a member while it fetches a checkpoint.
//!
//! In: links, frames of the overlay, its timers. Out: its messages; hints for the bootstrap.
//! Holds: the overlay hears nothing of a member that runs another one; its files are read once and
//! not written. Elsewhere: its host (`consortium::newcomer_overlay`).

use bytes::Bytes;

use super::StateSync;
use crate::committee::MemberId;
use crate::consortium::newcomer_overlay::{Command, NewcomerOverlay};
use crate::machine::{Input, Machine, Outbox, Output, To};
use crate::node::error::NodeError;
use crate::node::replica::outputs::send_overlay;

impl StateSync<'_> {
    /// A link stands, or fell.
    pub(super) fn link_overlay(&mut self, member: MemberId, is_up: bool) -> Result<(), NodeError> {
        if is_up {
            self.shares_overlay(member)?;
        }
        self.tell_overlay(Input::Command(Command::Link(member, is_up)))
    }

    /// A frame of the overlay has come.
    pub(super) fn hear_overlay(&mut self, from: MemberId, message: Bytes) -> Result<(), NodeError> {
        match self.shares_overlay(from)? {
            true => self.tell_overlay(Input::Message { from, message }),
            false => Ok(()),
        }
    }

    /// Tells whether `member` runs it too, and gives that.
    fn shares_overlay(&mut self, member: MemberId) -> Result<bool, NodeError> {
        let shares = self.net.shares_overlay(&member.0);
        self.tell_overlay(Input::Command(Command::Shares(member, shares)))?;
        Ok(shares)
    }

    /// Hands one input to the overlay, where there is one, and carries out what it wants.
    pub(super) fn tell_overlay(&mut self, input: Input<NewcomerOverlay>) -> Result<(), NodeError> {
        let Some(overlay) = &mut self.overlay else {
            return Ok(());
        };
        let (now, mut out) = (self.clock.now(), Outbox::new());
        overlay.handle(now, input, &mut out);
        for output in out.drain() {
            match output {
                Output::Send {
                    to: To::One(to),
                    message,
                } => {
                    let may_be_lost = message.may_be_datagram(overlay.overlay());
                    send_overlay(self.net, to, &message, may_be_lost);
                }
                Output::Send { .. } => {} // An overlay names whom it sends to.
                Output::Arm { timer, after } => self.overlay_timers.arm(now, timer, after),
                Output::Cancel(timer) => self.overlay_timers.cancel(&timer),
                Output::Emit(hint) => self.machine.hint(now, hint, &mut self.outbox),
            }
        }
        self.obey(now)
    }
}
