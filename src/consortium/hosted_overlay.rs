//! Wraps the selected gossip overlay and maintains its membership list. Both the replica and a
//! member that is still bootstrapping use this wrapper.
//!
//! Members can run different overlay protocols. We give our overlay only the members that run the
//! same protocol. It therefore sends nothing to the other members, and does not suspect them of
//! having failed.

use std::collections::{BTreeSet, VecDeque};

use consortium_committee::MemberId;
use consortium_crypto::PublicKey;
use consortium_machine::Time;
use consortium_overlays::{
    DATAGRAM_BYTES_MAX, Notice, Overlay, OverlayChoice, OverlayInput, OverlayOutput, OverlaySetup,
    UserEvent,
};

use super::{Message, Options, PlugError};

/// The maximum number of user events that wait for the driver. The oldest is dropped first.
const USER_EVENTS_MAX: usize = 512;

/// An overlay, and the members that it knows about.
pub(crate) struct HostedOverlay {
    overlay: Box<dyn Overlay>,
    /// The members and observers in the last list that the overlay was given, or `None` if it has
    /// not been given a list yet.
    listed: Option<BTreeSet<MemberId>>,
    /// The observers from the settings. The overlay learns of a change to them when it is next
    /// given a membership list.
    observers: Vec<(MemberId, PublicKey)>,
    /// The members that run a different overlay. The set is bounded, because it contains only peers
    /// that are allowed to connect.
    foreign: BTreeSet<MemberId>,
    /// The only peers whose new links the overlay is told of, so that it chooses its neighbours
    /// among them. If this is `None`, it is told of all.
    candidates: Option<BTreeSet<MemberId>>,
    /// Delivered user events that wait for the driver, with their senders.
    user_events: VecDeque<(MemberId, UserEvent)>,
}

impl HostedOverlay {
    /// Creates the overlay that `options` selects.
    pub(super) fn make(options: &Options) -> Result<Self, PlugError> {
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
            listed: None,
            observers: Vec::new(),
            foreign: BTreeSet::new(),
            candidates: None,
            user_events: VecDeque::new(),
        })
    }

    /// Returns the overlay, for read-only queries.
    pub(super) fn get(&self) -> &dyn Overlay {
        &*self.overlay
    }

    pub(super) fn get_mut(&mut self) -> &mut dyn Overlay {
        &mut *self.overlay
    }

    pub(super) fn set_observers(&mut self, observers: Vec<(MemberId, PublicKey)>) {
        self.observers = observers;
    }

    /// Returns whether this member keeps links to only some of its peers.
    pub(super) fn is_sparse(&self) -> bool {
        self.candidates.is_some()
    }

    /// Returns whether the overlay may choose `member` as a neighbour.
    fn is_candidate(&self, member: &MemberId) -> bool {
        self.candidates
            .as_ref()
            .is_none_or(|candidates| candidates.contains(member))
    }

    /// Replaces the peers that the overlay may choose as neighbours, and tells it of the new ones
    /// that are `connected`.
    pub(super) fn set_candidates(
        &mut self,
        now: Time,
        candidates: Option<BTreeSet<MemberId>>,
        connected: &BTreeSet<MemberId>,
    ) -> Vec<OverlayOutput> {
        let hidden = connected.iter().filter(|member| !self.is_candidate(member));
        let hidden: Vec<MemberId> = hidden.copied().collect();
        self.candidates = candidates;

        let reachable = |member| self.handle(now, OverlayInput::Reachable(member, true));
        hidden.into_iter().flat_map(reachable).collect()
    }

    /// Queues a delivered user event for the driver.
    pub(super) fn keep_user_event(&mut self, origin: MemberId, event: UserEvent) {
        if self.user_events.len() == USER_EVENTS_MAX {
            self.user_events.pop_front();
        }
        self.user_events.push_back((origin, event));
    }

    pub(super) fn take_user_event(&mut self) -> Option<(MemberId, UserEvent)> {
        self.user_events.pop_front()
    }

    /// Returns whether the overlay has received its first membership list.
    pub(super) fn has_started(&self) -> bool {
        self.listed.is_some()
    }

    /// Returns whether `member` runs the same overlay, as far as we know.
    pub(super) fn shares(&self, member: &MemberId) -> bool {
        !self.foreign.contains(member)
    }

    /// Records whether `member` runs the same overlay. Returns true if that is a change, in which
    /// case the caller must call [`Self::list`] again.
    pub(super) fn set_shares(&mut self, member: MemberId, shares: bool) -> bool {
        if shares {
            self.foreign.remove(&member)
        } else {
            self.foreign.insert(member)
        }
    }

    /// Gives the overlay the list of `members` and the configured observers. `connected` is the set
    /// of peers that are currently connected.
    pub(super) fn list(
        &mut self,
        now: Time,
        mut members: Vec<(MemberId, PublicKey)>,
        connected: &BTreeSet<MemberId>,
    ) -> Vec<OverlayOutput> {
        members.retain(|(id, _)| self.shares(id));
        let mut listed: BTreeSet<MemberId> = members.iter().map(|(id, _)| *id).collect();
        let mut observers = self.observers.clone();
        observers.retain(|(id, _)| self.shares(id) && listed.insert(*id));

        let mut outputs = self.notice(now, Notice::Observers(observers));
        outputs.extend(self.handle(now, OverlayInput::Members(members)));

        // Tell the overlay again about connected peers that were just added to its membership list.
        // It ignored their connections while they were not on the list.
        let before = self.listed.take().unwrap_or_default();
        for member in connected.intersection(&listed) {
            if !before.contains(member) {
                outputs.extend(self.handle(now, OverlayInput::Reachable(*member, true)));
            }
        }

        self.listed = Some(listed);
        outputs
    }

    /// Passes one input to the overlay and returns its outputs.
    pub(super) fn handle(&mut self, now: Time, input: OverlayInput) -> Vec<OverlayOutput> {
        if let OverlayInput::Reachable(member, true) = &input
            && !self.is_candidate(member)
        {
            return Vec::new();
        }

        let mut outputs = Vec::new();
        self.overlay.handle(now, input, &mut outputs);
        outputs
    }

    /// Passes one notice to the overlay and returns its outputs.
    pub(super) fn notice(&mut self, now: Time, notice: Notice) -> Vec<OverlayOutput> {
        let mut outputs = Vec::new();
        self.overlay.notice(now, notice, &mut outputs);
        outputs
    }
}

impl Message {
    /// Returns whether this is a message of `overlay` that may be sent as a datagram.
    pub fn may_be_datagram(&self, overlay: &dyn Overlay) -> bool {
        let fits = |bytes: &[u8]| bytes.len() <= DATAGRAM_BYTES_MAX && overlay.is_datagram(bytes);
        matches!(self, Message::Overlay(bytes) if fits(bytes))
    }
}
