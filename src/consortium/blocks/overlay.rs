//! Runs the gossip overlay inside the replica, by passing it inputs and executing its outputs.
//!
//! The `spread` module handles the blocks and certificates that the overlay delivers. User events
//! wait in a bounded queue until the driver collects them. If the overlay suspects that a peer has
//! failed, that only affects which peers we ask for data.

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_machine::{Outbox, Time, To};
use consortium_membership::{Notice, Overlay, OverlayInput, OverlayOutput, UserEvent};

use crate::contract::{Change, Event, Fault, FaultKind, Timer};
use crate::message::Message;
use crate::replica::{Consortium, Out};

/// The maximum number of user events that wait for the driver. The oldest is dropped first.
const USER_EVENTS_MAX: usize = 512;

impl Consortium {
    /// Returns the overlay, for read-only queries.
    pub fn hosted_overlay(&self) -> &dyn Overlay {
        &*self.plugins.overlay.overlay
    }

    /// Passes a notice to the overlay. This may be called before the replica has started.
    pub fn tell_overlay(&mut self, now: Time, notice: Notice, out: &mut Outbox<Self>) {
        if let Notice::Observers(observers) = notice {
            self.plugins.overlay.observers = observers;
            return self.tell_members_again(now, out);
        }
        let outputs = self.plugins.overlay.notice(now, notice);
        self.obey_overlay(now, outputs, out);
    }

    /// Records whether `member` runs the same overlay as we do. By default, every member is assumed
    /// to run it.
    pub fn set_shares_overlay(
        &mut self,
        now: Time,
        member: MemberId,
        shares: bool,
        out: &mut Outbox<Self>,
    ) {
        if self.plugins.overlay.set_shares(member, shares) {
            // Stop suspecting this member. It seemed silent only because it runs a different
            // overlay. Our overlay will never hear from it, so the suspicion would otherwise last
            // forever.
            self.catchup.suspect(member, false);
            self.tell_members_again(now, out);
        }
    }

    /// Broadcasts a user event, and also delivers it locally.
    pub fn send_user_event(&mut self, now: Time, event: UserEvent, out: &mut Outbox<Self>) {
        self.overlay(now, OverlayInput::Broadcast(event.to_bytes()), out);
        self.keep_user_event(self.options.me, event);
    }

    /// Removes and returns the oldest delivered user event, with its sender.
    pub fn take_user_event(&mut self) -> Option<(MemberId, UserEvent)> {
        self.plugins.user_events.pop_front()
    }

    /// See [`Overlay::take_kept`].
    pub fn take_overlay_kept(&mut self) -> Option<Bytes> {
        self.plugins.overlay.overlay.take_kept()
    }

    fn keep_user_event(&mut self, origin: MemberId, event: UserEvent) {
        let waiting = &mut self.plugins.user_events;
        if waiting.len() == USER_EVENTS_MAX {
            waiting.pop_front();
        }
        waiting.push_back((origin, event));
    }

    fn tell_members_again(&mut self, now: Time, out: &mut Out) {
        if self.plugins.overlay.has_started() {
            self.tell_members(now, out);
        }
    }

    /// Gives the overlay the current membership list and the configured observers.
    pub(crate) fn tell_members(&mut self, now: Time, out: &mut Out) {
        let (members, connected) = (self.roster.list().identities(), self.catchup.connected());
        let outputs = self.plugins.overlay.list(now, members, connected);
        self.obey_overlay(now, outputs, out);
    }

    /// Passes one input to the overlay and executes its outputs.
    pub(crate) fn overlay(&mut self, now: Time, input: OverlayInput, out: &mut Out) {
        let outputs = self.plugins.overlay.handle(now, input);
        self.obey_overlay(now, outputs, out);
    }

    fn obey_overlay(&mut self, now: Time, outputs: Vec<OverlayOutput>, out: &mut Out) {
        for output in outputs {
            match output {
                OverlayOutput::Send { to, bytes } => out.send(To::One(to), Message::Overlay(bytes)),
                OverlayOutput::Arm { timer, after } => out.arm(Timer::Overlay(timer), after),
                OverlayOutput::Cancel(timer) => out.cancel(Timer::Overlay(timer)),
                OverlayOutput::Deliver { origin, bytes } => match UserEvent::from_bytes(&bytes) {
                    Some(event) => self.keep_user_event(origin, event),
                    None => self.on_delivery(now, origin, &bytes, out),
                },
                OverlayOutput::Suspect(member) => {
                    self.catchup.suspect(member, true);
                    out.emit(Event::Changed(Change::Reached(member, false)));
                }
                OverlayOutput::Trust(member) => {
                    self.catchup.suspect(member, false);
                    out.emit(Event::Changed(Change::Reached(member, true)));
                }
                OverlayOutput::Fault(fault) => {
                    let fault = Fault {
                        who: fault.who,
                        kind: FaultKind::BadMessage,
                        evidence: None,
                    };
                    self.fault(fault, out);
                }
            }
        }
    }
}
