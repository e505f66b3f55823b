//! The SWIM state of each listed member.
//!
//! The table is sparse: a listed member without an entry is alive at incarnation 0. It also
//! maintains a summary hash, which peers compare to detect missed updates. Two tables with the same
//! statements and the same accused members have the same summary, regardless of when or in which
//! order they learned of them.

use std::collections::{BTreeMap, BTreeSet};

use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_machine::Time;

use super::packet::{BUCKETS, Record};
use crate::Liveness;

/// The local progress of a suspicion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trial {
    /// The member is not accused.
    None,
    /// The member is suspected. The fields are the start of the suspicion, and the time at which
    /// the member gets a last ping or is declared dead.
    Open(Time, Time),
    /// The member is suspected and has been sent a last ping. The fields are the start of the
    /// suspicion, and the deadline for a refutation.
    Called(Time, Time),
    /// The member did not refute the suspicion in time and is considered dead.
    Lost,
}

impl Trial {
    /// Returns the time of the next state change.
    fn deadline(self) -> Option<Time> {
        match self {
            Self::Open(_, until) | Self::Called(_, until) => Some(until),
            Self::None | Self::Lost => None,
        }
    }
}

/// One member's gossiped record and the local state of its suspicion.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) record: Record,
    pub(super) trial: Trial,
}

impl Entry {
    pub(super) fn liveness(&self) -> Liveness {
        match self.trial {
            _ if self.record.has_left() => Liveness::Left,
            Trial::None => Liveness::Alive,
            Trial::Open(..) | Trial::Called(..) => Liveness::Suspect,
            Trial::Lost => Liveness::Dead,
        }
    }

    /// Returns this entry's contribution to the table's summary hash. The hash need not resist
    /// collisions, because a collision only delays the detection of a missed update.
    fn mark(&self) -> u64 {
        let number = |bytes: &[u8]| {
            bytes
                .last_chunk()
                .map_or(0, |chunk| u64::from_le_bytes(*chunk))
        };
        let statement = self.record.statement.as_ref();
        let statement = statement.map_or(0, |statement| number(&statement.signature.0[..8]));
        let mark = number(self.record.member.0.as_bytes()) ^ statement;
        mark.rotate_left((self.trial != Trial::None).into())
    }
}

/// The entries by member, with an index of suspicion deadlines.
#[derive(Debug, Default)]
pub(super) struct Table {
    entries: BTreeMap<MemberId, Entry>,
    deadlines: BTreeSet<(Time, MemberId)>,
    summary: u64,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, id: &MemberId) -> Option<&Entry> {
        self.entries.get(id)
    }

    /// Returns a copy of the entry for `id`, or the default entry if there is none.
    pub(super) fn entry(&self, id: MemberId) -> Entry {
        self.get(&id).cloned().unwrap_or(Entry {
            record: Record {
                member: id,
                statement: None,
                accusers: Vec::new(),
            },
            trial: Trial::None,
        })
    }

    pub(super) fn liveness(&self, id: &MemberId) -> Liveness {
        self.get(id).map_or(Liveness::Alive, Entry::liveness)
    }

    /// Returns whether the member is dead or has left.
    pub(super) fn is_gone(&self, id: &MemberId) -> bool {
        matches!(self.liveness(id), Liveness::Dead | Liveness::Left)
    }

    pub(super) fn incarnation(&self, id: &MemberId) -> u64 {
        self.get(id).map_or(0, |entry| entry.record.incarnation())
    }

    /// Inserts or replaces an entry, and updates the summary and the deadlines.
    pub(super) fn put(&mut self, entry: Entry) {
        let id = entry.record.member;
        if let Some(before) = self.entries.remove(&id) {
            self.summary ^= before.mark();
            if let Some(until) = before.trial.deadline() {
                self.deadlines.remove(&(until, id));
            }
        }

        self.summary ^= entry.mark();
        if let Some(until) = entry.trial.deadline() {
            self.deadlines.insert((until, id));
        }
        self.entries.insert(id, entry);
    }

    /// Removes the members that are no longer on the membership list, and the accusations that they
    /// made. This can leave a dead member without any accuser. Such a member has nothing to refute,
    /// so it counts as alive again. Returns the members that were revived in this way.
    pub(super) fn retain(&mut self, is_listed: impl Fn(&MemberId) -> bool) -> Vec<MemberId> {
        let mut acquitted = Vec::new();
        let entries = std::mem::take(self).entries.into_iter();
        for (id, mut entry) in entries.filter(|(id, _)| is_listed(id)) {
            entry.record.accusers.retain(|(by, _)| is_listed(by));
            if entry.record.accusers.is_empty() {
                if entry.trial == Trial::Lost {
                    acquitted.push(id);
                }
                entry.trial = Trial::None;
            }

            if entry.record.statement.is_some() || entry.trial != Trial::None {
                self.put(entry);
            }
        }
        acquitted
    }

    /// Returns the earliest suspicion deadline and its member.
    pub(super) fn next_deadline(&self) -> Option<(Time, MemberId)> {
        self.deadlines.first().copied()
    }

    pub(super) fn summary(&self) -> u64 {
        self.summary
    }

    /// Returns the hash of each bucket of the table. Two members compare these hashes to find where
    /// their tables differ.
    pub(super) fn buckets(&self) -> Box<[u64; BUCKETS]> {
        let mut buckets = Box::new([0; BUCKETS]);
        for (id, entry) in &self.entries {
            buckets[bucket(id)] ^= entry.mark();
        }
        buckets
    }

    /// Returns the entries in the buckets whose hashes differ from a peer's hashes (`theirs`),
    /// starting at bucket `first` and wrapping around.
    pub(super) fn differing_from(&self, theirs: &[u64; BUCKETS], first: usize) -> Vec<&Entry> {
        let ours = self.buckets();
        let from = MemberId(Digest(std::array::from_fn(|i| match i {
            0 => (first * (256 / BUCKETS)) as u8,
            _ => 0,
        })));

        let all = self.entries.range(from..).chain(self.entries.range(..from));
        let differing = all.filter(|(id, _)| ours[bucket(id)] != theirs[bucket(id)]);
        differing.map(|(_, entry)| entry).collect()
    }
}

fn bucket(id: &MemberId) -> usize {
    usize::from(id.0.as_bytes()[0]) / (256 / BUCKETS)
}
