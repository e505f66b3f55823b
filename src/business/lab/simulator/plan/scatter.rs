//! Adds what is outside the stories: bills, quotes, invoices, outages, upgrades and attempts to
//! bypass the rulebook.

use std::collections::BTreeSet;

use super::swarm::Dice;
use super::{
    Arguments, Change, Company, Flag, Kind, Outage, Plan, Program, Sheet, Space, Step, Via,
};
use crate::model::Rulebook;
use crate::model::invoices::{BUYER, SELLERS};

/// The probability of an attempt to bypass the rulebook before each other step.
const BYPASS_PERCENT: u32 = 3;
/// The probability of an attack on a record after a step that invites one.
const ATTACK_PERCENT: u32 = 40;
/// The probability of a step on bills before each other step.
const BILL_PERCENT: u32 = 20;
/// The probability that the story of a quote begins before a step.
const QUOTE_PERCENT: u32 = 4;
/// The probability that the story of a breach begins before a step.
const BREACH_PERCENT: u32 = 3;
/// The probability of a step on a partner before each other step.
const PARTNER_PERCENT: u32 = 10;
/// The probability of an outage during a write that suits one. Each costs as much as ten writes.
const OUTAGE_PERCENT: u32 = 4;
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
    /// Adds attempts to bypass the rulebook, and an upgrade for one seed in three. Unless the plan
    /// `is_real`, it also gets outages, and three seeds in four get bills, quotes or invoices.
    pub(super) fn scatter(&mut self, is_real: bool) {
        let mut dice = Dice::new(self.seed);
        self.mark_rewrites(&mut dice);
        self.add_bypasses(&mut dice);
        if self.seed.is_multiple_of(3) {
            self.add_upgrade(&mut dice);
        } else {
            self.add_attacks(&mut dice);
        }
        if is_real {
            return;
        }

        match self.seed % 4 {
            0 => self.add_bills(&mut dice),
            1 => self.add_quotes(&mut dice),
            2 => self.add_invoices(&mut dice),
            // The other seeds begin with a format that has no partners.
            _ if !self.seed.is_multiple_of(3) => self.add_partners(&mut dice),
            _ => {}
        }
        self.add_outages(&mut dice);
    }

    /// Admits two partners at the start, and scatters their steps among the others.
    fn add_partners(&mut self, dice: &mut Dice) {
        self.extend_first_rulebook(Flag::Partners);
        let kinds = [
            Kind::Receipt,
            Kind::Receipt,
            Kind::Receipt,
            Kind::SponsorPartner,
            Kind::SuspendPartner,
            Kind::ReplacePartnerKey,
        ];
        for index in (0..self.steps.len()).rev() {
            let Some(kind) = dice.maybe(PARTNER_PERCENT, &kinds) else {
                continue;
            };

            let mut step = Step::new(dice.pick(Company::ALL), kind);
            step.arguments.count = dice.maybe(30, &[1]);
            if kind == Kind::ReplacePartnerKey {
                step.arguments
                    .flags
                    .extend(dice.maybe(50, &[Flag::Everybody]));
            }
            self.steps.insert(index, step);
        }

        for sponsor in [Company::Bob, Company::Alice] {
            self.steps.insert(0, Step::new(sponsor, Kind::AdmitPartner));
        }
    }

    fn add_outages(&mut self, dice: &mut Dice) {
        for step in &mut self.steps {
            let arguments = &mut step.arguments;
            let space = arguments.record.map(|record| record.space);
            let is_suitable = matches!(step.kind, Kind::Put | Kind::Set)
                && matches!(space, Some(Space::Packs | Space::Stock))
                && arguments.fault.is_none()
                && arguments.slip.is_none();
            if is_suitable && dice.percent(OUTAGE_PERCENT) {
                arguments.outage = Some(dice.pick(Outage::ALL));
                arguments.with = Some(dice.pick(Company::ALL));
            }
        }
    }

    /// Scatters breaches among the steps, each with an honest invoice and with attempts to hide it.
    fn add_invoices(&mut self, dice: &mut Dice) {
        self.extend_first_rulebook(Flag::Invoices);
        for index in (1..self.steps.len()).rev() {
            let Some(seller) = dice.maybe(BREACH_PERCENT, &SELLERS) else {
                continue;
            };

            let mut start = Step::new(BUYER, Kind::Start);
            let programs = [Program::Desk, Program::Follower, Program::Delivery];
            start.arguments.program = Some(dice.pick(&programs));

            let mut honest = Step::new(dice.pick(&SELLERS), Kind::Invoice);
            honest.arguments.outage = dice.maybe(30, Outage::ALL);
            honest.arguments.with = Some(BUYER);

            let mut edit = Step::new(dice.pick(Company::ALL), Kind::EditInvoice);
            edit.arguments.via = dice.maybe(40, &[Via::Command]);

            for sequel in [start, honest, edit] {
                self.insert_later(dice, index, sequel);
            }
            for kind in [Kind::CorrectInvoice, Kind::Remind, Kind::ForgetInvoice] {
                let sequel = Step::new(dice.pick(&[seller, BUYER]), kind);
                self.insert_later(dice, index, sequel);
            }
            self.steps.insert(index, Step::new(seller, Kind::Breach));
        }
    }

    /// Without the flag `rewrite`, an erased record would refuse most of the remaining steps.
    fn mark_rewrites(&mut self, dice: &mut Dice) {
        let mut erased = BTreeSet::new();
        for step in &mut self.steps {
            if step.kind == Kind::Forget {
                erased.insert(step.record());
            }

            let has_new_values = matches!(
                step.kind,
                Kind::Put | Kind::Set | Kind::Attach | Kind::Propose | Kind::Draft
            );
            if has_new_values && erased.contains(&step.record()) && dice.percent(70) {
                step.arguments.flags.insert(Flag::Rewrite);
            }
        }
    }

    fn add_bypasses(&mut self, dice: &mut Dice) {
        let kinds = [
            Kind::ChangeSpace,
            Kind::ChangeSpace,
            Kind::ChangeSpace,
            Kind::PutOutside,
            Kind::ProposeFirstEdition,
            Kind::ProposeFieldless,
        ];
        let spaces = Vec::from_iter(Rulebook::first(&self.given).spaces.into_keys());

        for index in (0..self.steps.len()).rev() {
            let Some(kind) = dice.maybe(BYPASS_PERCENT, &kinds) else {
                continue;
            };

            // The owner of the spaces has the most rights.
            let mut step = Step::new(Company::Alice, kind);
            let arguments = &mut step.arguments;
            arguments.via = dice.maybe(30, &[Via::Command]);
            if kind == Kind::ChangeSpace {
                arguments.space = Some(dice.pick(&spaces));
                arguments.change = Some(dice.pick(Change::ALL));
                arguments.flags.extend(dice.maybe(20, &[Flag::Everybody]));
            }
            self.steps.insert(index, step);
        }
    }

    /// Lets a hostile company try to harm what a document, a new rulebook or a vote has touched.
    fn add_attacks(&mut self, dice: &mut Dice) {
        let has_visits = dice.percent(ATTACK_PERCENT);
        if has_visits {
            self.extend_first_rulebook(Flag::Visits);
        }

        for index in (0..self.steps.len()).rev() {
            let kind = self.steps[index].kind;
            if !dice.percent(ATTACK_PERCENT) {
                continue;
            }

            if kind == Kind::Attach {
                self.insert_later(
                    dice,
                    index + 1,
                    Step::new(Company::Alice, Kind::EraseDocument),
                );
            }
            if matches!(kind, Kind::Revise | Kind::ApproveRulebook) {
                let attack = Step::new(dice.pick(Company::ALL), Kind::DropParts);
                self.insert_later(dice, index + 1, attack);
            }
            if has_visits && matches!(kind, Kind::Revise | Kind::RemoveData | Kind::Restore) {
                self.insert_later(dice, index + 1, Step::new(Company::Alice, Kind::DeleteSite));
                self.steps
                    .insert(index, Step::new(Company::Bob, Kind::Visit));
            }
        }
    }

    /// Lets one company consent in the first half of the plan, and the others some steps later.
    fn add_upgrade(&mut self, dice: &mut Dice) {
        let index = self.steps.len() / dice.pick(&[2, 3, 4, 6]);
        let mut step = Step::new(dice.pick(Company::ALL), Kind::Upgrade);
        self.steps.insert(index, step.clone());

        step.arguments.flags.insert(Flag::Everybody);
        self.insert_later(dice, index + 1, step);

        // The previous format cannot change, so its known faults are left out: a vote removes the
        // records of others, and a field that becomes fixed can still be erased.
        let upgraded = self
            .steps
            .iter()
            .rposition(|step| step.kind == Kind::Upgrade);
        let mut later = self.steps.split_off(upgraded.unwrap_or_default());
        self.steps.retain(|step| step.kind != Kind::RemoveData);
        self.steps.append(&mut later);
        for step in &mut self.steps {
            step.arguments.flags.remove(&Flag::Fixed);
        }
    }

    fn extend_first_rulebook(&mut self, flag: Flag) {
        let mut arguments = Arguments::default();
        arguments.flags.insert(flag);
        self.given.push(arguments);
    }

    fn insert_later(&mut self, dice: &mut Dice, index: usize, step: Step) {
        let later = self.steps.len().min(index + dice.pick(&DISTANCES));
        self.steps.insert(later, step);
    }

    /// Scatters imports among the steps. A change and an erasure may follow each.
    fn add_quotes(&mut self, dice: &mut Dice) {
        self.extend_first_rulebook(Flag::Quotes);
        for index in (1..self.steps.len()).rev() {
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

    /// Scatters steps on bills among the others, so that they meet the ledger's events.
    fn add_bills(&mut self, dice: &mut Dice) {
        self.extend_first_rulebook(Flag::Totals);
        // The other seeds begin with a format that has no cells.
        if !self.seed.is_multiple_of(3) && dice.percent(60) {
            self.extend_first_rulebook(Flag::Cells);
        }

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
        for index in (1..self.steps.len()).rev() {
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
                let edit = dice.pick(&[Flag::WholeFees, Flag::Cells]);
                step.arguments.flags.extend([edit, Flag::Everybody]);
            }
            if kind == Kind::Fee {
                step.arguments.flags.extend(dice.maybe(30, &[Flag::Amend]));
            }
            if matches!(kind, Kind::HideBill | Kind::MistypeNumber) {
                step.arguments.with = Some(partner);
            }
            if kind == Kind::Bill {
                step.arguments
                    .flags
                    .extend(dice.maybe(40, &[Flag::Together]));
            }
            step.arguments.via = dice.maybe(50, &[Via::Desk]);
            self.steps.insert(index, step);
        }
    }
}
