//! Connects the gossip protocol (overlay) to the rest of the member.
//!
//! This module drops gossip from peers that run a different protocol, and publishes the overlay's
//! state for other threads. It also saves that state periodically, and tells the peers when this
//! member shuts down.

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError};

use bytes::Bytes;
use consortium_machine::{Input, Output, Span, Time};
use consortium_overlays::Notice;
use consortium_replica::{Command, Consortium, Heard, Message};

use super::Driver;
use crate::overlay::board::{Board, OverlayState};

/// The minimum interval between publishing copies of the overlay's state for other threads.
const SHOW_EVERY: Span = Span::from_ms(250);
/// The interval at which the overlay's persistent state is saved.
const SAVE_EVERY: Span = Span::from_ms(10_000);

/// The destinations of the overlay's outputs.
pub(crate) struct OverlayPorts {
    board: Arc<Board>,
    /// The data with which the gossip overlay starts: its saved state, this member's tags and the
    /// list of observers.
    notices: Vec<Notice>,
    to_keeper: SyncSender<Bytes>,
    /// State that could not be queued for saving yet.
    unsaved: Option<Bytes>,
    /// Dropping this sender signals that the network may shut down. It is dropped once we have
    /// queued the message that tells our peers about the shutdown.
    farewell: Option<SyncSender<()>>,
    shown: Time,
    saved: Time,
}

impl OverlayPorts {
    /// Creates the ports of an overlay that starts at `now`.
    pub(crate) fn new(
        board: Arc<Board>,
        notices: Vec<Notice>,
        to_keeper: SyncSender<Bytes>,
        farewell: SyncSender<()>,
        now: Time,
    ) -> Self {
        Self {
            board,
            notices,
            to_keeper,
            unsaved: None,
            farewell: Some(farewell),
            shown: Time(0),
            saved: now,
        }
    }
}

impl Driver {
    /// Initializes the gossip overlay with its saved state, this member's tags and the list of
    /// observers.
    pub(super) fn prepare_overlay(&mut self) {
        for notice in std::mem::take(&mut self.overlay.notices) {
            self.notice(notice);
        }
    }

    pub(super) fn notice(&mut self, notice: Notice) {
        let now = self.clock.now();
        self.replica.tell_overlay(now, notice, &mut self.outbox);
        self.take_outputs(now);
    }

    /// If `input` is a new connection or a gossip message, tells the replica whether the peer runs
    /// the same gossip protocol (overlay) as we do. Returns true if `input` is a message of a
    /// different protocol.
    pub(super) fn is_foreign(&mut self, now: Time, input: &Input<Consortium>) -> bool {
        let (member, is_message) = match input {
            Input::Command(Command::Connected(member)) => (*member, false),
            Input::Message {
                from,
                message: Heard::Overlay(_),
            } => (*from, true),
            Input::Command(_) | Input::Message { .. } | Input::Timer(_) => return false,
        };

        let shares = self.ports.net.shares_overlay(&member.0);
        let replica = &mut self.replica;
        replica.set_shares_overlay(now, member, shares, &mut self.outbox);
        is_message && !shares
    }

    /// Publishes user events, and periodically publishes and saves the overlay's state.
    pub(super) fn tend_overlay(&mut self) {
        let now = self.clock.now();
        let ports = &mut self.overlay;
        while let Some((origin, event)) = self.replica.take_user_event() {
            ports.board.record_event(origin, event);
        }

        if now - ports.shown >= SHOW_EVERY {
            ports.shown = now;
            let me = self.replica.me();
            let ids = self.others.iter().chain([&me]);
            ports
                .board
                .publish(OverlayState::at(self.replica.hosted_overlay(), ids));
        }

        if now - ports.saved >= SAVE_EVERY {
            ports.saved = now;
            let newest = self.replica.take_overlay_kept().or(ports.unsaved.take());
            if let Some(bytes) = newest
                && let Err(TrySendError::Full(bytes)) = ports.to_keeper.try_send(bytes)
            {
                ports.unsaved = Some(bytes);
            }
        }
    }

    /// Saves the gossip overlay's state at shutdown. Also tells the peers that this member is
    /// leaving, unless it failed or is restarting.
    pub(super) fn end_overlay(&mut self) {
        if self.shared_status.failure().is_none() && !self.shared_status.restarts() {
            let now = self.clock.now();
            self.replica
                .tell_overlay(now, Notice::Leave, &mut self.outbox);

            // Send the leave message directly, because outputs that wait for a log sync are no
            // longer released during shutdown. This is safe, since the message does not depend on
            // any log record.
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
        let unsaved = self.overlay.unsaved.take();
        if let Some(bytes) = self.replica.take_overlay_kept().or(unsaved) {
            self.overlay.to_keeper.send(bytes).ok(); // fails if the overlay has no thread
        }
    }
}
