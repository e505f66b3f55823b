//! What a reader remembers of the *groups* of private totals, which are the records that refer to
//! one record. It keeps their versions in the order of time, with the sums that it has counted.
//!
//! Invariants:
//! - A history has every version of its group up to its `until_us`, and only grows at the end.
//!   Enforced by `extend`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_engine_client::unstable::lock;
use consortium_rulebook::PrivateTotal;
use serde::{Deserialize, Serialize};

use super::rulebooks::Block;
use super::saved_sums::Base;
use super::tally::{Changes, Tally};
use crate::entries::Entry;

/// The most versions of all the records of a group together, because a reader has them in memory.
/// That is four for each of 100,000 records.
pub(super) const VERSIONS_MAX: usize = 400_000;
/// The number of remembered groups at which a reader forgets the smaller half.
const GROUPS_MAX: usize = 4096;
/// The number of remembered keys that have probably just been written.
const HINTS_MAX: usize = 1024;

/// The key of a group's counter, and the prefix of its records.
pub(super) type GroupId = (Bytes, Bytes);

pub(super) fn id_of(total: &PrivateTotal<'_>) -> GroupId {
    (total.counter_key.clone(), total.prefix.clone())
}

/// One way to add up a group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TallyId {
    /// Identifies all that a rulebook can change about the total's amounts.
    pub(super) total: String,
    /// The depth to which the records are checked, if they are.
    pub(super) depth: Option<usize>,
    pub(super) is_withholding: bool,
}

/// Relates a history to the members' counter of writes, which then tells how many versions are new.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Mark {
    /// The rulebook under which it holds. A later one may restart the counter.
    pub(super) rulebook: Block,
    /// The counter less the number of versions.
    pub(super) surplus: i128,
}

#[derive(Default)]
pub(super) struct History {
    /// The saved sums that stand for the earliest versions, unless it has them all.
    base: Option<Arc<Base>>,
    /// The later versions as the ledger stores them, oldest first.
    writes: Vec<Arc<Entry>>,
    until_us: u64,
    pub(super) mark: Option<Mark>,
    tallies: BTreeMap<TallyId, Arc<Mutex<Tally>>>,
    /// The time and the changes of the last block with several writes that was checked. A follower
    /// takes several openings for a large one.
    pub(super) last_blocks: BTreeMap<TallyId, (u64, Changes)>,
}

/// Returns the time of a write. Versions that are no longer retained come before all others.
pub(super) fn time_of(entry: &Entry) -> u64 {
    entry.time_us.unwrap_or(0)
}

pub(super) fn sort(writes: &mut [Arc<Entry>]) {
    writes.sort_by_key(|entry| (time_of(entry), entry.version));
}

impl History {
    /// Creates a history from all the sorted `writes` up to this time.
    pub(super) fn new(writes: Vec<Arc<Entry>>, until_us: u64) -> Self {
        Self {
            writes,
            until_us,
            ..Self::default()
        }
    }

    pub(super) fn after(base: Arc<Base>) -> Self {
        let mut history = Self::new(Vec::new(), base.time_us);
        history.mark = Some(base.mark);
        history.base = Some(base);
        history
    }

    pub(super) fn base(&self) -> Option<Arc<Base>> {
        self.base.clone()
    }

    pub(super) fn until_us(&self) -> u64 {
        self.until_us
    }

    /// Returns the position in [`History::writes`] after the versions up to this time.
    pub(super) fn position(&self, time_us: u64) -> usize {
        self.writes
            .partition_point(|entry| time_of(entry) <= time_us)
    }

    /// Returns the number of versions up to this time, which must not precede the base.
    pub(super) fn count(&self, time_us: u64) -> usize {
        self.base.as_ref().map_or(0, |base| base.versions) + self.position(time_us)
    }

    pub(super) fn writes(&self, positions: Range<usize>) -> Vec<Arc<Entry>> {
        self.writes[positions].to_vec()
    }

    /// Returns the version at `position`, and the later ones of its block.
    pub(super) fn block_from(&self, position: usize) -> Vec<Arc<Entry>> {
        self.writes(position..self.position(time_of(&self.writes[position])))
    }

