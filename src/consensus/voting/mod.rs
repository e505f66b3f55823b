//! Shared code for the engines that vote on digests (`quorum-broadcast` and `snowball`).
//!
//! This module stores the payloads of items (certified blocks), fetches missing payloads, and runs
//! the retransmission timer. It also detects *conflicts*, which are two different items at one
//! height, and tells other participants about them. Each engine adds its own voting rule, which
//! reacts to [`Event`]s.
//!
//! Invariants:
//! - An item from another participant is stored only if the replica's validation function accepts
//!   it. Enforced by `on_message`.
//! - The engine outputs nothing above the lowest height at which it has seen a conflict. Asserted
//!   in `emit`.

mod tally;

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_committee::{MemberId, Sizes};
use consortium_crypto::Digest;
use consortium_machine::{Span, To};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(super) use self::tally::Tally;
use super::{
    Agreed, Conflict, EngineFault, EngineFaultKind, EngineInput, EngineOutput, EngineSetup, Item,
    ItemJudge, JournalRecord, MakeError, PAYLOAD_BYTES_MAX, Participant, RECENT_PLACES_MAX,
};

/// The id of the retransmission timer.
const TIMER: u64 = 0;
/// The initial retransmission timeout. It doubles on each expiry.
const PATIENCE: Span = Span::from_ms(200);
const DOUBLINGS_MAX: usize = 4;
/// Evidence of a fork is forwarded to the `NEIGHBOURS` participants that follow us in the
/// participant list. The evidence also goes to the participants that are 16, 32, 64, … positions
/// after us.
const NEIGHBOURS: usize = 8;

pub(super) type Out = Vec<EngineOutput>;

/// The state common to the voting engines. A *voter* is an index into `participants`.
pub(super) struct Voting {
    pub(super) participants: Vec<Participant>,
    /// `None` if this engine only observes and sends nothing.
    pub(super) me: Option<usize>,
    pub(super) judge: Option<ItemJudge>,
    pub(super) ignored: u64,
    emitted: ItemId,
    /// The latest [`RECENT_PLACES_MAX`] items that the replica submitted. They lie on one chain.
    submitted: BTreeMap<ItemId, Bytes>,
    /// The latest [`RECENT_PLACES_MAX`] items received from other participants.
    shown: BTreeMap<ItemId, Bytes>,
    /// The conflict at the lowest height.
    conflict: Option<Conflict>,
    is_armed: bool,
    /// The number of timeouts since the last progress.
    timeouts: usize,
}

impl Voting {
    /// Creates the state from the engine's setup. The callback `recall` is given each journal
    /// record, and returns true if the record belongs to the specific engine. Every other record
    /// must describe two conflicting items.
    pub(super) fn new(
        setup: &EngineSetup,
        mut recall: impl FnMut(&[u8]) -> bool,
    ) -> Result<Self, MakeError> {
        if !setup.participants.is_sorted_by(|a, b| a.id < b.id) {
            return Err(MakeError::Participants);
        }

        let mut conflicts = Vec::new();
        for (index, record) in setup.journal.iter().enumerate() {
            if !recall(record) {
                let conflict = Conflict::from_bytes(record);
                conflicts.push(conflict.map_err(|_| MakeError::Journal { index })?);
            }
        }

        let mut voting = Self {
            participants: setup.participants.clone(),
            me: None,
            judge: None,
            ignored: 0,
            emitted: ItemId::new(setup.emitted.place, setup.emitted.digest),
            submitted: BTreeMap::new(),
            shown: BTreeMap::new(),
            conflict: conflicts.into_iter().min_by_key(|conflict| conflict.place),
            is_armed: false,
            timeouts: 0,
        };
        voting.me = setup.me.and_then(|me| voting.voter(me));
        Ok(voting)
    }

