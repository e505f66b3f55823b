//! From items to contributions, and from an outcome to an emission.
//!
//! In: what the host submits, outcomes. Out: what to propose, what to emit, conflicts.
//! Holds: an emission follows from the outcome alone, so it is the same everywhere.
//! Elsewhere: how a batch is agreed (`epoch`), what the gate may propose (`backing`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::backing::{self, Backings, CANDIDATE_BYTES_MAX, Candidate};
use super::group::Group;
use super::outcome::{Outcome, name_of};
use super::wire;
use crate::consensus::{EngineOutput, Item, ItemJudge, Mark, PAYLOAD_BYTES_MAX, RECENT_PLACES_MAX};

/// Places above the last emission for which a contribution to a subset is taken.
const PLACES_AHEAD_MAX: u64 = 16;

/// What is made of a batch.
pub(super) enum Rule {
    /// Its best candidate.
    Gate(Option<ItemJudge>),
    /// All of it, at the next place.
    Subsets { bytes_max: usize },
}

impl Rule {
    pub(super) fn is_gate(&self) -> bool {
        matches!(self, Self::Gate(_))
    }

    pub(super) fn payload_bytes_max(&self) -> usize {
        match self {
            Self::Gate(_) => PAYLOAD_BYTES_MAX,
            Self::Subsets { bytes_max } => *bytes_max,
        }
    }

    pub(super) fn contribution_bytes_max(&self) -> usize {
        match self {
            Self::Gate(_) => CANDIDATE_BYTES_MAX,
            Self::Subsets { bytes_max } => *bytes_max,
        }
    }

    /// The highest place has no slot above it.
    pub(super) fn fits(&self, item: &Item) -> bool {
        item.payload.len() <= self.payload_bytes_max() && item.place < u64::MAX
    }

    /// Whether another participant may show `item`.
    pub(super) fn accepts(&self, item: &Item) -> bool {
        let Self::Gate(judge) = self else {
            return false;
        };
        self.fits(item) && judge.as_ref().is_none_or(|judge| judge(item))
    }
}

/// What was submitted and what was emitted.
pub(super) struct Items {
    /// One above the last emission.
    pub(super) next: u64,
    /// Our contributions to subsets.
    waiting: BTreeMap<u64, Bytes>,
    /// The gate's items.
    pub(super) backings: Backings,
    /// The gate's last emissions, to notice a rival that comes late.
    recent: VecDeque<Item>,
}

impl Items {
    pub(super) fn above(mark: Mark, bases: BTreeSet<u64>) -> Self {
        Self {
            next: mark.place.saturating_add(1),
            waiting: BTreeMap::new(),
            backings: Backings::new(bases),
            recent: VecDeque::from([Item {
                place: mark.place,
                digest: mark.digest,
                payload: Bytes::new(),
            }]),
        }
    }

    /// Whether `item` is of use; the evidence where the gate emitted another at its place.
    pub(super) fn submit(
        &mut self,
        group: &Group,
        item: Item,
        out: &mut Vec<EngineOutput>,
    ) -> Result<bool, Bytes> {
        let (place, next) = (item.place, self.next);
        if !group.rule.is_gate() {
            let is_near = (next..next.saturating_add(PLACES_AHEAD_MAX)).contains(&place);
            let is_new = is_near && !self.waiting.contains_key(&place);
            self.waiting.extend(is_new.then_some((place, item.payload)));
            return Ok(is_new);
        }
        match self.recent.iter().find(|emitted| emitted.place == place) {
            Some(emitted) if emitted.digest != item.digest => Err(backing::conflict(emitted, item)),
            Some(_) => Ok(place + 1 == next && self.backings.bases.insert(next)),
            None if place < next || self.backings.ours_at(group, place).is_some() => Ok(false),
            None => {
                self.backings.back(group, next, item, out);
                Ok(true)
            }
        }
    }

    /// What to propose now.
    pub(super) fn contribution(&self, group: &Group) -> Option<Bytes> {
        match group.rule {
            Rule::Gate(_) => Some(wire::bytes_of(&self.backings.candidate(group, self.next)?)),
            Rule::Subsets { .. } => self.waiting.get(&self.next).cloned(),
        }
    }

    /// Moves above `outcome`, and gives the item to emit.
    pub(super) fn emit(&mut self, group: &Group, outcome: &Outcome) -> Option<Item> {
        let item = match group.rule {
            Rule::Gate(_) => {
                let item = Candidate::of(outcome).map(|candidate| candidate.item);
                let item = item.filter(|item| item.place >= self.next && group.rule.fits(item))?;
                if self.recent.len() == RECENT_PLACES_MAX {
                    self.recent.pop_front();
                }
                self.recent.push_back(item.clone());
                item
            }
            Rule::Subsets { .. } if outcome.parts.is_empty() => return None,
            Rule::Subsets { .. } => {
                self.waiting.remove(&self.next);
                let parts = outcome.parts.iter().map(|(by, part)| (group.id(*by), part));
                Item {
                    place: self.next,
                    digest: name_of(&wire::bytes_of(&(self.next, &outcome.names))),
                    payload: wire::bytes_of(&Vec::from_iter(parts)),
                }
            }
        };
        self.next = item.place + 1;
        Some(item)
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.waiting.values().map(Bytes::len).sum::<usize>() + self.backings.held_bytes()
    }
}
