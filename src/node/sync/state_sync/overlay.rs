//! Runs the gossip protocol (overlay) during a bootstrap, so that it can suggest which peers to
//! download from.
//!
//! Messages from peers that run a different protocol are dropped. The overlay's saved state is
//! read, but not updated.

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_machine::{Input, Machine, Outbox, Output, To};
use consortium_replica::newcomer_overlay::{Command, NewcomerOverlay};

use super::StateSync;
use crate::error::NodeError;
use crate::outbound::send_overlay;

impl StateSync<'_> {
    /// Tells the overlay that a peer has gone up or down.
    pub(super) fn link_overlay(&mut self, member: MemberId, is_up: bool) -> Result<(), NodeError> {
        if is_up {
            self.shares_overlay(member)?;
        }
        self.tell_overlay(Input::Command(Command::Link(member, is_up)))
    }

    /// Passes a message to the gossip protocol (overlay), if the sender runs the same protocol.
    pub(super) fn hear_overlay(&mut self, from: MemberId, message: Bytes) -> Result<(), NodeError> {
        if self.shares_overlay(from)? {
            self.tell_overlay(Input::Message { from, message })
        } else {
            Ok(())
        }
    }

    /// Returns whether `member` runs the same gossip protocol (overlay) as we do, and also tells
    /// our overlay.
    fn shares_overlay(&mut self, member: MemberId) -> Result<bool, NodeError> {
        let shares = self.net.shares_overlay(&member.0);
        self.tell_overlay(Input::Command(Command::Shares(member, shares)))?;
        Ok(shares)
    }

    /// Passes an input to the overlay, if there is one, and executes its outputs.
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
                Output::Send { .. } => {} // An overlay only sends to individual peers.
                Output::Arm { timer, after } => self.overlay_timers.arm(now, timer, after),
                Output::Cancel(timer) => self.overlay_timers.cancel(&timer),
                Output::Emit(hint) => self.machine.hint(now, hint, &mut self.outbox),
            }
        }
        self.obey(now)
    }
}
