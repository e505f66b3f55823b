//! Runs one participant's sequence of agreements, which the code calls slots. In each agreement,
//! the participant proposes, learns the outcome, waits for the others to store it, and then outputs
//! the result.
//!
//! Invariants:
//! - Every input to an agreement is journalled before any message that it causes is sent. Enforced
//!   by `send_new_messages`. Asserted in `answer`.
//! - An outcome is journalled before `Done` is sent. Enforced by `announce`.
//! - No timer runs while there is nothing to decide. Tested by
//!   `groups_of_any_size_make_keys_and_agree_while_f_are_silent`.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_machine::{Span, Time};

use super::backing::{self, Candidate};
use super::epoch::Epoch;
use super::group::{Group, Index};
use super::journal::{Entry, Journal, Saved, SavedSlot};
use super::keys::Keys;
use super::outcome::{Outcome, Tally};
use super::peers::Peers;
use super::rule::Items;
use super::wire::{self, Body, Slot, Want};
use crate::{Agreed, EngineFault, EngineFaultKind, EngineInput, EngineOutput, Item, Mark};

/// The timer that requests retransmissions. No decision depends on it.
const ASK: u64 = 0;
/// The initial interval of the retransmission timer. The interval doubles up to the maximum while
/// nothing happens, and is reset on progress.
const ASK_AFTER_MIN: Span = Span::from_ms(200);
const ASK_AFTER_MAX: Span = Span::from_ms(1600);
/// The number of past agreements whose outcomes are kept for participants that lag. The outcome of
/// key generation is kept too and does not count. A participant that lags further must catch up by
/// fetching blocks, outside this engine.
const OUTCOMES_MAX: usize = 4;

type Out = Vec<EngineOutput>;

/// The protocol state of one participant.
pub(super) struct Sequence {
    pub(super) group: Group,
    items: Items,
    keys: Keys,
    peers: Peers,
    open: Open,
    outcomes: BTreeMap<Slot, Outcome>,
    /// The journalled progress of agreements that have not been replayed yet.
    saved: BTreeMap<Slot, SavedSlot>,
    /// Set once a fork is found. Contains the first agreement that must not run, and the evidence
    /// of the fork.
    dead: Option<(Slot, Bytes)>,
    is_started: bool,
}

/// The agreement that is in progress.
struct Open {
    slot: Slot,
    journal: Journal,
    epoch: Option<Epoch>,
    /// The number of this agreement's outgoing messages that have already been sent.
    sent_count: usize,
    tally: Tally,
    /// Whether we fetched the outcome from others, which suggests that they are further ahead.
    is_behind: bool,
    /// The timer's next interval, or `None` if it is not running.
    ask_after: Option<Span>,
}

impl Open {
    fn new(group: &Group, slot: Slot) -> Self {
        Self {
            slot,
            journal: Journal::new(group.chain, slot, slot.place),
            epoch: None,
            sent_count: 0,
            tally: Tally::default(),
            is_behind: false,
            ask_after: None,
        }
    }
}

impl Sequence {
    pub(super) fn new(group: Group, mark: Mark, saved: Saved) -> Self {
        Self {
            items: Items::above(mark, saved.bases),
            keys: Keys::new(saved.dealt, saved.share),
            peers: Peers::default(),
            open: Open::new(&group, Slot::KEYS),
            outcomes: saved.outcomes,
            saved: saved.slots,
            dead: saved.dead,
            is_started: false,
            group,
        }
    }

    /// Processes an input, and returns false if it was ignored.
    pub(super) fn handle(&mut self, now: Time, input: EngineInput, out: &mut Out) -> bool {
        if !std::mem::replace(&mut self.is_started, true) {
            self.start(now, out);
        }

        let is_used = match input {
            EngineInput::Start => true,
            EngineInput::Submit(item) => self.submit(item, out),
            EngineInput::Message { from, bytes } => match self.group.other(from) {
                Some(from) => self.receive(now, from, &bytes, out),
                None => false,
            },
            EngineInput::Timer(timer) => timer == ASK && self.ask_again(out),
        };

        self.advance(now, out);
        is_used
    }

    pub(super) fn held_bytes(&self) -> usize {
        let epoch = self.open.epoch.as_ref().map_or(0, Epoch::held_bytes);
        epoch + self.open.tally.held_bytes() + self.peers.held_bytes() + self.items.held_bytes()
    }

    fn start(&mut self, now: Time, out: &mut Out) {
        // When the engine first starts in a view, every block that the replica submits is known to
        // descend from the last finalized block. Journal that fact.
        let next = self.items.next;
        let bases = &mut self.items.backings.bases;
        if self.group.rule.is_gate() && bases.is_empty() {
            bases.insert(next);
            Journal::new(self.group.chain, Slot::KEYS, u64::MAX).save(Entry::Base(next), out);
        }

        if self.group.is_coin_public {
            self.keys.made = Some(Keys::public(&self.group));
            self.enter(Slot::at(self.items.next), out);
        }

        self.advance(now, out);
        self.ask_again(out);
    }

