//! Which items the gate may propose, so that each emission extends the one before.
//!
//! In: what the host submits, the others' signed word of what theirs did. Out: [`Candidate`]s.
//! Holds: whatever is kept here was checked. Elsewhere: agreeing on one of them (`sequence`).
//!
//! The judge accepts both branches of a fork, and an item does not show what it extends. But a
//! correct host submits one chain, so all items that a quorum *backs* lie on one chain. Where two
//! items of one place split the hosts, f + 1 backers are enough if they also submitted the last
//! emission: one of them is correct. Such an item is the view's last.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::group::{Group, Index};
use super::outcome::{Outcome, Parts};
use super::wire::{self, Body, Slot};
use crate::committee::Sizes;
use crate::consensus::{Conflict, EngineFaultKind, EngineOutput, Item, PAYLOAD_BYTES_MAX};
use crate::crypto::{Digest, SignBytes, Signature};

/// Items that are kept of one backer; the lowest goes.
const BACKED_MAX: usize = 16;
/// Two items, and the word of everybody.
pub(super) const CANDIDATE_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX + 80 * super::PARTICIPANTS_MAX;

/// "My host submitted this item."
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Backing {
    #[serde(with = "ItemForm")]
    item: Item,
    word: Word,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Word {
    /// "It extends the emission just below this place"; 0 says nothing.
    base: u64,
    signature: Signature,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Item")]
struct ItemForm {
    place: u64,
    digest: Digest,
    payload: Bytes,
}

/// A contribution of the gate: an item, and why it may be emitted.
#[derive(Serialize, Deserialize)]
pub(super) struct Candidate {
    #[serde(with = "ItemForm")]
    pub(super) item: Item,
    /// Digest and payload of another item at its place.
    rival: Option<(Digest, Bytes)>,
    words: BTreeMap<Index, Word>,
}

impl Candidate {
    pub(super) fn of(outcome: &Outcome) -> Option<Self> {
        wire::decode(&outcome.parts.first()?.1)
    }

    /// The best of `batch` that is sound in the slot at `next`; `ours` is known to be.
    pub(super) fn select(group: &Group, next: u64, batch: Parts, ours: &[u8]) -> Parts {
        let ours = wire::decode::<Self>(ours);
        let read = |part: (Index, Bytes)| Some((wire::decode::<Self>(&part.1)?, part));
        let mut all = Vec::from_iter(batch.into_iter().filter_map(read));
        all.sort_by_key(|(candidate, _)| candidate.rank());
        let mut all = all.into_iter();
        let best = all.find(|(candidate, _)| candidate.is_sound(group, next, ours.as_ref()));
        Vec::from_iter(best.map(|(_, part)| part))
    }

    pub(super) fn rival(&self) -> Option<Item> {
        let ((digest, payload), place) = (self.rival.clone()?, self.item.place);
        Some(Item {
            place,
            digest,
            payload,
        })
    }

    /// The lowest conflict comes first; then the highest item, so that the gate keeps up.
    fn rank(&self) -> (bool, u64) {
        match self.rival {
            Some(_) => (false, self.item.place),
            None => (true, u64::MAX - self.item.place),
        }
    }

    fn has_words_enough(&self, group: &Group, next: u64) -> bool {
        let based = self.words.values().filter(|word| word.base == next);
        self.words.len() >= Sizes::of(group.n()).q
            || (self.rival.is_some() && based.count() > group.f())
    }

    fn is_sound(&self, group: &Group, next: u64, checked: Option<&Self>) -> bool {
        let item = &self.item;
        let checked = checked.filter(|checked| id(&checked.item) == id(item));
        let is_signed = |(by, word): (&Index, &Word)| {
            checked.is_some_and(|checked| checked.words.get(by) == Some(word))
                || group.has_signed(*by, &statement(group, item, word.base), &word.signature)
        };
        let is_rival = |rival: Item| rival.digest != item.digest && group.rule.accepts(&rival);
        item.place >= next
            && self.has_words_enough(group, next)
            && self.words.iter().all(is_signed)
            && (checked.is_some_and(|checked| checked.item == *item) || group.rule.accepts(item))
            && self.rival().is_none_or(is_rival)
    }
}

/// Who backs what above the last emission.
pub(super) struct Backings {
    by: BTreeMap<Index, BTreeMap<u64, Backing>>,
    /// Places just above an emission that our host's chain is known to hold.
    pub(super) bases: BTreeSet<u64>,
}

impl Backings {
    pub(super) fn new(bases: BTreeSet<u64>) -> Self {
        let by = BTreeMap::new();
        Self { by, bases }
    }

    /// Tells all that our host submitted `item`. Nothing is saved: the host keeps to its chain.
    pub(super) fn back(
        &mut self,
        group: &Group,
        next: u64,
        item: Item,
        out: &mut Vec<EngineOutput>,
    ) {
        let base = self.bases.get(&next).copied().unwrap_or(0);
        let signature = group.secret.sign(&statement(group, &item, base));
        let word = Word { base, signature };
        let backing = Backing { item, word };
        out.push(group.send(None, Slot::at(next), &Body::Backs(backing.clone())));
        self.keep(group.me, backing);
    }

    /// Whether `backing` is news.
    pub(super) fn hear(
        &mut self,
        group: &Group,
        next: u64,
        from: Index,
        Backing { item, word }: Backing,
    ) -> Result<bool, EngineFaultKind> {
        let before = self.by.get(&from).and_then(|all| all.get(&item.place));
        if item.place < next || before.is_some_and(|before| before.word.base >= word.base) {
            return Ok(false);
        }
        if !group.has_signed(from, &statement(group, &item, word.base), &word.signature) {
            return Err(EngineFaultKind::BadMessage);
        }
        let known = self
            .at(item.place)
            .find(|held| held.item.digest == item.digest);
        let item = match known {
            Some(held) => held.item.clone(),
            None if group.rule.accepts(&item) => item,
            None => return Err(EngineFaultKind::BadMessage),
        };
        self.keep(from, Backing { item, word });
        Ok(true)
    }

    /// Backs again, with the present base, those of our items that have a rival.
    pub(super) fn contest(&mut self, group: &Group, next: u64, out: &mut Vec<EngineOutput>) {
        let stale = self.ours(group).filter(|ours| {
            ours.word.base != next
                && self.bases.contains(&next)
                && self.rival_of(&ours.item).is_some()
        });
        for item in Vec::from_iter(stale.map(|ours| ours.item.clone())) {
            self.back(group, next, item, out);
        }
    }

    /// The best that we can propose.
    pub(super) fn candidate(&self, group: &Group, next: u64) -> Option<Candidate> {
        let mut candidates = BTreeMap::new();
        for (by, backed) in &self.by {
            for Backing { item, word } in backed.values() {
                let candidate = candidates.entry(id(item)).or_insert_with(|| Candidate {
                    item: item.clone(),
                    rival: self.rival_of(item).map(|it| (it.digest, it.payload)),
                    words: BTreeMap::new(),
                });
                candidate.words.insert(*by, *word);
            }
        }
        candidates.retain(|_, candidate| candidate.has_words_enough(group, next));
        candidates.into_values().min_by_key(Candidate::rank)
    }

    pub(super) fn ours(&self, group: &Group) -> impl Iterator<Item = &Backing> + use<'_> {
        self.by
            .get(&group.me)
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    pub(super) fn ours_at(&self, group: &Group, place: u64) -> Option<Digest> {
        Some(self.by.get(&group.me)?.get(&place)?.item.digest)
    }

    pub(super) fn rival_of(&self, item: &Item) -> Option<Item> {
        let mut same_place = self.at(item.place).map(|held| &held.item);
        same_place.find(|held| held.digest != item.digest).cloned()
    }

    /// Forgets what `emitted` covers.
    pub(super) fn pass(&mut self, group: &Group, emitted: &Item) {
        if self.ours_at(group, emitted.place) == Some(emitted.digest) {
            self.bases.insert(emitted.place + 1);
        }
        self.bases.retain(|base| *base > emitted.place);
        for backed in self.by.values_mut() {
            backed.retain(|place, _| *place > emitted.place);
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        let all = self.by.values().flat_map(BTreeMap::values);
        all.map(|held| size_of::<Backing>() + held.item.payload.len())
            .sum()
    }

    fn at(&self, place: u64) -> impl Iterator<Item = &Backing> {
        self.by
            .values()
            .filter_map(move |backed| backed.get(&place))
    }

    fn keep(&mut self, by: Index, backing: Backing) {
        let backed = self.by.entry(by).or_default();
        backed.insert(backing.item.place, backing);
        if backed.len() > BACKED_MAX {
            backed.pop_first();
        }
    }
}

/// The evidence of a dead view.
pub(super) fn conflict(emitted: &Item, other: Item) -> Bytes {
    wire::bytes_of(&Conflict {
        place: other.place,
        emitted: emitted.digest,
        emitted_payload: emitted.payload.clone(),
        other: other.digest,
        other_payload: other.payload,
    })
}

fn id(item: &Item) -> (u64, Digest) {
    (item.place, item.digest)
}

fn statement(group: &Group, item: &Item, base: u64) -> SignBytes {
    group
        .statement("backing")
        .u64(item.place)
        .digest(&item.digest)
        .u64(base)
}
