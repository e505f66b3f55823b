//! What the driver does for the overlay: it says who shares it, shows it to others, has its bytes
//! kept, and lets it take its leave.
//!
//! In: the replica. Out: the board, bytes for the disk, a last word. Holds: the overlay hears
//! nothing of a member that runs another one. Elsewhere: its files (`node::overlay`).

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError};

use bytes::Bytes;

use super::{Driver, Ports};
use crate::consortium::{Command, Consortium, Heard, Message};
use crate::machine::{Input, Output, Span, Time};
use crate::membership::Notice;
use crate::node::overlay::board::{Board, Look};

/// How often the board is written, at most.
const SHOW_EVERY: Span = Span::from_ms(250);
/// How often the overlay is asked what it keeps.
const KEEP_EVERY: Span = Span::from_ms(10_000);

/// Whom the driver tells of the overlay.
pub(crate) struct OverlayPorts {
    board: Arc<Board>,
    /// What the overlay is told before it starts.
    notices: Vec<Notice>,
    to_keeper: SyncSender<Bytes>,
    /// What the keeper had no room for.
    unkept: Option<Bytes>,
    /// Dropped once the last word is with the network.
    farewell: Option<SyncSender<()>>,
    shown: Time,
    kept: Time,
}

impl OverlayPorts {
    /// Those of an overlay that starts at `now`.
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
    /// Hands the overlay what it is told before it starts.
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

    /// Tells the replica which overlay the member behind `input` runs, where that matters; gives
    /// whether the input is a message of another one.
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

    /// Hands on user events, and now and then what the overlay knows and keeps.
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

    /// A member that is stopped says so; one that failed or starts again does not.
    pub(super) fn end_overlay(&mut self) {
        if self.shared_status.failure().is_none() && !self.shared_status.restarts() {
            let now = self.clock.now();
            self.replica
                .tell_overlay(now, Notice::Leave, &mut self.outbox);
            // It follows from no save, and nothing that waits for one leaves any more.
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
            self.overlay.to_keeper.send(bytes).ok(); // an overlay without a keeper keeps nothing
        }
    }
}
