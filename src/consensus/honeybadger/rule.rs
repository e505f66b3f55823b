//! Converts the items that the replica submits into proposals (contributions) for the agreement
//! protocol. Also converts the agreed set of contributions into the engine's output.
//!
//! The output depends only on the agreed set, so it is the same at every participant.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::backing::{self, Backings, CANDIDATE_BYTES_MAX, Candidate};
use super::group::Group;
use super::outcome::{Outcome, name_of};
use super::wire;
use crate::{EngineOutput, Item, ItemJudge, Mark, PAYLOAD_BYTES_MAX, RECENT_PLACES_MAX};

/// Limits how far ahead a contribution may be: at most this many heights above the last agreed
/// height. The limit applies only when the engine orders blocks for a leaderless committee.
const PLACES_AHEAD_MAX: u64 = 16;

/// How an agreed batch of contributions is turned into the engine's output.
pub(super) enum Rule {
    /// The engine finalizes the committee's blocks for all members. It outputs the best candidate
    /// block in the batch.
    Gate(Option<ItemJudge>),
    /// The engine orders blocks for a leaderless committee. It outputs all agreed contributions
    /// together, at the next height.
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

    /// Returns whether `item` is within the limits. The height `u64::MAX` is excluded, because no
    /// agreement could follow it.
    pub(super) fn fits(&self, item: &Item) -> bool {
        item.payload.len() <= self.payload_bytes_max() && item.place < u64::MAX
    }

    /// Returns whether `item` is acceptable from another participant.
    pub(super) fn accepts(&self, item: &Item) -> bool {
        let Self::Gate(judge) = self else {
            return false;
        };
        self.fits(item) && judge.as_ref().is_none_or(|judge| judge(item))
    }
}

/// The pending submissions and recently agreed items.
pub(super) struct Items {
    /// The height directly above the last agreed item.
    pub(super) next: u64,
    /// Our contributions that wait to be proposed, by height. Used only when the engine orders
    /// blocks for a leaderless committee.
    waiting: BTreeMap<u64, Bytes>,
    /// The blocks that each participant has signed as being on its chain. Used only when the engine
    /// finalizes the committee's blocks for all members.
    pub(super) backings: Backings,
    /// The latest final blocks, which are kept to detect a conflicting block that arrives late.
    /// Used only when the engine finalizes the committee's blocks for all members.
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

    /// Records an item that the replica submitted, and returns false if the item was ignored. If a
    /// different item is already final at that height, returns the evidence of the fork as an
    /// error.
    pub(super) fn submit(
        &mut self,
        group: &Group,
        item: Item,
        out: &mut Vec<EngineOutput>,
    ) -> Result<bool, Bytes> {
        let place = item.place;
        let next = self.next;

        if !group.rule.is_gate() {
            let is_near = (next..next.saturating_add(PLACES_AHEAD_MAX)).contains(&place);
            let is_new = is_near && !self.waiting.contains_key(&place);
            if is_new {
                self.waiting.insert(place, item.payload);
            }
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

    /// Returns the contribution to propose now, if there is one.
    pub(super) fn contribution(&self, group: &Group) -> Option<Bytes> {
        match group.rule {
            Rule::Gate(_) => Some(wire::bytes_of(&self.backings.candidate(group, self.next)?)),
            Rule::Subsets { .. } => self.waiting.get(&self.next).cloned(),
        }
    }

    /// Applies the agreed `outcome`, advances to the next height, and returns the item that is now
    /// final.
    pub(super) fn emit(&mut self, group: &Group, outcome: &Outcome) -> Option<Item> {
        let item = match group.rule {
            Rule::Gate(_) => {
                let item = Candidate::of(outcome)?.item;
                if item.place < self.next || !group.rule.fits(&item) {
                    return None;
                }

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