    /// Does the processing of `input` that all voting engines share. Returns an event if the
    /// specific engine's voting rule must react.
    pub(super) fn preprocess<V>(&mut self, input: EngineInput, out: &mut Out) -> Option<Event<V>>
    where
        V: Serialize + DeserializeOwned,
    {
        match input {
            EngineInput::Start => {
                self.report_conflict(out);
                Some(Event::Learned)
            }
            EngineInput::Submit(item) if item.payload.len() <= PAYLOAD_BYTES_MAX => {
                let id = ItemId::new(item.place, item.digest);
                self.look_for_conflict(id, &item.payload, out);
                if self.submitted_at(id.place).is_some() {
                    return Some(Event::Learned);
                }

                keep(&mut self.submitted, id, item.payload);
                Some(Event::Submitted(id))
            }
            EngineInput::Message { from, bytes } => match self.voter(from) {
                Some(from) if Some(from) != self.me => self.on_message(from, &bytes, out),
                Some(_) | None => self.ignore(),
            },
            EngineInput::Timer(TIMER) if self.is_armed => {
                self.is_armed = false;
                self.timeouts += 1;
                Some(Event::Timeout)
            }
            EngineInput::Submit(_) | EngineInput::Timer(_) => self.ignore(),
        }
    }

    /// Returns a member's voter index, or `None` if it is not a participant or has no key.
    pub(super) fn voter(&self, member: MemberId) -> Option<usize> {
        let found = self
            .participants
            .binary_search_by_key(&member, |participant| participant.id);
        found.ok().filter(|at| self.participants[*at].key.is_some())
    }

    pub(super) fn sizes(&self) -> Sizes {
        Sizes::of(self.participants.len().max(1))
    }

    pub(super) fn emitted(&self) -> ItemId {
        self.emitted
    }

    pub(super) fn timeouts(&self) -> usize {
        self.timeouts
    }

    /// Returns the lowest height at which two items were seen.
    pub(super) fn contested(&self) -> Option<u64> {
        self.conflict.as_ref().map(|conflict| conflict.place)
    }

    /// Returns whether two conflicting blocks were seen below the height `place`. If so, that
    /// height can never be finalized.
    pub(super) fn is_dead(&self, place: u64) -> bool {
        self.contested().is_some_and(|contested| place > contested)
    }

    /// Returns whether the engine can still decide an item at the height `place`.
    pub(super) fn is_open(&self, place: u64) -> bool {
        place > self.emitted.place && !self.is_dead(place)
    }

    pub(super) fn submitted_at(&self, place: u64) -> Option<ItemId> {
        at(&self.submitted, place).next()
    }

    /// Iterates over the replica's items at undecided heights, newest first.
    pub(super) fn open(&self) -> impl Iterator<Item = ItemId> {
        let newest_first = self.submitted.keys().rev().copied();
        let above = newest_first.take_while(|id| id.place > self.emitted.place);
        above.filter(|id| !self.is_dead(id.place))
    }

    /// Returns the payload of a stored item. Stored items have been validated.
    pub(super) fn payload(&self, id: ItemId) -> Option<&Bytes> {
        if let Some(held) = self.submitted.get(&id).or_else(|| self.shown.get(&id)) {
            return Some(held);
        }

        let (_, payload) = self.rivals().find(|(rival, _)| *rival == id)?;
        Some(payload)
    }

    /// Emits a stored item at an undecided height.
    pub(super) fn emit(&mut self, id: ItemId, out: &mut Out) {
        assert!(
            self.is_open(id.place),
            "a block must be finalized only at a height that is still undecided"
        );

        let payload = self
            .payload(id)
            .expect("a block's payload must be stored before the block is finalized");
        let from = self.emitted.place + 1;
        let item = id.with(payload.clone());
        out.push(EngineOutput::Emit(Agreed { from, item }));

        self.emitted = id;
        self.reset_timer(out);
    }

    pub(super) fn send_to(&self, voter: usize, vote: &impl Serialize, out: &mut Out) {
        self.send(self.to(voter), &Message::Vote(vote), out);
    }

    pub(super) fn send_to_all(&self, vote: &impl Serialize, out: &mut Out) {
        self.send(To::Members, &Message::Vote(vote), out);
    }

