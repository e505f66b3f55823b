//! The walk stage: fetches and verifies the reconfiguration blocks up to the newest view (epoch).
//!
//! One peer at a time is asked for the next blocks. When that peer has no more, all peers are
//! asked, so that one peer cannot hide a newer view or a fork.
//!
//! A block is saved only after `blocks::ViewChain` has verified it. A peer is not banned for
//! lagging, responding late or being on another fork. A peer on another fork is asked for earlier
//! blocks until we find where the chains diverge.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_blocks::Step;
use consortium_committee::{MemberId, ViewId};
use consortium_machine::{Span, Time};
use rand::RngExt as _;

use super::contract::{Contact, Event, Misdeed, Record};
use super::machine::{Bootstrap, Out, State};
use super::message::{Answer, Ask};

/// How long to wait for one peer before asking the next.
const PULL: Span = Span::from_ms(1_000);
/// How long to wait for responses after asking all peers for newer or conflicting views.
const CROSS: Span = Span::from_ms(1_000);
/// How long a request is outstanding before it may be repeated to the same peer.
const STALE: Span = Span::from_ms(900);

/// The state of the stage that fetches and verifies the view chain.
#[derive(Debug)]
pub(super) struct Walk {
    /// The peer that is being asked for the next reconfiguration blocks, or `None` while all peers
    /// are being asked.
    puller: Option<MemberId>,
    /// Whether all peers are being asked for newer or conflicting views, as a cross-check.
    is_cross: bool,
    /// The connected peers that have had their turn.
    tried: BTreeSet<MemberId>,
    /// The connected peers that know of no newer view.
    agreed: BTreeSet<MemberId>,
    until: Time,
}

impl Walk {
    fn new() -> Self {
        Self {
            puller: None,
            is_cross: false,
            tried: BTreeSet::new(),
            agreed: BTreeSet::new(),
            until: Time(0),
        }
    }

    pub(super) fn lose(&mut self, who: &MemberId) {
        self.tried.remove(who);
        self.agreed.remove(who);
        if self.puller.as_ref() == Some(who) {
            self.puller = None;
        }
    }
}

/// The result of comparing a peer's reconfiguration blocks with our chain.
enum Found {
    /// The peer's blocks contain nothing new.
    Nothing,
    /// The peer's blocks extended our chain.
    Walked,
    /// The chains diverge at or before this view, so earlier reconfiguration blocks must be
    /// requested.
    Earlier(ViewId),
    /// The peer's blocks are invalid, so the peer is faulty.
    Lie(Misdeed),
    /// This reconfiguration block is valid but conflicts with ours.
    Fork(Box<Step>),
}

impl Bootstrap {
    pub(super) fn begin_walk(&mut self, now: Time, out: &mut Out) {
        if let Some(pin) = self.options.pin
            && self.is_below_pin()
            && self.trail.is_none()
        {
            self.begin_guide(now, pin, out);
            return;
        }

        self.enter(State::Walk(Walk::new()), out);
        self.walk_on(now, out);
    }

    /// Sends the next request. Once all peers have been checked for newer views, starts asking the
    /// committee for a recent block instead.
    pub(super) fn walk_on(&mut self, now: Time, out: &mut Out) {
        let State::Walk(walk) = &mut self.state else {
            return;
        };
        if self.peers.is_empty() {
            walk.puller = None;
            walk.is_cross = false;
            return; // This is called again when a peer connects.
        }

        if walk.is_cross {
            let until = walk.until;
            let is_agreed = self.peers.keys().all(|who| walk.agreed.contains(who));
            if !self.is_below_pin() && (is_agreed || now >= until) {
                self.begin_seek(now, out);
            } else if now >= until {
                // No connected peer has supplied the views up to the one that the operator pinned,
                // so start over.
                self.begin_walk(now, out);
            }
            return;
        }

        if let Some(puller) = walk.puller
            && now >= walk.until
        {
            walk.tried.insert(puller);
            walk.puller = None;
        }
        if walk.puller.is_some() {
            return;
        }

        let untried = self.peers.keys().filter(|who| !walk.tried.contains(who));
        // Prefer committee members, because they are few and have the whole view chain.
        let view = &self.chain.newest().view;
        let (seats, others): (Vec<MemberId>, Vec<MemberId>) = untried
            .copied()
            .partition(|who| view.seat_of(who).is_some());
        let untried = if seats.is_empty() { others } else { seats };

        if untried.is_empty() {
            self.cross(now, out);
        } else {
            let next = untried[self.rng.random_range(0..untried.len())];
            self.pull(now, next, out);
        }
    }

