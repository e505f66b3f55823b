//! From items to contributions, and from an agreed batch to an emission.
//!
//! In: what the host submits, batches. Out: what to propose, what to emit, conflicts.
//! Holds: an emission follows from the batch and the judge alone, so it is the same everywhere.
//! Elsewhere: how a batch is agreed (`epoch`).

use std::collections::VecDeque;

use bytes::Bytes;

use super::group::{Group, Index};
use super::outcome::{Outcome, Parts, name_of};
use super::wire::{self, FRAME_BYTES};
use crate::consensus::{Conflict, Item, ItemJudge, Mark, PAYLOAD_BYTES_MAX, RECENT_PLACES_MAX};

/// Submitted items that wait for an emission. The gate forgets the oldest, subsets take no more.
const WAITING_MAX: usize = 16;

/// What is made of a batch.
pub(super) enum Rule {
    /// The gate: the highest item that the judge accepts.
    Highest(Option<ItemJudge>),
    /// All of it, at the next place.
    Subsets { bytes_max: usize },
}

impl Rule {
    /// Bytes of a contribution, at most.
    pub(super) fn bytes_max(&self) -> usize {
        match self {
            Self::Highest(_) => PAYLOAD_BYTES_MAX + FRAME_BYTES,
            Self::Subsets { bytes_max } => *bytes_max,
        }
    }

    /// What counts of `batch` at `place`: for the gate the item to emit, then its rival if any.
    pub(super) fn select(&self, place: u64, batch: Parts, ours: &Bytes) -> Parts {
        let Self::Highest(judge) = self else {
            return batch;
        };
        type Entry = (Item, (Index, Bytes));
        let read = |part: (Index, Bytes)| Some((item_of(&part.1)?, part));
        let mut items: Vec<Entry> = batch.into_iter().filter_map(read).collect();
        items.retain(|(item, _)| item.place >= place);
        items.sort_by_key(|(item, _)| item.place);
        // Judging checks signatures, so only what would count is judged.
        let is_sound = |(item, (_, bytes)): &&Entry| {
            bytes == ours || judge.as_ref().is_none_or(|judge| judge(item))
        };
        for same in items.chunk_by(|a, b| a.0.place == b.0.place) {
            let rivals = |of: &Entry| {
                let digest = of.0.digest;
                same.iter().filter(move |other| other.0.digest != digest)
            };
            if rivals(&same[0]).next().is_some()
                && let Some(first) = same.iter().find(is_sound)
                && let Some(rival) = rivals(first).find(is_sound)
            {
                return vec![first.1.clone(), rival.1.clone()];
            }
        }
        Vec::from_iter(items.iter().rfind(is_sound).map(|(_, part)| part.clone()))
    }
}

fn item_of(contribution: &[u8]) -> Option<Item> {
    let (place, digest, payload) = wire::decode(contribution)?;
    let item = Item {
        place,
        digest,
        payload,
    };
    Some(item).filter(|item| fits(item, PAYLOAD_BYTES_MAX))
}

/// The highest place has no slot above it.
fn fits(item: &Item, bytes_max: usize) -> bool {
    item.payload.len() <= bytes_max && item.place < u64::MAX
}

/// The place that `outcome` of a slot at `place` is emitted at.
pub(super) fn place_of(rule: &Rule, place: u64, outcome: &Outcome) -> u64 {
    match (rule, outcome.parts.first()) {
        (Rule::Highest(_), Some((_, part))) => item_of(part).map_or(place, |item| item.place),
        _ => place,
    }
}

/// What was submitted and what was emitted.
pub(super) struct Items {
    /// One above the last emission.
    pub(super) next: u64,
    waiting: VecDeque<Item>,
    /// The gate's last emissions, to notice a rival that comes late.
    recent: VecDeque<Item>,
}

impl Items {
    pub(super) fn above(mark: Mark) -> Self {
        Self {
            next: mark.place.saturating_add(1),
            waiting: VecDeque::new(),
            recent: VecDeque::from([Item {
                place: mark.place,
                digest: mark.digest,
                payload: Bytes::new(),
            }]),
        }
    }

    /// Whether `item` is kept.
    pub(super) fn submit(&mut self, rule: &Rule, item: Item) -> bool {
        let mut same = self.waiting.iter().filter(|held| held.place == item.place);
        let is_full = self.waiting.len() == WAITING_MAX;
        let is_new = match rule {
            Rule::Highest(_) => {
                fits(&item, PAYLOAD_BYTES_MAX) && same.all(|held| held.digest != item.digest)
            }
            Rule::Subsets { bytes_max } => {
                fits(&item, *bytes_max) && same.next().is_none() && !is_full
            }
        };
        if !is_new || item.place < self.next {
            return false;
        }
        let at = self.waiting.partition_point(|held| held.place < item.place);
        self.waiting.insert(at, item);
        if is_full {
            self.waiting.pop_front();
        }
        true
    }

    /// What to propose now.
    pub(super) fn contribution(&self, rule: &Rule) -> Option<Bytes> {
        match rule {
            Rule::Highest(_) => {
                let item = self.waiting.back()?;
                Some(wire::bytes_of(&(item.place, item.digest, &item.payload)))
            }
            Rule::Subsets { .. } => {
                let item = self.waiting.front()?;
                (item.place == self.next).then(|| item.payload.clone())
            }
        }
    }

    /// Moves above `outcome`: the item to emit, with the evidence if it has a rival.
    pub(super) fn emit(
        &mut self,
        group: &Group,
        outcome: &Outcome,
    ) -> Option<(Item, Option<Bytes>)> {
        let ((_, first), rest) = outcome.parts.split_first()?;
        let (item, conflict) = match group.rule {
            Rule::Highest(_) => {
                let item = item_of(first).filter(|item| item.place >= self.next)?;
                if self.recent.len() == RECENT_PLACES_MAX {
                    self.recent.pop_front();
                }
                self.recent.push_back(item.clone());
                let agreed = rest.first().and_then(|(_, rival)| item_of(rival));
                let mut rivals = agreed.iter().chain(&self.waiting);
                let conflict = rivals.find_map(|rival| self.conflict(&group.rule, rival));
                (item, conflict)
            }
            Rule::Subsets { .. } => {
                let parts = outcome.parts.iter().map(|(by, part)| (group.id(*by), part));
                let item = Item {
                    place: self.next,
                    digest: name_of(&wire::bytes_of(&(self.next, &outcome.names))),
                    payload: wire::bytes_of(&Vec::from_iter(parts)),
                };
                (item, None)
            }
        };
        self.next = item.place + 1;
        self.waiting.retain(|held| held.place > item.place);
        Some((item, conflict))
    }

    /// The evidence, where the gate emitted another digest at the place of `other`.
    pub(super) fn conflict(&self, rule: &Rule, other: &Item) -> Option<Bytes> {
        let emitted = self.recent.iter().find(|held| held.place == other.place)?;
        let counts = matches!(rule, Rule::Highest(_)) && fits(other, PAYLOAD_BYTES_MAX);
        (counts && emitted.digest != other.digest).then(|| {
            wire::bytes_of(&Conflict {
                place: other.place,
                emitted: emitted.digest,
                emitted_payload: emitted.payload.clone(),
                other: other.digest,
                other_payload: other.payload.clone(),
            })
        })
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.waiting.iter().map(|item| item.payload.len()).sum()
    }
}