    /// Requests an item from one of `voters`, choosing a different one after each timeout.
    pub(super) fn fetch(&self, id: ItemId, voters: impl Iterator<Item = usize>, out: &mut Out) {
        let others: Vec<_> = voters.filter(|voter| Some(*voter) != self.me).collect();
        if let Some(turn) = self.timeouts.checked_rem(others.len()) {
            self.send(self.to(others[turn]), &Message::<()>::Want(id), out);
        }
    }

    /// Requests the item `id`, for which `voter` voted, if we know a different item at the same
    /// height. The two items together would prove a fork.
    pub(super) fn challenge(&self, voter: usize, id: ItemId, out: &mut Out) {
        let is_known = id == self.emitted || self.payload(id).is_some();
        if !is_known && !self.is_dead(id.place) && self.rival_of(id).is_some() {
            self.fetch(id, [voter].into_iter(), out);
        }
    }

    /// Sends `voter` both items of the conflict, if there is one.
    pub(super) fn show_conflict(&self, voter: usize, out: &mut Out) {
        for (id, payload) in self.rivals() {
            let show = Message::<()>::Show(id, payload.clone());
            self.send(self.to(voter), &show, out);
        }
    }

    pub(super) fn blame(&mut self, voter: usize, what: EngineFaultKind, out: &mut Out) {
        self.ignored += 1;
        out.push(EngineOutput::Fault(EngineFault {
            who: Some(self.participants[voter].id),
            what,
            evidence: Bytes::new(),
        }));
    }

    /// Arms the timer unless it is running. An engine that only observes needs no timer, because it
    /// sends nothing.
    pub(super) fn arm(&mut self, out: &mut Out) {
        if !self.is_armed && self.me.is_some() {
            self.is_armed = true;
            out.push(EngineOutput::Arm {
                timer: TIMER,
                after: Span(PATIENCE.0 << self.timeouts.min(DOUBLINGS_MAX)),
            });
        }
    }