    fn submit(&mut self, item: Item, out: &mut Out) -> bool {
        if self.is_dead() || !self.group.rule.fits(&item) {
            return false;
        }

        match self.items.submit(&self.group, item, out) {
            Ok(is_used) => is_used,
            Err(evidence) => {
                self.die(self.items.next, evidence, out);
                self.enter(Slot::at(self.items.next), out);
                true
            }
        }
    }

    fn receive(&mut self, now: Time, from: Index, message: &[u8], out: &mut Out) -> bool {
        match self.on_message(now, from, message, out) {
            Ok(is_used) => is_used,
            Err(what) => {
                out.push(self.group.fault(from, what));
                false
            }
        }
    }

    fn on_message(
        &mut self,
        now: Time,
        from: Index,
        message: &[u8],
        out: &mut Out,
    ) -> Result<bool, EngineFaultKind> {
        let bad = EngineFaultKind::BadMessage;
        let (head, body) = wire::split(message).ok_or(bad)?;
        let slot = head.slot;
        let body = wire::decode(body).ok_or(bad)?;

        if !self.group.chain.0.starts_with(&head.chain) {
            return Ok(false);
        }

        let is_over = slot < self.open.slot || self.is_dead();
        let group = &self.group;
        let open = &mut self.open;
        match body {
            Body::Keys(_) if group.is_coin_public => return Err(bad),
            Body::Keys(step) if !self.peers.admit_on_keys(from, &step, now) => return Ok(false),
            Body::Keys(message) => self.keys.on_message(group, from, message, out)?,
            Body::Ask(want) if !self.peers.admit(from, slot, want, now) => return Ok(false),
            Body::Ask(want) => self.answer(from, slot, want, out),
            Body::Backs(backing) => {
                let items = &mut self.items;
                return items.backings.on_message(group, items.next, from, backing);
            }
            _ if is_over => return Ok(false),
            _ if slot > open.slot => self.peers.defer(group, from, slot, message),
            Body::Says(messages) => {
                let Some(epoch) = &mut open.epoch else {
                    self.peers.defer(group, from, slot, message);
                    return Ok(true);
                };

                for message in messages {
                    if epoch.on_message(group, from, &message)? {
                        open.journal.note(Entry::Heard(from, message), out);
                        if let Some(after) = &mut open.ask_after {
                            *after = ASK_AFTER_MIN;
                        }
                    }
                }
            }
            Body::Done(names) => {
                let is_stranger = |(by, _): &(Index, _)| usize::from(*by) >= group.n();
                if names.len() > group.n() || names.iter().any(is_stranger) {
                    return Err(bad);
                }

                let is_news = open.tally.count(from, Some(names), group.f());
                if is_news && !self.outcomes.contains_key(&slot) {
                    self.ask(from, out);
                }
            }
            Body::Past => {
                open.tally.count(from, None, group.f());
            }
            Body::Part(part) => return Ok(open.tally.take(part)),
        }

        Ok(true)
    }

    fn answer(&self, to: Index, slot: Slot, want: Want, out: &mut Out) {
        let send = |body| self.group.send(Some(to), slot, &body);

        if let Want::Messages(count) = want
            && let Some(epoch) = &self.open.epoch
            && slot == self.open.slot
            && epoch.said_to(to).count() != count
        {
            assert_eq!(
                self.open.sent_count,
                epoch.said.len(),
                "messages must be journalled and sent before they are retransmitted"
            );
            out.extend(wire::bundles(epoch.said_to(to)).map(send));
        }

        // Send our signed blocks only to a peer that is working on the same agreement as we are.
        // Without this condition, a peer could evade the rate limit by raising the agreement number
        // in each request. If the numbers differ, the participant that lags must catch up first.
        if want == Want::Backings && slot == self.open.slot && slot != Slot::KEYS {
            let ours = self.items.backings.ours(&self.group);
            out.extend(ours.cloned().map(Body::Backs).map(send));
        }

        if let Some(outcome) = self.outcomes.get(&slot) {
            out.push(send(Body::Done(outcome.names.clone())));
            if want == Want::Parts {
                for (_, part) in &outcome.parts {
                    out.push(send(Body::Part(part.clone())));
                }
            }
        } else if (1..self.items.next).contains(&slot.place) {
            out.push(send(Body::Past));
        } else if slot > self.open.slot && self.open.ask_after.is_none() && !self.is_dead() {
            // The peer is ahead of us by a whole agreement. Ask it for what we missed, because it
            // may need our votes in a later agreement.
            self.ask(to, out);
        }
    }

