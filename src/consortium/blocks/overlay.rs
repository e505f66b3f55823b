//! Hosts the overlay in the replica: tells it whom it serves, and carries out what it wants.
//!
//! In: the certified list, links, messages, notices of the driver. Out: messages, timers,
//! deliveries. Holds: the overlay hears only of those who run it too, so a member on another one
//! is neither sent to nor accused. Elsewhere: the overlays (`membership`), what a delivered
//! certificate means (`spread`), which way a message takes (`node`).

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use super::plugins::PlugError;
use crate::committee::MemberId;
use crate::consortium::Options;
use crate::consortium::contract::{Change, Event, Fault, FaultKind, Timer};
use crate::consortium::message::Message;
use crate::consortium::replica::{Consortium, Out};
use crate::crypto::PublicKey;
use crate::machine::{Outbox, Time, To};
use crate::membership::{
    Notice, Offers, Overlay, OverlayChoice, OverlayInput, OverlayOutput, OverlaySetup, UserEvent,
};

/// User events that wait for the driver, at most; the oldest give way.
const USER_EVENTS_MAX: usize = 512;

/// The overlay that a member has chosen, with whom it serves.
pub(crate) struct HostedOverlay {
    overlay: Box<dyn Overlay>,
    /// Whom it was told of, members and observers; none before the start.
    told: Option<BTreeSet<MemberId>>,
    observers: Vec<(MemberId, PublicKey)>,
    /// Those who run another overlay; bounded by whom the network lets in.
    foreign: BTreeSet<MemberId>,
    user_events: VecDeque<(MemberId, UserEvent)>,
}

impl HostedOverlay {
    /// The one that `options` name. Errors: [`PlugError`].
    pub(crate) fn make(options: &Options) -> Result<Self, PlugError> {
        let setup = OverlaySetup {
            chain: options.genesis.chain(),
            identity: options.identity.clone(),
            verifier: options.verifier,
            seed: options.seed,
            first_counter: options.first_counter,
        };
        let made = OverlayChoice::parse(&options.overlay).and_then(|choice| choice.make(setup));
        Ok(Self {
            overlay: made.map_err(PlugError::new)?,
            told: None,
            observers: Vec::new(),
            foreign: BTreeSet::new(),
            user_events: VecDeque::new(),
        })
    }

    /// What it can do.
    pub(crate) fn offers(&self) -> Offers {
        self.overlay.offers()
    }

    /// Whether `member` runs this overlay too, as far as anybody knows.
    pub(crate) fn shares(&self, member: &MemberId) -> bool {
        !self.foreign.contains(member)
    }

    fn keep(&mut self, origin: MemberId, event: UserEvent) {
        if self.user_events.len() == USER_EVENTS_MAX {
            self.user_events.pop_front();
        }
        self.user_events.push_back((origin, event));
    }
}

impl Consortium {
    /// The overlay, to ask what it knows.
    pub fn hosted_overlay(&self) -> &dyn Overlay {
        &*self.plugins.overlay.overlay
    }

    /// Hands a notice to the overlay, also before the start.
    pub fn tell_overlay(&mut self, now: Time, notice: Notice, out: &mut Outbox<Self>) {
        if let Notice::Observers(observers) = notice {
            self.plugins.overlay.observers = observers;
            return self.tell_members_again(now, out);
        }
        self.notice(now, notice, out);
    }

    /// Says whether `member` runs this overlay too; until told, everybody does.
    pub fn set_shares_overlay(
        &mut self,
        now: Time,
        member: MemberId,
        shares: bool,
        out: &mut Outbox<Self>,
    ) {
        let foreign = &mut self.plugins.overlay.foreign;
        let has_changed = match shares {
            true => foreign.remove(&member),
            false => foreign.insert(member),
        };
        if has_changed {
            // Its silence meant nothing, and an overlay that forgets it never trusts it again.
            self.catchup.suspect(member, false);
            self.tell_members_again(now, out);
        }
    }

    /// Broadcasts a user event, which is heard here too.
    pub fn send_user_event(&mut self, now: Time, event: UserEvent, out: &mut Outbox<Self>) {
        self.overlay(now, OverlayInput::Broadcast(event.to_bytes()), out);
        self.plugins.overlay.keep(self.options.me, event);
    }

    /// The oldest user event that waits, with the member that sent it.
    pub fn take_user_event(&mut self) -> Option<(MemberId, UserEvent)> {
        self.plugins.overlay.user_events.pop_front()
    }

    /// See [`Overlay::take_kept`].
    pub fn take_overlay_kept(&mut self) -> Option<Bytes> {
        self.plugins.overlay.overlay.take_kept()
    }

    fn tell_members_again(&mut self, now: Time, out: &mut Out) {
        if self.plugins.overlay.told.is_some() {
            self.tell_members(now, out);
        }
    }

    /// The overlay is told whom the chain lists and whom the settings name beside them.
    pub(crate) fn tell_members(&mut self, now: Time, out: &mut Out) {
        let hosted = &mut self.plugins.overlay;
        let mut members = self.roster.list().identities();
        members.retain(|(id, _)| hosted.shares(id));
        let mut told: BTreeSet<MemberId> = members.iter().map(|(id, _)| *id).collect();
        let mut observers = hosted.observers.clone();
        observers.retain(|(id, _)| hosted.shares(id) && told.insert(*id));
        // To whom a link stood before the overlay knew it, nobody tells of that again.
        let before = hosted.told.take().unwrap_or_default();
        let connected = self.catchup.connected().iter().copied();
        let is_new = |member: &MemberId| told.contains(member) && !before.contains(member);
        let reached: Vec<MemberId> = connected.filter(is_new).collect();
        hosted.told = Some(told);
        self.notice(now, Notice::Observers(observers), out);
        self.overlay(now, OverlayInput::Members(members), out);
        for member in reached {
            self.overlay(now, OverlayInput::Reachable(member, true), out);
        }
    }

    /// Hands one input to the overlay and carries out what it wants.
    pub(crate) fn overlay(&mut self, now: Time, input: OverlayInput, out: &mut Out) {
        let mut outputs = Vec::new();
        let overlay = &mut self.plugins.overlay.overlay;
        overlay.handle(now, input, &mut outputs);
        self.obey_overlay(now, outputs, out);
    }

    fn notice(&mut self, now: Time, notice: Notice, out: &mut Out) {
        let mut outputs = Vec::new();
        let overlay = &mut self.plugins.overlay.overlay;
        overlay.notice(now, notice, &mut outputs);
        self.obey_overlay(now, outputs, out);
    }

    fn obey_overlay(&mut self, now: Time, outputs: Vec<OverlayOutput>, out: &mut Out) {
        for output in outputs {
            match output {
                OverlayOutput::Send { to, bytes } => out.send(To::One(to), Message::Overlay(bytes)),
                OverlayOutput::Arm { timer, after } => out.arm(Timer::Overlay(timer), after),
                OverlayOutput::Cancel(timer) => out.cancel(Timer::Overlay(timer)),
                OverlayOutput::Deliver { origin, bytes } => match UserEvent::from_bytes(&bytes) {
                    Some(event) => self.plugins.overlay.keep(origin, event),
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
