//! What is known of members beyond the list: who is not here lives, at incarnation 0.
//!
//! In: records whose signatures hold. Out: how each member stands, whose time is over, summaries.
//! Holds: one entry for a listed member at most; tables with the same words and the same accused
//! have the same summary, whenever they heard of them. Elsewhere: which record wins (`news`).

use std::collections::{BTreeMap, BTreeSet};

use super::packet::{BUCKETS, Record};
use crate::committee::MemberId;
use crate::crypto::Digest;
use crate::machine::Time;
use crate::membership::Liveness;

/// How a member's accusers stand here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trial {
    /// It has none.
    None,
    /// It is accused since the first time; at the second it gets its last call, or its verdict.
    Open(Time, Time),
    /// It is accused since the first time, had its last call, and has until the second.
    Called(Time, Time),
    /// It did not refute them in time.
    Lost,
}

impl Trial {
    /// When it has to be looked at next.
    fn deadline(self) -> Option<Time> {
        match self {
            Self::Open(_, until) | Self::Called(_, until) => Some(until),
            Self::None | Self::Lost => None,
        }
    }
}

/// What is known of one member.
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

    /// Its part of a summary. Whoever makes two of them cancel only puts off a pull.
    fn mark(&self) -> u64 {
        let number = |bytes: &[u8]| bytes.last_chunk().map_or(0, |b| u64::from_le_bytes(*b));
        let word = self.record.word.as_ref();
        let word = word.map_or(0, |word| number(&word.signature.0[..8]));
        let mark = number(self.record.member.0.as_bytes()) ^ word;
        mark.rotate_left((self.trial != Trial::None).into())
    }
}

/// See the module's head.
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

    /// The entry of `id`, or what stands for it where there is none.
    pub(super) fn entry(&self, id: MemberId) -> Entry {
        self.get(&id).cloned().unwrap_or(Entry {
            record: Record {
                member: id,
                word: None,
                accusers: Vec::new(),
            },
            trial: Trial::None,
        })
    }

    pub(super) fn liveness(&self, id: &MemberId) -> Liveness {
        self.get(id).map_or(Liveness::Alive, Entry::liveness)
    }

    /// Whether it is dead or has left.
    pub(super) fn is_gone(&self, id: &MemberId) -> bool {
        matches!(self.liveness(id), Liveness::Dead | Liveness::Left)
    }

    pub(super) fn incarnation(&self, id: &MemberId) -> u64 {
        self.get(id).map_or(0, |entry| entry.record.incarnation())
    }

    /// Puts `entry` in the place of its member's.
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

    /// Forgets the members that are not listed, and their accusations; gives the dead who have no
    /// accuser left, and so nothing to refute.
    pub(super) fn retain(&mut self, is_listed: impl Fn(&MemberId) -> bool) -> Vec<MemberId> {
        let mut acquitted = Vec::new();
        let entries = std::mem::take(self).entries.into_iter();
        for (id, mut entry) in entries.filter(|(id, _)| is_listed(id)) {
            entry.record.accusers.retain(|(by, _)| is_listed(by));
            if entry.record.accusers.is_empty() {
                acquitted.extend((entry.trial == Trial::Lost).then_some(id));
                entry.trial = Trial::None;
            }
            if entry.record.word.is_some() || entry.trial != Trial::None {
                self.put(entry);
            }
        }
        acquitted
    }

    /// The suspect whose time is over first, and when.
    pub(super) fn next_deadline(&self) -> Option<(Time, MemberId)> {
        self.deadlines.first().copied()
    }

    pub(super) fn summary(&self) -> u64 {
        self.summary
    }

    /// A summary for each bucket.
    pub(super) fn buckets(&self) -> Box<[u64; BUCKETS]> {
        let mut buckets = Box::new([0; BUCKETS]);
        for (id, entry) in &self.entries {
            buckets[bucket(id)] ^= entry.mark();
        }
        buckets
    }

    /// The entries of the buckets that differ from `theirs`, round from bucket `first`.
    pub(super) fn beside(&self, theirs: &[u64; BUCKETS], first: usize) -> Vec<&Entry> {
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
