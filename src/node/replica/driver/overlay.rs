//! The driver's duties for the overlay.
//!
//! It drops overlay messages from peers that run a different overlay, publishes the overlay's state
//! for other threads, has its persistent state saved, and sends its leave message at shutdown.

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError};

use bytes::Bytes;

use super::{Driver, Ports};
use crate::consortium::{Command, Consortium, Heard, Message};
use crate::machine::{Input, Output, Span, Time};
use crate::membership::Notice;
use crate::node::overlay::board::{Board, Look};

/// The minimum interval between publishing copies of the overlay's state for other threads.
const SHOW_EVERY: Span = Span::from_ms(250);
/// The interval at which the overlay's persistent state is saved.
const KEEP_EVERY: Span = Span::from_ms(10_000);

/// The destinations of the overlay's outputs.
pub(crate) struct OverlayPorts {
    board: Arc<Board>,
    /// The initial data for the overlay: its saved state, its tags and the observers.
    notices: Vec<Notice>,
    to_keeper: SyncSender<Bytes>,
    /// State that could not be queued for saving yet.
    unkept: Option<Bytes>,
    /// Dropped when the leave message has been queued, which lets the network shut down.
    farewell: Option<SyncSender<()>>,
    shown: Time,
    kept: Time,
}

impl OverlayPorts {
    /// Creates the ports of an overlay that starts at `now`.
    pub(crate) fn new(
        board: Arc<Board>,
        notices: Vec<Notice>,
        (to_keeper, farewell): (SyncSender<Bytes>, SyncSender<()>),
        now: Time,
    ) -> Self {
        Self {
            board,
            notices,
            to_keeper,
            unkept: None,
            farewell: Some(farewell),
            shown: Time(0),
            kept: now,
        }
    }
}

impl<P: Ports> Driver<P> {
    /// Gives the overlay its saved state, its tags and the observers.
    pub(super) fn prepare_overlay(&mut self) {
        for notice in std::mem::take(&mut self.overlay.notices) {
            self.notice(notice);
        }
    }

    pub(super) fn notice(&mut self, notice: Notice) {
        let now = self.clock.now();
        self.replica.tell_overlay(now, notice, &mut self.outbox);
        self.obey(now);
    }

    /// For a new connection or an overlay message, tells the replica whether the peer runs our
    /// overlay. Returns true if `input` is a message of a different overlay.
    pub(super) fn is_foreign(&mut self, now: Time, input: &Input<Consortium>) -> bool {
        let (member, is_message) = match input {
            Input::Command(Command::Connected(member)) => (*member, false),
            Input::Message {
                from,
                message: Heard::Overlay(_),
            } => (*from, true),
            Input::Command(_) | Input::Message { .. } | Input::Timer(_) => return false,
        };
        let shares = self.ports.shares_overlay(&member);
        let replica = &mut self.replica;
        replica.set_shares_overlay(now, member, shares, &mut self.outbox);
        is_message && !shares
    }

    /// Publishes user events, and periodically publishes and saves the overlay's state.
    pub(super) fn tend_overlay(&mut self) {
        let (now, ports) = (self.clock.now(), &mut self.overlay);
        while let Some((origin, event)) = self.replica.take_user_event() {
            ports.board.hear(origin, event);
        }
        if now - ports.shown >= SHOW_EVERY {
            ports.shown = now;
            let me = self.replica.me();
            let ids = self.others.iter().chain([&me]);
            ports
                .board
                .show(Look::at(self.replica.hosted_overlay(), ids));
        }
        if now - ports.kept >= KEEP_EVERY {
            ports.kept = now;
            let newest = self.replica.take_overlay_kept().or(ports.unkept.take());
            if let Some(Err(TrySendError::Full(bytes))) =
                newest.map(|bytes| ports.to_keeper.try_send(bytes))
            {
                ports.unkept = Some(bytes);
            }
        }
    }

    /// Sends the overlay's leave message, unless the member failed or is restarting, and saves its
    /// state.
    pub(super) fn end_overlay(&mut self) {
        if self.shared_status.failure().is_none() && !self.shared_status.restarts() {
            let now = self.clock.now();
            self.replica
                .tell_overlay(now, Notice::Leave, &mut self.outbox);
            // Send directly, because the save barrier releases nothing during shutdown. That is
            // safe, since the leave message does not depend on any saved record.
            for output in self.outbox.drain().collect::<Vec<_>>() {
                if let Output::Send {
                    to,
                    message: message @ Message::Overlay(_),
                } = output
                {
                    self.send(to, &message);
                }
            }
        }
        self.overlay.farewell.take();
        let unkept = self.overlay.unkept.take();
        if let Some(bytes) = self.replica.take_overlay_kept().or(unkept) {
            self.overlay.to_keeper.send(bytes).ok(); // fails if the overlay has no thread
        }
    }
}