    fn ask(&self, peer: Index, out: &mut Out) {
        let open = &self.open;
        let want = match &open.epoch {
            _ if open.tally.is_vouched() && !self.outcomes.contains_key(&open.slot) => Want::Parts,
            Some(epoch) => Want::Messages(epoch.heard_count(peer)),
            None => Want::Backings,
        };
        out.push(self.group.send(Some(peer), open.slot, &Body::Ask(want)));
    }

    /// Requests retransmissions from all peers if anything is undecided.
    fn ask_again(&mut self, out: &mut Out) -> bool {
        let Some(after) = self.open.ask_after else {
            return false;
        };

        if self.keys.made.is_none() {
            self.keys.ask(&self.group, out);
        }
        for peer in self.group.others() {
            self.ask(peer, out);
        }

        self.open.ask_after = Some(Span(2 * after.0).min(ASK_AFTER_MAX));
        out.push(EngineOutput::Arm { timer: ASK, after });
        true
    }

    /// Makes as much progress as possible.
    fn advance(&mut self, now: Time, out: &mut Out) {
        while !self.is_dead() {
            let items = &mut self.items;
            items.backings.contest(&self.group, items.next, out);
            self.send_new_messages(out);
            self.decide(out);

            if !self.leave(out) && !self.propose(out) {
                return self.keep_timer(out);
            }

            for (from, message) in self.peers.due(self.open.slot) {
                self.receive(now, from, &message, out);
            }
        }
    }

    /// Sends the current agreement's new messages, after journalling the inputs that caused them.
    fn send_new_messages(&mut self, out: &mut Out) {
        let group = &self.group;
        let open = &mut self.open;
        let Some(epoch) = &mut open.epoch else {
            return;
        };

        for run in epoch.said[open.sent_count..].chunk_by(|a, b| a.0 == b.0) {
            open.journal.flush(out);
            let bodies = wire::bundles(run.iter().map(|(_, message)| message.clone()));
            out.extend(bodies.map(|body| group.send(run[0].0, open.slot, &body)));
        }
        open.sent_count = epoch.said.len();

        let culprits = epoch.culprits.drain(..);
        out.extend(culprits.map(|who| group.fault(who, EngineFaultKind::BadMessage)));
    }

    /// Determines the agreement's outcome. Uses the result of our own protocol run if it has
    /// finished, and otherwise the outcome that other participants report.
    fn decide(&mut self, out: &mut Out) {
        let group = &self.group;
        let open = &mut self.open;
        let slot = open.slot;
        if self.outcomes.contains_key(&slot) {
            return;
        }

        if let Some(epoch) = &mut open.epoch
            && let Some(batch) = epoch.batch.take()
        {
            let parts = match slot {
                Slot::KEYS => Keys::select(group, batch),
                _ if !group.rule.is_gate() => batch,
                _ => Candidate::select(group, slot.place, batch, &epoch.contribution),
            };
            open.is_behind = false;
            self.announce(Outcome::of(parts), out);
        } else if let Some(outcome) = open.tally.outcome() {
            open.is_behind = true;
            self.announce(outcome, out);
        }
    }

    /// Journals `outcome` and broadcasts `Done`.
    fn announce(&mut self, outcome: Outcome, out: &mut Out) {
        let slot = self.open.slot;
        let candidate = if self.group.rule.is_gate() && slot != Slot::KEYS {
            Candidate::of(&outcome)
        } else {
            None
        };
        let place = candidate
            .as_ref()
            .map_or(slot.place, |candidate| candidate.item.place);

        // Keep the record until the next block is finalized. By then, f + 1 correct participants
        // have left this agreement.
        let above = place.saturating_add(1);
        let mut journal = Journal::new(self.group.chain, slot, above);
        if let Some(candidate) = candidate {
            // Journal the fork before sending `Done`. That way, f + 1 correct participants will
            // refuse to run any later agreement, even after they restart or catch up.
            if let Some(rival) = candidate.rival() {
                self.die(above, backing::conflict(&candidate.item, rival), out);
            }
            if self.items.backings.ours_at(&self.group, place) == Some(candidate.item.digest) {
                journal.note(Entry::Base(above), out);
            }
        }

        for (by, part) in &outcome.parts {
            journal.note(Entry::Part(*by, part.clone()), out);
        }
        journal.save(Entry::Decided(outcome.names.clone()), out);

        let done = Body::Done(outcome.names.clone());
        out.push(self.group.send(None, slot, &done));
        self.outcomes.insert(slot, outcome);
    }