    /// Asks the peer `who` for the next reconfiguration blocks.
    fn pull(&mut self, now: Time, who: MemberId, out: &mut Out) {
        if let State::Walk(walk) = &mut self.state {
            walk.puller = Some(who);
            walk.is_cross = false;
            walk.until = now + PULL;
        }
        self.ask_steps(now, who, self.chain.newest().view.id(), out);
    }

    /// Starts the cross-check by asking all peers for newer or conflicting reconfiguration blocks.
    fn cross(&mut self, now: Time, out: &mut Out) {
        let State::Walk(walk) = &mut self.state else {
            return;
        };
        walk.puller = None;
        walk.is_cross = true;
        walk.until = now + CROSS;

        let agreed = &walk.agreed;
        let others = self.peers.keys().filter(|who| !agreed.contains(*who));
        let others: Vec<MemberId> = others.copied().collect();
        let newest = self.chain.newest().view.id();
        for who in others {
            self.ask_steps(now, who, newest, out);
        }

        self.walk_on(now, out);
    }

    /// Asks the peer `who` for the reconfiguration blocks after `view`, unless a recent request to
    /// that peer is outstanding.
    pub(super) fn ask_steps(&mut self, now: Time, who: MemberId, view: ViewId, out: &mut Out) {
        let Some(opened) = self.chain.opened(view) else {
            return;
        };
        let Some(peer) = self.peers.get_mut(&who) else {
            return;
        };
        if peer.steps.is_some_and(|(_, at)| now - at < STALE) {
            return;
        }

        peer.steps = Some((view, now));
        self.ask(who, Ask::Steps(view, opened.digest), out);
    }

    /// Handles reconfiguration blocks in any stage, because they may reveal a newer view or a fork.
    pub(super) fn on_steps(&mut self, now: Time, from: MemberId, steps: &[Bytes], out: &mut Out) {
        if matches!(self.state, State::Guide(_)) {
            self.on_way(now, from, steps, out);
            return;
        }

        let request = self.peers.get_mut(&from).and_then(|peer| peer.steps.take());
        let asked = match request {
            Some((view, _)) => view,
            // These blocks are either a late response, or a response to our request for a recent
            // block.
            None => self.chain.newest().view.id(),
        };
        self.take_steps(now, from, asked, steps, out);
    }

    fn take_steps(
        &mut self,
        now: Time,
        from: MemberId,
        asked: ViewId,
        steps: &[Bytes],
        out: &mut Out,
    ) {
        match self.judge(asked, steps, out) {
            Found::Nothing => self.agree(now, from, out),
            Found::Walked => self.walked(now, from, out),
            Found::Earlier(view) => self.ask_steps(now, from, view, out),
            Found::Lie(misdeed) => self.ban(now, from, misdeed, out),
            Found::Fork(step) => {
                let view = step.body.next;
                let ours = self.chain.opened(view);
                let ours = ours.map_or(consortium_crypto::Digest::ZERO, |block_ref| {
                    block_ref.digest
                });
                let theirs = step.header.digest();
                self.enter(State::Stuck, out);
                out.emit(Event::Forked {
                    view,
                    ours,
                    theirs,
                    from,
                });
            }
        }
    }

