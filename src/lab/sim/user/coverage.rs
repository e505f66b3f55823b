//! Counts what the runs have exercised, so that a test in which nothing happened does not pass.

use std::collections::BTreeMap;
use std::fmt;

use crate::world::World;

pub(super) const SUCCEEDED: &str = "successful operations";
pub(super) const REJECTED: &str = "rejected operations";
const LYING_MEMBERS: &str = "lying members";
const VIEW_CHANGES: &str = "view changes";
const LEADER_CHANGES: &str = "leader changes";

/// The kinds of event that a test must have, each with the counters of a report that it adds up.
const REQUIRED: [(&str, &[&str]); 7] = [
    (SUCCEEDED, &[SUCCEEDED]),
    ("crashes", &["crash", "crash-loop", "all-down"]),
    ("partitions", &["partition", "one-way", "isolate"]),
    (LYING_MEMBERS, &[LYING_MEMBERS]),
    (LEADER_CHANGES, &[LEADER_CHANGES]),
    (VIEW_CHANGES, &[VIEW_CHANGES]),
    ("bootstraps from checkpoints", &["snapshots fetched"]),
];

/// How often each kind of event has occurred in the runs of a test.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(BTreeMap<&'static str, u64>);

impl Coverage {
    /// Adds the counters of a report.
    pub fn add(&mut self, counters: &BTreeMap<&'static str, u64>) {
        for (name, times) in counters {
            *self.0.entry(name).or_default() += times;
        }
    }

    /// Returns the kinds of event that have never occurred, such as `crashes`.
    pub fn missing(&self) -> Vec<&'static str> {
        let missing = REQUIRED.iter().filter(|(_, names)| self.sum(names) == 0);
        missing.map(|(kind, _)| *kind).collect()
    }

    fn sum(&self, names: &[&str]) -> u64 {
        names.iter().filter_map(|name| self.0.get(name)).sum()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {REJECTED}", self.sum(&[REJECTED]))?;
        for (kind, names) in REQUIRED {
            write!(f, ", {} {kind}", self.sum(names))?;
        }
        Ok(())
    }
}

impl World {
    /// Returns the counters that only the report of a user's application has.
    pub(crate) fn coverage_counters(&self) -> [(&'static str, u64); 3] {
        let started = self.members.iter().filter(|member| member.life > 0);
        let liars = started.filter(|member| member.villain.is_some());
        [
            (LYING_MEMBERS, liars.count() as u64),
            (LEADER_CHANGES, self.counts.regencies),
            (VIEW_CHANGES, self.counts.views),
        ]
    }
}
