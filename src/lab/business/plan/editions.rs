//! Turns a generated plan into one for edition 2, so that both editions meet the same histories.

use std::collections::BTreeSet;

use super::swarm::Dice;
use super::{Arguments, Company, Flag, Kind, Plan, Step};

impl Plan {
    /// Founds the ledger with edition 2, or for every third seed moves it there after some steps.
    pub(crate) fn use_second_edition(&mut self) {
        let mut dice = Dice::new(self.seed);
        let mut edition = Arguments::default();
        edition.flags.insert(Flag::SecondEdition);

        let mut start = 0;
        if self.seed.is_multiple_of(3) {
            start = self.steps.len() / dice.pick(&[2, 3, 4, 6]);
            edition.flags.extend([Flag::Everybody, Flag::Preview]);
            let step = Step {
                arguments: edition,
                ..Step::new(Company::Alice, Kind::Revise)
            };
            self.steps.insert(start, step);
        } else {
            self.given.push(edition);
        }

        // Without the option, an erased record would refuse most of the remaining steps.
        let mut erased = BTreeSet::new();
        for (index, step) in self.steps.iter_mut().enumerate() {
            if step.kind == Kind::Forget {
                erased.insert(step.record());
            }

            let has_new_values = matches!(
                step.kind,
                Kind::Put | Kind::Set | Kind::Attach | Kind::Propose | Kind::Draft
            );
            if has_new_values
                && index > start
                && erased.contains(&step.record())
                && dice.percent(70)
            {
                step.arguments.flags.insert(Flag::Rewrite);
            }
        }
    }

    /// Returns whether a step moves the ledger to edition 2, so that it begins with format 5.
    pub(crate) fn moves_to_second_edition(&self) -> bool {
        self.steps.iter().any(|step| step.has(Flag::SecondEdition))
    }
}
