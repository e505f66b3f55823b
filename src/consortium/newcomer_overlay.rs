//! Runs the gossip overlay while a member is bootstrapping and has no replica yet.
//!
//! The member responds to probes and relays broadcasts like any other member. It does not use the
//! content of the broadcasts, because it cannot verify blocks yet. The overlay reports which peers
//! it suspects of having failed, and provides random samples of peers. The bootstrap uses both to
//! choose which members to ask.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_bootstrap::{Contact, Hint, PEERS_MAX};
use consortium_committee::MemberId;
use consortium_crypto::PublicKey;
use consortium_machine::{Input, Machine, Outbox, Span, Time, To};
use consortium_overlays::{Notice, Overlay, OverlayInput, OverlayOutput};

use super::hosted_overlay::HostedOverlay;
use super::{Message, Options, PlugError};

/// How often the overlay is asked for a sample of peers.
const SAMPLE_EVERY: Span = Span::from_ms(2_000);

/// An input from the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// A notice derived from the settings. Such notices arrive before the first membership list.
    Notice(Notice),
    /// The members of the newest view that the bootstrap has verified.
    Members(Vec<Contact>),
    /// Says whether this member runs the same overlay. By default, every member is assumed to run
    /// it.
    Shares(MemberId, bool),
    /// A connection to this member was established (`true`) or lost (`false`).
    Link(MemberId, bool),
}

/// The timers of a [`NewcomerOverlay`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// One of the overlay's own timers.
    Overlay(u64),
    /// The next peer sample is due.
    Sample,
}

/// A state machine that runs the gossip overlay during a bootstrap.
pub struct NewcomerOverlay {
    hosted: HostedOverlay,
    members: Vec<(MemberId, PublicKey)>,
    connected: BTreeSet<MemberId>,
}

impl NewcomerOverlay {
    /// Creates the overlay that the replica will later use. Returns `None` if that overlay does
    /// nothing except broadcast. Such an overlay could not help the bootstrap to choose which peers
    /// to ask.
    pub fn new(options: &Options) -> Result<Option<Self>, PlugError> {
        let hosted = HostedOverlay::make(options)?;
        if hosted.get().offers().is_plain() {
            return Ok(None);
        }

        Ok(Some(Self {
            hosted,
            members: Vec::new(),
            connected: BTreeSet::new(),
        }))
    }

    /// Returns the overlay, for read-only queries.
    pub fn overlay(&self) -> &dyn Overlay {
        self.hosted.get()
    }

    fn command(
        &mut self,
        now: Time,
        command: Command,
        out: &mut Outbox<Self>,
    ) -> Vec<OverlayOutput> {
        match command {
            Command::Notice(Notice::Observers(observers)) => self.hosted.set_observers(observers),
            Command::Notice(notice) => return self.hosted.notice(now, notice),
            Command::Members(contacts) => {
                let identity = |contact: &Contact| (contact.member(), contact.identity);
                let members: BTreeSet<_> = contacts.iter().map(identity).collect();
                self.members = members.into_iter().collect();

                out.arm(Timer::Sample, SAMPLE_EVERY);
                return self.list(now);
            }
            Command::Shares(member, shares) => {
                if self.hosted.set_shares(member, shares) && self.hosted.has_started() {
                    // Stop suspecting this member. It seemed silent only because it runs a
                    // different overlay. Our overlay will never hear from it, so the suspicion
                    // would otherwise last forever.
                    out.emit(Hint::Trust(member));
                    return self.list(now);
                }
            }
            Command::Link(member, is_up) => {
                if is_up {
                    self.connected.insert(member);
                } else {
                    self.connected.remove(&member);
                }
                return self.forward(now, OverlayInput::Reachable(member, is_up));
            }
        }
        Vec::new()
    }

    fn list(&mut self, now: Time) -> Vec<OverlayOutput> {
        self.hosted.list(now, self.members.clone(), &self.connected)
    }

    /// Passes an input to the overlay, or drops it if the overlay has no membership list yet.
    fn forward(&mut self, now: Time, input: OverlayInput) -> Vec<OverlayOutput> {
        if self.hosted.has_started() {
            self.hosted.handle(now, input)
        } else {
            Vec::new()
        }
    }
}

impl Machine for NewcomerOverlay {
    type Peer = MemberId;
    type Message = Message;
    type Heard = Bytes;
    type Timer = Timer;
    type Command = Command;
    type Record = !;
    type Event = Hint;

    fn handle(&mut self, now: Time, input: Input<Self>, out: &mut Outbox<Self>) {
        let wanted = match input {
            Input::Command(command) => self.command(now, command, out),
            Input::Message { from, message } => {
                let bytes = message;
                self.forward(now, OverlayInput::Message { from, bytes })
            }
            Input::Timer(Timer::Overlay(timer)) => self.forward(now, OverlayInput::Timer(timer)),
            Input::Timer(Timer::Sample) => {
                out.arm(Timer::Sample, SAMPLE_EVERY);
                return out.emit(Hint::Sample(self.hosted.get_mut().sample(PEERS_MAX)));
            }
        };

        for output in wanted {
            match output {
                OverlayOutput::Send { to, bytes } => out.send(To::One(to), Message::Overlay(bytes)),
                OverlayOutput::Arm { timer, after } => out.arm(Timer::Overlay(timer), after),
                OverlayOutput::Cancel(timer) => out.cancel(Timer::Overlay(timer)),
                OverlayOutput::Suspect(member) => out.emit(Hint::Suspect(member)),
                OverlayOutput::Trust(member) => out.emit(Hint::Trust(member)),
                // Also ignore reports of misbehaviour. A correct peer may look faulty to us because
                // our membership list is out of date.
                OverlayOutput::Deliver { .. } | OverlayOutput::Fault(_) => {}
            }
        }
    }
}
