//! Finds the chain of views (epochs) from genesis to a view that the operator has pinned as
//! trusted.
//!
//! An operator pins a view if the keys of earlier views may be compromised. The signatures on
//! earlier reconfiguration blocks then prove nothing. Those blocks are trusted only once they lead
//! to the pinned block, whose digest covers all of them.
//!
//! One peer at a time, the *guide*, supplies a complete chain from genesis. If it stalls, the next
//! peer starts over. The time limits double after all peers have been tried, so a slow correct peer
//! eventually succeeds. Nothing is saved in this stage. `walk` then fetches the blocks again and
//! saves them, and rejects any that differ from the chain found here (the *trail*).

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_blocks::{Step, ViewChain};
use consortium_committee::{MEMBERS_MAX, MemberId};
use consortium_machine::{Span, Time};
use rand::RngExt as _;

use super::contract::{Contact, Event, Misdeed, Pin};
use super::machine::{Bootstrap, Out, State};
use super::message::{Answer, Ask};

/// How long a peer may take to send each response while it supplies the view chain. This value
/// applies to the first round, in which every peer gets one turn. It is also the pause between
/// rounds.
const PULL: Span = Span::from_ms(1_000);
/// The time limit for one peer to supply the whole view chain, in the first round of attempts.
const LEASE: Span = Span::from_ms(10_000);
/// The maximum number of times that the limits double.
const DOUBLINGS_MAX: u32 = 10;

/// The state of the search for the pinned view.
pub(super) struct Guide {
    pin: Pin,
    /// The views that the current peer has supplied.
    shown: ViewChain,
    /// The peer that is currently supplying the view chain, called the guide.
    who: Option<MemberId>,
    /// The peers that have failed in this round. Reconnecting does not give a peer another turn.
    tried: BTreeSet<MemberId>,
    rounds: u32,
    /// The deadline for the current peer's next response, or the end of the pause between rounds.
    until: Time,
    /// The deadline for the whole chain.
    lease: Time,
}

impl Guide {
    /// Scales a time limit of the first round (`first`) to the current round.
    fn patience(&self, first: Span) -> Span {
        Span(first.0 << self.rounds.min(DOUBLINGS_MAX))
    }

    /// Stops asking the current peer for the view chain, so that another peer gets a turn.
    fn give_up(&mut self) {
        if self.tried.len() >= MEMBERS_MAX {
            self.tried.clear(); // Keep the set bounded, as if a new round had started.
        }

        self.tried.extend(self.who.take());
        self.until = Time(0);
    }

    pub(super) fn lose(&mut self, who: &MemberId) {
        if self.who.as_ref() == Some(who) {
            self.give_up();
        }
    }
}

impl Bootstrap {
    /// Returns whether the operator pinned a view that the verified views have not yet reached.
    pub(super) fn is_below_pin(&self) -> bool {
        let newest = self.chain.newest().view.id();
        self.options.pin.is_some_and(|pin| newest < pin.view)
    }

    pub(super) fn begin_guide(&mut self, now: Time, pin: Pin, out: &mut Out) {
        let guide = Guide {
            pin,
            shown: self.chain.clone(),
            who: None,
            tried: BTreeSet::new(),
            rounds: 0,
            until: now,
            lease: now,
        };

        self.enter(State::Guide(Box::new(guide)), out);
        self.guide_on(now, out);
    }

    /// Chooses a new peer to supply the view chain, if there is none or the current one has timed
    /// out.
    pub(super) fn guide_on(&mut self, now: Time, out: &mut Out) {
        let State::Guide(guide) = &mut self.state else {
            return;
        };
        if now < guide.until && (guide.who.is_none() || now < guide.lease) {
            return;
        }

        guide.give_up();
        let untried = self.peers.keys().filter(|who| !guide.tried.contains(who));
        let untried: Vec<MemberId> = untried.copied().collect();
        if self.peers.is_empty() {
            return; // This is called again when a peer connects.
        }
        if untried.is_empty() {
            guide.tried.clear();
            guide.rounds = guide.rounds.saturating_add(1);
            guide.until = now + PULL;
            return;
        }

        guide.who = Some(untried[self.rng.random_range(0..untried.len())]);
        guide.shown = self.chain.clone();
        guide.lease = now + guide.patience(LEASE);
        self.ask_guide(now, out);
    }

    /// Asks the current peer for the next reconfiguration blocks.
    fn ask_guide(&mut self, now: Time, out: &mut Out) {
        let State::Guide(guide) = &mut self.state else {
            return;
        };

        guide.until = now + guide.patience(PULL);
        let newest = guide.shown.newest().view.id();
        if let Some(who) = guide.who
            && let Some(opened) = guide.shown.opened(newest)
        {
            self.ask(who, Ask::Steps(newest, opened.digest), out);
        }
    }

    /// Handles reconfiguration blocks that arrive during the search for the pinned view.
    pub(super) fn on_way(&mut self, now: Time, from: MemberId, steps: &[Bytes], out: &mut Out) {
        let State::Guide(guide) = &mut self.state else {
            return;
        };
        if guide.who != Some(from) {
            return; // We have moved on to another peer.
        }

        let Some(steps) = Answer::decode_steps(steps) else {
            self.ban(now, from, Misdeed::Malformed, out);
            return;
        };
        if steps.is_empty() {
            guide.give_up();
            self.guide_on(now, out);
            return;
        }

        let newest = guide.shown.newest().view.id();
        let pin = guide.pin;
        let is_open = |step: &Step| (newest..pin.view).contains(&step.header.view);
        let open: Vec<Step> = steps.into_iter().filter(is_open).collect();
        let last = match open.last() {
            Some(last) if open[0].header.view == newest => last,
            _ => return, // This is a response to an earlier request.
        };

        if last.header.view.next() == pin.view && last.header.digest() != pin.digest {
            let view = pin.view;
            self.ban(now, from, Misdeed::OtherRoot { view }, out);
            return;
        }
        if let Err(wrong) = guide.shown.walk(&open, &self.options.verifier) {
            self.ban(now, from, wrong.into(), out);
            return;
        }

        if guide.shown.newest().view.id() == pin.view {
            self.arrive(now, out);
            return;
        }

        // Add the members that this block lists, but also keep the contacts that we already know.
        // The block may come from a forged chain.
        let mut contacts = Contact::listed(&last.body);
        contacts.extend(self.contacts.iter().cloned());
        out.emit(Event::Members(contacts));
        self.ask_guide(now, out);
    }

    /// Called when a peer has shown a chain of views (epochs) that leads to the pinned view. Starts
    /// fetching that chain again in order to save it. Previously saved views are reused if they are
    /// part of that chain.
    fn arrive(&mut self, now: Time, out: &mut Out) {
        let State::Guide(guide) = &self.state else {
            return;
        };

        let trail = guide.shown.clone();
        if let Some(aside) = self.aside.take() {
            let newest = aside.newest().view.id();
            if aside.opened(newest) == trail.opened(newest) {
                self.chain = aside;
            }
        }

        self.trail = Some(trail);
        self.begin_walk(now, out);
    }
}