    /// Returns the key that was written last.
    pub(super) fn last_key(&self) -> Option<Bytes> {
        self.writes.last().map(|entry| entry.key.clone())
    }

    /// Returns whether the new listing `listed` has as many of the earlier versions. It has fewer
    /// after a ballot has removed a record.
    pub(super) fn agrees_with(&self, listed: &Self) -> bool {
        let time_us = self.until_us.min(listed.until_us);
        let is_comparable = self
            .base
            .as_ref()
            .is_none_or(|base| base.time_us <= time_us);
        is_comparable && self.count(time_us) == listed.count(time_us)
    }

    /// Adds the versions of `later` that it lacks. `later` must have all since its own end.
    pub(super) fn extend(&mut self, later: &Self) {
        let from = later.position(self.until_us);
        self.writes.extend_from_slice(&later.writes[from..]);
        self.until_us = self.until_us.max(later.until_us);
    }

    /// Returns the tally with this `id`, unless it would need the versions before the base.
    pub(super) fn tally(&mut self, id: &TallyId) -> Option<Arc<Mutex<Tally>>> {
        let start = match &self.base {
            Some(base) => *base.sums.get(&id.total)?,
            None => 0,
        };
        let tally = self.tallies.entry(id.clone());
        let tally = tally.or_insert_with(|| Arc::new(Mutex::new(Tally::starting_at(start))));
        Some(Arc::clone(tally))
    }
}

/// The histories that all reads and writes of one reader share.
#[derive(Default)]
pub(crate) struct Histories(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// Each history, with the number of versions that it had in memory when it was last kept.
    by_group: BTreeMap<GroupId, (Arc<Mutex<History>>, usize)>,
    versions: usize,
    /// The keys at which new versions are most likely, best first.
    hints: VecDeque<Bytes>,
}

impl Histories {
    pub(super) fn get(&self, id: &GroupId) -> Option<Arc<Mutex<History>>> {
        let known = lock(&self.0);
        let (history, _) = known.by_group.get(id)?;
        Some(Arc::clone(history))
    }

    /// Remembers a history that is new or has grown.
    pub(super) fn keep(&self, id: GroupId, history: &Arc<Mutex<History>>) {
        let size = lock(history).writes.len();
        let mut known = lock(&self.0);
        let replaced = known.by_group.insert(id, (Arc::clone(history), size));
        known.versions += size;
        known.versions -= replaced.map_or(0, |(_, size)| size);
        if known.by_group.len() <= GROUPS_MAX && known.versions <= 2 * VERSIONS_MAX {
            return;
        }

        // The largest groups would take longest to count again.
        let mut all = Vec::from_iter(std::mem::take(&mut known.by_group));
        all.sort_by_key(|(_, (_, size))| Reverse(*size));
        known.versions = 0;
        for (id, (history, size)) in all.into_iter().take(GROUPS_MAX / 2) {
            if known.versions + size <= VERSIONS_MAX {
                known.versions += size;
                known.by_group.insert(id, (history, size));
            }
        }
    }

    /// Notes that `keys` have probably been written. A wrong hint only costs a request.
    pub(super) fn expect_writes<'a>(&self, keys: impl DoubleEndedIterator<Item = &'a Bytes>) {
        let mut known = lock(&self.0);
        for key in keys.rev() {
            // A slice would keep its whole transaction in memory.
            known.hints.push_front(Bytes::copy_from_slice(key));
        }
        known.hints.truncate(HINTS_MAX);
    }

    /// Returns the hints under `prefix`, best first.
    pub(super) fn hints(&self, prefix: &[u8]) -> Vec<Bytes> {
        let known = lock(&self.0);
        let hints = known.hints.iter().filter(|key| key.starts_with(prefix));
        hints.cloned().collect()
    }

    pub(super) fn drop_hints(&self, is_found: impl Fn(&Bytes) -> bool) {
        lock(&self.0).hints.retain(|key| !is_found(key));
    }
}