    /// Cancels the timer and resets the backoff after progress.
    pub(super) fn reset_timer(&mut self, out: &mut Out) {
        self.timeouts = 0;
        if std::mem::take(&mut self.is_armed) {
            out.push(EngineOutput::Cancel(TIMER));
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        let payloads = self.submitted.values().chain(self.shown.values());
        payloads.map(|bytes| size_of::<Item>() + bytes.len()).sum()
    }

    fn on_message<V>(&mut self, from: usize, bytes: &[u8], out: &mut Out) -> Option<Event<V>>
    where
        V: Serialize + DeserializeOwned,
    {
        match codec::decode(bytes, PAYLOAD_BYTES_MAX + 64) {
            Ok(Message::Vote(vote)) => Some(Event::Vote(from, vote)),
            Ok(Message::Want(id)) => {
                let show = Message::<()>::Show(id, self.payload(id)?.clone());
                self.send(self.to(from), &show, out);
                None
            }
            Ok(Message::Show(id, payload)) if payload.len() <= PAYLOAD_BYTES_MAX => {
                let is_news = self.payload(id).is_none() && !self.is_dead(id.place);
                let is_taken = |judge: &ItemJudge| judge(&id.with(payload.clone()));
                if !is_news || !self.judge.as_ref().is_some_and(is_taken) {
                    return self.ignore();
                }

                self.look_for_conflict(id, &payload, out);
                keep(&mut self.shown, id, payload);
                Some(Event::Learned)
            }
            Ok(Message::Show(..)) | Err(_) => {
                self.blame(from, EngineFaultKind::BadMessage, out);
                None
            }
        }
    }

    fn look_for_conflict(&mut self, id: ItemId, payload: &Bytes, out: &mut Out) {
        if self.contested().is_some_and(|lowest| id.place >= lowest) {
            return;
        }
        let Some(first) = self.rival_of(id) else {
            return;
        };

        let conflict = Conflict {
            place: id.place,
            emitted: first.digest,
            emitted_payload: self.payload(first).cloned().unwrap_or_default(),
            other: id.digest,
            other_payload: payload.clone(),
        };

        out.push(EngineOutput::Save(JournalRecord {
            place: u64::MAX,
            bytes: codec::encode(&conflict).into(),
        }));
        self.conflict = Some(conflict);
        self.report_conflict(out);
    }

    fn report_conflict(&self, out: &mut Out) {
        let Some(conflict) = &self.conflict else {
            return;
        };

        out.push(EngineOutput::Fault(EngineFault {
            who: None,
            what: EngineFaultKind::DeadView,
            evidence: codec::encode(conflict).into(),
        }));

        let Some(me) = self.me else { return };
        let count = self.participants.len();
        let is_forwarded = |distance: &usize| *distance <= NEIGHBOURS || distance.is_power_of_two();
        for distance in (1..count).filter(is_forwarded) {
            self.show_conflict((me + distance) % count, out);
        }
    }

    /// Returns a different known item at the same height as the item `id`.
    fn rival_of(&self, id: ItemId) -> Option<ItemId> {
        let held = at(&self.submitted, id.place).chain(at(&self.shown, id.place));
        let rivals = self.rivals().map(|(rival, _)| rival);
        let mut known = [self.emitted].into_iter().chain(held).chain(rivals);
        known.find(|other| other.place == id.place && *other != id)
    }

    /// Iterates over the two conflicting items. An item is omitted if it was finalized before a
    /// restart, because the engine then no longer has its payload.
    fn rivals(&self) -> impl Iterator<Item = (ItemId, &Bytes)> {
        let both = self.conflict.iter().flat_map(|conflict| {
            let id = |digest| ItemId::new(conflict.place, digest);
            [
                (id(conflict.emitted), &conflict.emitted_payload),
                (id(conflict.other), &conflict.other_payload),
            ]
        });
        both.filter(|(_, payload)| !payload.is_empty())
    }

    fn to(&self, voter: usize) -> To<MemberId> {
        To::One(self.participants[voter].id)
    }

    fn send<V: Serialize>(&self, to: To<MemberId>, message: &Message<V>, out: &mut Out) {
        if self.me.is_some() && self.participants.len() > 1 {
            let bytes = codec::encode(message).into();
            out.push(EngineOutput::Send { to, bytes });
        }
    }

    fn ignore<T>(&mut self) -> Option<T> {
        self.ignored += 1;
        None
    }
}

fn at(items: &BTreeMap<ItemId, Bytes>, place: u64) -> impl Iterator<Item = ItemId> {
    let from = items.range(ItemId::new(place, Digest::ZERO)..);
    from.map(|(id, _)| *id)
        .take_while(move |id| id.place == place)
}

/// Inserts an item. If the map is full, an old item is evicted before the insertion. The new item
/// is therefore never the one evicted, and the voting rule can always use it.
fn keep(items: &mut BTreeMap<ItemId, Bytes>, id: ItemId, payload: Bytes) {
    if items.len() == RECENT_PLACES_MAX {
        items.pop_first();
    }
    items.insert(id, payload);
}

/// Identifies an item in votes, without its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ItemId {
    pub(super) place: u64,
    pub(super) digest: Digest,
}

impl ItemId {
    pub(super) fn new(place: u64, digest: Digest) -> Self {
        Self { place, digest }
    }

    fn with(self, payload: Bytes) -> Item {
        let Self { place, digest } = self;
        Item {
            place,
            digest,
            payload,
        }
    }
}

/// An event for an engine's voting rule.
pub(super) enum Event<V> {
    /// The replica submitted its first item at a height.
    Submitted(ItemId),
    /// A new item or conflict may have become known.
    Learned,
    /// A vote from the given voter.
    Vote(usize, V),
    /// The retransmission timer expired.
    Timeout,
}

/// A message between participants.
#[derive(Serialize, Deserialize)]
pub(super) enum Message<V> {
    /// A vote, which is passed to the engine's rule.
    Vote(V),
    /// A request for an item's payload.
    Want(ItemId),
    /// An item with its payload.
    Show(ItemId, Bytes),
}

#[cfg(test)]
pub(super) mod tests;
