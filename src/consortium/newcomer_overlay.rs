//! Hosts the overlay of a member that fetches a checkpoint, and has no replica yet.
//!
//! In: whom the newest proved view lists, links, messages of the overlay. Out: messages, and hints
//! for the bootstrap. Holds: the member answers probes and passes broadcasts on as any other does;
//! it keeps none of them, since it can check no block yet.
//! Elsewhere: what becomes of a hint (`bootstrap`), whom the overlay serves (`hosted_overlay`).

use std::collections::BTreeSet;
use std::convert::Infallible;

use bytes::Bytes;

use super::hosted_overlay::HostedOverlay;
use super::{Message, Options, PlugError};
use crate::bootstrap::{Contact, Hint, PEERS_MAX};
use crate::committee::MemberId;
use crate::crypto::PublicKey;
use crate::machine::{Input, Machine, Outbox, Span, Time, To};
use crate::membership::{Notice, Overlay, OverlayInput, OverlayOutput};

/// How often the overlay is asked for a sample.
const SAMPLE_EVERY: Span = Span::from_ms(2_000);

/// What the driver tells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// What the settings say; it comes before the first list.
    Notice(Notice),
    /// Whom the newest proved view lists.
    Members(Vec<Contact>),
    /// Whether this member runs our overlay too; until told, everybody does.
    Shares(MemberId, bool),
    /// A link stands, or fell.
    Link(MemberId, bool),
}

/// What a timer guards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// Something of the overlay.
    Overlay(u64),
    /// The next sample.
    Sample,
}

/// See the module's head.
pub(crate) struct NewcomerOverlay {
    hosted: HostedOverlay,
    members: Vec<(MemberId, PublicKey)>,
    connected: BTreeSet<MemberId>,
}

impl NewcomerOverlay {
    /// The one that the replica will run; none where that only broadcasts, and so has no hints.
    ///
    /// Errors: [`PlugError`].
    pub(crate) fn new(options: &Options) -> Result<Option<Self>, PlugError> {
        let hosted = HostedOverlay::make(options)?;
        Ok((!hosted.offers().is_plain()).then(|| Self {
            hosted,
            members: Vec::new(),
            connected: BTreeSet::new(),
        }))
    }

    /// The overlay, to ask what it knows.
    pub(crate) fn overlay(&self) -> &dyn Overlay {
        &*self.hosted.overlay
    }

    fn command(
        &mut self,
        now: Time,
        command: Command,
        out: &mut Outbox<Self>,
    ) -> Vec<OverlayOutput> {
        match command {
            Command::Notice(Notice::Observers(observers)) => self.hosted.observers = observers,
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
                    // Its silence meant nothing, and an overlay that forgets it never trusts it.
                    out.emit(Hint::Trust(member));
                    return self.list(now);
                }
            }
            Command::Link(member, is_up) => {
                match is_up {
                    true => self.connected.insert(member),
                    false => self.connected.remove(&member),
                };
                return self.tell(now, OverlayInput::Reachable(member, is_up));
            }
        }
        Vec::new()
    }

    fn list(&mut self, now: Time) -> Vec<OverlayOutput> {
        self.hosted.list(now, self.members.clone(), &self.connected)
    }

    /// Its first input is a list.
    fn tell(&mut self, now: Time, input: OverlayInput) -> Vec<OverlayOutput> {
        match self.hosted.has_started() {
            true => self.hosted.handle(now, input),
            false => Vec::new(),
        }
    }
}

impl Machine for NewcomerOverlay {
    type Peer = MemberId;
    type Message = Message;
    type Heard = Bytes;
    type Timer = Timer;
    type Command = Command;
    type Record = Infallible;
    type Event = Hint;

    fn handle(&mut self, now: Time, input: Input<Self>, out: &mut Outbox<Self>) {
        let wanted = match input {
            Input::Command(command) => self.command(now, command, out),
            Input::Message { from, message } => {
                let bytes = message;
                self.tell(now, OverlayInput::Message { from, bytes })
            }
            Input::Timer(Timer::Overlay(timer)) => self.tell(now, OverlayInput::Timer(timer)),
            Input::Timer(Timer::Sample) => {
                out.arm(Timer::Sample, SAMPLE_EVERY);
                return out.emit(Hint::Sample(self.hosted.overlay.sample(PEERS_MAX)));
            }
        };
        for output in wanted {
            match output {
                OverlayOutput::Send { to, bytes } => out.send(To::One(to), Message::Overlay(bytes)),
                OverlayOutput::Arm { timer, after } => out.arm(Timer::Overlay(timer), after),
                OverlayOutput::Cancel(timer) => out.cancel(Timer::Overlay(timer)),
                OverlayOutput::Suspect(member) => out.emit(Hint::Suspect(member)),
                OverlayOutput::Trust(member) => out.emit(Hint::Trust(member)),
                // Our list may be older than that of the others, so nobody is blamed by it.
                OverlayOutput::Deliver { .. } | OverlayOutput::Fault(_) => {}
            }
        }
    }
}
