//! Counts which steps succeed, and which ordered pairs of them have succeeded on one record.
//!
//! A step on the whole ledger, such as a restore, counts for all records.

use std::collections::{BTreeMap, BTreeSet};

use crate::plan::{Kind, Plan, Space};
use crate::world::Outcome;

#[derive(Default)]
pub(crate) struct Coverage {
    pub(crate) kinds: BTreeMap<Kind, Counts>,
    pairs: BTreeSet<(Kind, Kind)>,
}

#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) done: usize,
    pub(crate) failed: usize,
    pub(crate) skipped: usize,
}

impl Coverage {
    pub(crate) fn add(&mut self, plan: &Plan, outcomes: &[Outcome]) {
        let mut succeeded = BTreeSet::new();
        for (step, outcome) in plan.steps.iter().zip(outcomes) {
            let counts = self.kinds.entry(step.kind).or_default();
            match outcome {
                Outcome::Done => counts.done += 1,
                Outcome::Refused(_) | Outcome::Uncertain(_) => counts.failed += 1,
                Outcome::Skipped => counts.skipped += 1,
            }
            if *outcome != Outcome::Done {
                continue;
            }

            let record = step.arguments.record;
            for &(earlier_kind, earlier_record) in &succeeded {
                if record == earlier_record || record.and(earlier_record).is_none() {
                    self.pairs.insert((earlier_kind, step.kind));
                }
            }
            succeeded.insert((step.kind, record));
        }
    }

    pub(crate) fn total(&self) -> Counts {
        let mut total = Counts::default();
        for counts in self.kinds.values() {
            total.done += counts.done;
            total.failed += counts.failed;
            total.skipped += counts.skipped;
        }
        total
    }

    pub(crate) fn missing_pairs(&self) -> Vec<(Kind, Kind)> {
        possible_pairs().difference(&self.pairs).copied().collect()
    }
}

/// Returns the pairs that can both succeed in some space. An audit is not a business step.
pub(crate) fn possible_pairs() -> BTreeSet<(Kind, Kind)> {
    let mut pairs = BTreeSet::new();
    for &space in Space::ALL {
        let mut kinds = Kind::ALL.to_vec();
        kinds.retain(|kind| *kind != Kind::Audit && kind.suits(space));
        for &first in &kinds {
            pairs.extend(kinds.iter().map(|second| (first, *second)));
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_needs_two_successes_in_its_order_on_one_record() {
        let plan = "bob: put packs/1\nbob: set packs/10\nbob: forget packs/1\nbob: restore";
        let outcomes = [
            Outcome::Done,
            Outcome::Done,
            Outcome::Refused(String::new()),
            Outcome::Done,
        ];
        let mut coverage = Coverage::default();
        coverage.add(&plan.parse().unwrap(), &outcomes);

        let expected = [(Kind::Put, Kind::Restore), (Kind::Set, Kind::Restore)];
        assert_eq!(coverage.pairs, BTreeSet::from(expected));
        assert!(
            coverage
                .missing_pairs()
                .contains(&(Kind::Restore, Kind::Put))
        );
    }
}
