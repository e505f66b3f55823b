//! Reduces a failing plan to a few simple steps.

use std::collections::BTreeSet;

use super::{Kind, Plan};

/// Returns a part of `plan` that still fails, and from which no line or argument can be removed.
///
/// `run` returns the number of steps that a plan took to fail, or `None` if it did not.
pub(crate) fn shrink(plan: Plan, run: impl FnMut(&Plan) -> Option<usize>) -> Plan {
    let mut shrinker = Shrinker {
        best: plan,
        run,
        tried: BTreeSet::new(),
    };

    shrinker.remove_related_steps();
    loop {
        let before = shrinker.best.clone();
        shrinker.remove_ranges();
        shrinker.remove_edits();
        shrinker.remove_words();
        if shrinker.best == before {
            return before;
        }
    }
}

struct Shrinker<R> {
    best: Plan,
    run: R,
    tried: BTreeSet<String>,
}

impl<R: FnMut(&Plan) -> Option<usize>> Shrinker<R> {
    /// Applies `change` to the best plan, and keeps the result if it still fails.
    fn attempt(&mut self, change: impl FnOnce(&mut Plan)) {
        let mut candidate = self.best.clone();
        change(&mut candidate);
        if candidate == self.best || !self.tried.insert(candidate.to_string()) {
            return;
        }

        if let Some(steps) = (self.run)(&candidate) {
            candidate.steps.truncate(steps);
            self.best = candidate;
        }
    }

    /// Most faults concern one record and few kinds, so this removes many steps in few runs.
    fn remove_related_steps(&mut self) {
        self.attempt(|plan| plan.steps.retain(|step| step.kind != Kind::Audit));

        // Runs get cheaper as the plan gets shorter, so the largest cuts come first.
        for kept in [6, 12, 24] {
            self.attempt(|plan| {
                let end = plan.steps.split_off(plan.steps.len().saturating_sub(kept));
                plan.steps.retain(|step| step.kind == Kind::Start);
                plan.steps.extend(end);
            });
        }

        let records = BTreeSet::from_iter(self.best.steps.iter().map(|step| step.arguments.record));
        for record in records {
            self.attempt(|plan| plan.steps.retain(|step| step.arguments.record != record));
        }

        let kinds = BTreeSet::from_iter(self.best.steps.iter().map(|step| step.kind));
        for kind in kinds.into_iter().rev() {
            self.attempt(|plan| plan.steps.retain(|step| step.kind != kind));
        }
    }

    /// Removes halves, then quarters, and finally single steps.
    fn remove_ranges(&mut self) {
        let mut length = self.best.steps.len();
        while length > 1 {
            length /= 2;
            for start in (0..self.best.steps.len()).step_by(length).rev() {
                self.attempt(|plan| {
                    let end = plan.steps.len().min(start + length);
                    plan.steps.drain(start.min(end)..end);
                });
            }
        }
    }

    fn remove_edits(&mut self) {
        for index in (0..self.best.given.len()).rev() {
            self.attempt(|plan| drop(plan.given.remove(index)));
        }
    }

    /// Removes each argument, and each further field of a list.
    fn remove_words(&mut self) {
        let separators = [' ', ',', '\n'];
        let original = self.best.to_string();

        // Working from the end keeps the earlier positions valid.
        for (start, _) in original.rmatch_indices([' ', ',']) {
            let mut text = self.best.to_string();
            let Some(length) = text.get(start + 1..).and_then(|rest| rest.find(separators)) else {
                continue;
            };

            text.replace_range(start..=start + length, "");
            if let Ok(simpler) = text.parse() {
                self.attempt(|plan| *plan = simpler);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Fault, generate};
    use super::*;

    #[test]
    fn only_the_steps_and_arguments_that_matter_remain() {
        let needed = "seed 3\nbob: put packs/1 fault=crash-after\ndave: restore\n";
        let needed: Plan = needed.parse().unwrap();
        let mut plan = generate::plan(3, Some(100), false);
        plan.steps
            .retain(|step| step.kind != Kind::Restore && step.arguments.fault.is_none());
        plan.steps.insert(10, needed.steps[0].clone());
        plan.steps[10].arguments.count = Some(2);
        plan.steps.insert(30, needed.steps[1].clone());

        let shrunk = shrink(plan, |plan| {
            let mut steps = plan.steps.iter().enumerate();
            steps.find(|(_, step)| step.arguments.fault == Some(Fault::CrashAfter))?;
            let (index, _) = steps.find(|(_, step)| step.kind == Kind::Restore)?;
            Some(index + 1)
        });
        assert_eq!(shrunk, needed);
    }
}