    /// Compares our chain with the reconfiguration blocks that a peer sent. We had asked the peer
    /// for the blocks that follow view `asked`.
    fn judge(&mut self, asked: ViewId, steps: &[Bytes], out: &mut Out) -> Found {
        let Some(steps) = Answer::decode_steps(steps) else {
            return Found::Lie(Misdeed::Malformed);
        };

        let known = |step: &Step| {
            let ours = self.chain.opened(step.header.view.next());
            ours.is_some_and(|ours| ours.digest == step.header.digest())
        };
        let common = steps.iter().take_while(|step| known(step)).count();
        let Some(first) = steps.get(common) else {
            return Found::Nothing;
        };

        let newest = self.chain.newest().view.id();
        let started = first.header.view.next();
        if started > newest.next() && self.is_below_pin() {
            return Found::Nothing; // This is a late response from the search for the pinned view.
        }
        if started > newest {
            return self.follow(&steps[common..], out);
        }

        // The peer's block conflicts with ours. Our chain is known to be correct up to the view
        // that the operator pinned. If the conflict is in that part of the chain, the peer is
        // wrong.
        let pinned = self.options.pin;
        if pinned.is_some_and(|pin| started <= pin.view) {
            return Found::Lie(Misdeed::OtherRoot { view: started });
        }

        match self.chain.examine(first, &self.options.verifier) {
            Ok(()) => Found::Fork(Box::new(first.clone())),
            // The block is invalid on our chain, but it may be valid on a fork that began earlier.
            // Ask the peer for earlier blocks to find that fork. If the response began with a block
            // that matches ours, the chains cannot have forked earlier, so the next arm treats the
            // peer as faulty.
            Err(_) if common == 0 && started <= asked && started > ViewId(1) => {
                Found::Earlier(ViewId(started.0 - 1))
            }
            Err(wrong) => Found::Lie(wrong.into()),
        }
    }

    /// Verifies, appends and saves reconfiguration blocks that extend our chain.
    fn follow(&mut self, steps: &[Step], out: &mut Out) -> Found {
        let leaves_trail = |step: &&Step| {
            let trail = self.trail.as_ref();
            let expected = trail.and_then(|trail| trail.opened(step.header.view.next()));
            expected.is_some_and(|block_ref| block_ref.digest != step.header.digest())
        };
        if let Some(step) = steps.iter().find(leaves_trail) {
            let view = step.header.view.next();
            return Found::Lie(Misdeed::OtherRoot { view });
        }

        if let Err(wrong) = self.chain.walk(steps, &self.options.verifier) {
            return Found::Lie(wrong.into());
        }

        for step in steps {
            out.save(Record::Step(step.to_bytes().into()));
        }
        if let Some(last) = steps.last() {
            self.contacts = Contact::listed(&last.body);
            out.emit(Event::Members(self.contacts.clone()));
        }
        Found::Walked
    }

    /// Records that the peer `from` knows of no newer view.
    fn agree(&mut self, now: Time, from: MemberId, out: &mut Out) {
        let State::Walk(walk) = &mut self.state else {
            return;
        };

        walk.agreed.insert(from);
        walk.tried.insert(from);

        if walk.puller == Some(from) {
            self.cross(now, out);
        } else {
            self.walk_on(now, out);
        }
    }

    /// Continues fetching the view chain from the new view. Other peers are asked before the sender
    /// (`from`), because a faulty peer could otherwise delay us by supplying one view at a time.
    fn walked(&mut self, now: Time, from: MemberId, out: &mut Out) {
        self.fill_places(now, out);

        let mut next = Walk::new();
        if self.peers.keys().any(|other| *other != from) {
            next.tried.insert(from);
        }

        match &mut self.state {
            State::Walk(walk) => *walk = next,
            State::Anchor(_) => self.enter(State::Walk(next), out),
            State::Checkpoint(_) | State::Gather(_) => return, // Our target is recent enough.
            State::Idle | State::Guide(_) | State::Done | State::Stuck => return,
        }
        self.walk_on(now, out);
    }
}
