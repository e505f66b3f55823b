//! Turns a generated plan into one for edition 2, so that both editions meet the same histories.

use std::collections::BTreeSet;

use super::swarm::Dice;
use super::{Arguments, Company, Flag, Kind, Plan, Sheet, Step, Via};

/// The probability of a step on bills before each other step.
const BILL_PERCENT: u32 = 20;
/// The probability that the story of a quote begins before a step.
const QUOTE_PERCENT: u32 = 4;
/// The possible numbers of other steps before the sequel of a step.
const DISTANCES: [usize; 4] = [0, 3, 10, 20];
/// The parties of bills and quotes, in both orders.
const PARTIES: [(Company, Company); 2] = [
    (Company::Alice, Company::Bob),
    (Company::Bob, Company::Alice),
];

impl Step {
    /// Returns the companies that must accept the bill which this step proposes.
    pub(crate) fn parties_of_bill(&self) -> BTreeSet<Company> {
        let mut parties = BTreeSet::from([Company::Alice, Company::Bob]);
        parties.extend(self.arguments.with);
        parties.remove(&self.company);
        parties
    }
}

impl Plan {
    /// Founds the ledger with edition 2, or for every third seed moves it there after some steps.
    /// Every second seed also gets bills, and the others get quotes.
    pub(crate) fn use_second_edition(&mut self) {
        let mut dice = Dice::new(self.seed);
        let mut edition = Arguments::default();
        edition.flags.insert(Flag::SecondEdition);
        let has_totals = self.seed.is_multiple_of(2);
        edition.flags.insert(if has_totals {
            Flag::Totals
        } else {
            Flag::Quotes
        });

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

        if has_totals {
            self.add_bills(&mut dice, start);
        } else {
            self.add_quotes(&mut dice, start);
        }
    }

    fn insert_later(&mut self, dice: &mut Dice, index: usize, step: Step) {
        let later = self.steps.len().min(index + dice.pick(&DISTANCES));
        self.steps.insert(later, step);
    }

    /// Scatters imports among the steps after `start`. A change and an erasure may follow each.
    fn add_quotes(&mut self, dice: &mut Dice, start: usize) {
        for index in (start + 1..self.steps.len()).rev() {
            let Some(sheet) = dice.maybe(QUOTE_PERCENT, Sheet::ALL) else {
                continue;
            };
            let (company, partner) = dice.pick(&PARTIES);

            // The other shapes are usually refused.
            if sheet <= Sheet::Subtotals {
                for kind in [Kind::ForgetQuote, Kind::LowerQuote] {
                    let sequel = Step::new(dice.pick(&[company, partner]), kind);
                    self.insert_later(dice, index, sequel);
                }
            }

            let mut step = Step::new(company, Kind::ImportQuote);
            step.arguments.sheet = Some(sheet);
            step.arguments.with = dice.maybe(40, &[partner]);
            step.arguments
                .flags
                .extend(dice.maybe(40, &[Flag::SavedLayout]));
            self.steps.insert(index, step);
        }
    }

    /// Scatters steps on bills among those after `start`, so that they meet the ledger's events.
    fn add_bills(&mut self, dice: &mut Dice, start: usize) {
        let kinds = [
            Kind::Bill,
            Kind::Bill,
            Kind::Bill,
            Kind::PayBill,
            Kind::PayBill,
            Kind::ProposeBill,
            Kind::ProposeBill,
            Kind::Fee,
            Kind::Fee,
            Kind::DeleteFee,
            Kind::CloseBill,
            Kind::HideBill,
            Kind::DiscloseBill,
            Kind::SetBudget,
            Kind::MistypeNumber,
            Kind::Revise,
        ];
        for index in (start + 1..self.steps.len()).rev() {
            let Some(kind) = dice.maybe(BILL_PERCENT, &kinds) else {
                continue;
            };

            let (company, partner) = dice.pick(&PARTIES);
            let mut step = Step::new(company, kind);
            if matches!(kind, Kind::Bill | Kind::ProposeBill | Kind::Fee) {
                step.arguments.count = Some(dice.pick(&[5, 20, 25, 39]));
            }
            if kind == Kind::ProposeBill {
                // Other bills and events come between an agreement and its acceptances.
                step.arguments.with = dice.maybe(40, &[Company::Carol]);
                for party in step.parties_of_bill() {
                    self.insert_later(dice, index, Step::new(party, Kind::AcceptBill));
                }
            }
            if kind == Kind::CloseBill {
                self.insert_later(dice, index, Step::new(company, Kind::DiscloseBill));
            }
            if kind == Kind::PayBill
                && let Some(anybody) = dice.maybe(40, Company::ALL)
            {
                self.insert_later(dice, index, Step::new(anybody, Kind::ReopenBill));
            }
            if kind == Kind::SetBudget {
                step.arguments.count = Some(dice.pick(&[40, 70, 100]));
            }
            if kind == Kind::Revise {
                step.arguments
                    .flags
                    .extend([Flag::WholeFees, Flag::Everybody]);
            }
            if matches!(kind, Kind::HideBill | Kind::MistypeNumber) {
                step.arguments.with = Some(partner);
            }
            if kind == Kind::Bill {
                step.arguments
                    .flags
                    .extend(dice.maybe(40, &[Flag::Together]));
            } else {
                step.arguments.via = dice.maybe(50, &[Via::Desk]);
            }
            self.steps.insert(index, step);
        }
    }

    /// Returns whether a step moves the ledger to edition 2, so that it begins with format 5.
    pub(crate) fn moves_to_second_edition(&self) -> bool {
        self.steps.iter().any(|step| step.has(Flag::SecondEdition))
    }
}