    /// Applies the outcome and enters the next agreement, once enough other participants have the
    /// outcome.
    fn leave(&mut self, out: &mut Out) -> bool {
        let slot = self.open.slot;
        let is_behind = self.open.is_behind;
        let was_closed = self.saved.get(&slot).is_some_and(|saved| saved.is_closed);
        let may_leave = was_closed || self.open.tally.may_move_on(self.group.f());
        if !may_leave {
            return false;
        }
        let Some(outcome) = self.outcomes.get(&slot) else {
            return false;
        };

        // An empty outcome means that decryption failed. Retries and key generation use no
        // encryption, so their outcome can be empty only if more than f participants are faulty.
        let is_void = outcome.parts.is_empty();
        if is_void && (slot.is_retry || slot == Slot::KEYS) {
            return false;
        }

        let mut agreed = None;
        if slot == Slot::KEYS {
            self.keys.agree(&self.group, &outcome.parts, out);
        } else if let Some(item) = self.items.emit(&self.group, outcome) {
            if let Some(rival) = self.items.backings.rival_of(&item) {
                self.die(self.items.next, backing::conflict(&item, rival), out);
            }
            self.items.backings.pass(&self.group, &item);
            let from = slot.place;
            agreed = Some(EngineOutput::Emit(Agreed { from, item }));
        } else if !is_void {
            return false;
        }

        if !was_closed {
            Journal::new(self.group.chain, slot, slot.place).save(Entry::Closed, out);
        }
        out.extend(agreed);

        let next = Slot {
            place: self.items.next,
            is_retry: is_void,
        };
        self.enter(next, out);
        if is_behind && !self.is_dead() {
            for peer in self.group.others() {
                self.ask(peer, out);
            }
        }
        true
    }

    fn enter(&mut self, slot: Slot, out: &mut Out) {
        if self.open.ask_after.is_some() {
            out.push(EngineOutput::Cancel(ASK));
        }
        self.open = Open::new(&self.group, slot);

        self.saved.retain(|of, _| *of >= slot);
        let mut before = self.outcomes.range(Slot::at(1)..slot).map(|(of, _)| *of);
        if let Some(old) = before.nth_back(OUTCOMES_MAX) {
            self.outcomes.retain(|of, _| *of == Slot::KEYS || *of > old);
        }

        if self.is_dead()
            && let Some((_, evidence)) = &self.dead
        {
            out.push(EngineOutput::Fault(EngineFault {
                who: None,
                what: EngineFaultKind::DeadView,
                evidence: evidence.clone(),
            }));
        }
    }

    /// Starts the hbbft epoch for the current agreement, replaying it from the journal if it was
    /// started before a restart.
    fn propose(&mut self, out: &mut Out) -> bool {
        let group = &self.group;
        let open = &mut self.open;
        let slot = open.slot;
        if open.epoch.is_some() || (slot != Slot::KEYS && self.keys.made.is_none()) {
            return false;
        }

        let saved = self.saved.remove(&slot).unwrap_or_default();
        let contribution = match saved.proposed {
            Some(contribution) => contribution,
            None => {
                let fresh = match slot {
                    Slot::KEYS => self.keys.dealing(group),
                    _ => self.items.contribution(group),
                };
                let Some(fresh) = fresh else {
                    return false;
                };
                open.journal.note(Entry::Proposed(fresh.clone()), out);
                fresh
            }
        };

        let keys = self.keys.made.clone();
        let keys = keys.unwrap_or_else(|| Keys::public(group));
        let mut epoch = Epoch::new(group, keys, slot, contribution);
        for (from, message) in saved.heard {
            let is_taken = epoch.on_message(group, from, &message);
            assert_eq!(
                is_taken,
                Ok(true),
                "a journalled message must be accepted again during replay"
            );
        }

        open.epoch = Some(epoch);
        true
    }

    fn keep_timer(&mut self, out: &mut Out) {
        let open = &mut self.open;
        let is_decided = open.tally.is_vouched() || self.outcomes.contains_key(&open.slot);
        let has_items = self.items.backings.ours(&self.group).next().is_some();
        let is_open = self.keys.made.is_none() || has_items || open.epoch.is_some() || is_decided;

        if is_open && open.ask_after.is_none() {
            let after = *open.ask_after.insert(ASK_AFTER_MIN);
            out.push(EngineOutput::Arm { timer: ASK, after });
        } else if !is_open && open.ask_after.take().is_some() {
            out.push(EngineOutput::Cancel(ASK));
        }
    }

    /// Stops all work from height `place` onwards, but still serves other participants' requests.
    fn die(&mut self, place: u64, evidence: Bytes, out: &mut Out) {
        let slot = Slot::at(place);
        if matches!(self.dead, Some((from, _)) if from <= slot) {
            return;
        }

        Journal::new(self.group.chain, slot, u64::MAX).save(Entry::Dead(evidence.clone()), out);
        self.dead = Some((slot, evidence));
    }

    fn is_dead(&self) -> bool {
        matches!(self.dead, Some((from, _)) if self.open.slot >= from)
    }
}
