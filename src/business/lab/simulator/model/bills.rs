//! The bills of one order, whose figures the rulebook computes, adds up and limits.
//!
//! Each bill has a gross amount of its own, which identifies it. All other figures follow from that
//! amount, so the model knows the private ones too.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::Object;
use crate::plan::Company;

pub(crate) const ORDER: &str = "orders/1";
pub(crate) const TICKETS: &str = "tickets/";
pub(crate) const BILLS: &str = "bills/";
pub(crate) const EARLY_BILLS: &str = "bills/1/early/";
pub(crate) const FEES: &str = "fees/";
/// The limit of the net amounts that are due, and also of their private costs.
const LIMIT_CENTS: i64 = 10_000;
/// A bill's gross amount and its cost add up to this, so that either limit can be reached first.
const GROSS_AND_COST_CENTS: i64 = 5_000;
/// The action `bill` is open while the due bills add up to less than this.
const BILLABLE_CENTS: i64 = 5_000;
const RETENTION_PER_MILLE: i64 = 25;

/// The space of the fees without the field `amount`, whose type can change.
pub(super) const FEE_SPACE: &str = "\
[spaces.fees]
owner = 'alice'
writers = ['alice', 'bob', 'carol', 'dave']
fields.order = { refers_to = 'orders' }
fields.day = 'date'
fields.lines.lines = { kind = { one_of = ['work', 'travel'] }, hours = 'integer' }
";
/// The other spaces of the flag `totals`. They end with `orders`, so that [`COUNT`] can follow.
pub(super) const SPACES: &str = "\
[spaces.tickets]
owner = 'alice'
writers = ['alice', 'bob', 'carol', 'dave']
key = '{number}'
fields.number = { type = 'integer', default = 'next' }
fields.text = 'text'
[spaces.bills]
owner = 'alice'
writers = ['alice', 'bob', 'carol', 'dave']
key = '{order}/{period}/{number}'
deletable = false
fields.order = { refers_to = 'orders', fixed = true }
fields.period = { one_of = ['early', 'late'], default = 'late' }
fields.number = { type = 'integer', default = 'next' }
fields.gross = { type = 'decimal', places = 2 }
fields.retention = { type = 'decimal', places = 2, \
    computed = 'round(gross * order.percent / 100, 2)' }
fields.net = { type = 'decimal', places = 2, computed = 'gross - retention' }
fields.cost = { type = 'decimal', places = 2, readers = ['order.payer', 'order.payee'] }
fields.status = { one_of = ['due', 'paid'], default = 'due' }
amount = 'gross'
actions.pay = { by = ['order.payer', 'order.payee'], when = 'status == \"due\"', \
    sets.status = 'paid' }
[spaces.orders]
owner = 'alice'
writers = ['alice', 'bob', 'carol', 'dave']
fields.payer = { type = 'member', fixed = true }
fields.payee = { type = 'member', fixed = true }
fields.percent = { type = 'decimal', places = 1, fixed = true }
fields.limit = { type = 'decimal', places = 2, fixed = true }
fields.budget = { type = 'decimal', places = 2, readers = ['payer', 'payee'] }
rules.'the bills stay within the order' = 'left >= 0'
rules.'the costs stay within the order' = 'costs <= budget'
actions.bill = { by = ['payer', 'payee'], when = 'billed < 50', creates = 'bills', \
    asks = ['gross', 'cost'] }
actions.extra = { by = ['payer', 'payee'], creates = 'bills', asks = ['gross', 'cost'] }
totals.fees = { sum = 'fees.amount' }
totals.billed = { sum = 'bills.net', where = { status = 'due' } }
totals.costs = { sum = 'bills.cost', where = { status = 'due' } }
totals.left = 'limit - billed'
totals.margin = 'billed - costs'
";
pub(super) const COUNT: &str = "totals.due = { count = 'bills', where = { status = 'due' } }\n";

#[derive(Default)]
pub(crate) struct Bills {
    /// The highest number that a ticket is known to have.
    pub(crate) highest_ticket: u64,
    /// The number of bills that have been sent.
    sent: i64,
    /// The limit of the costs, if a step has changed it.
    pub(crate) budget_cents: Option<i64>,
    /// The gross amount of every key that has ever been seen.
    ever: BTreeMap<String, i64>,
    /// The present bills by their keys.
    present: BTreeMap<String, Bill>,
    /// The bills and fees as they were last seen, including the closed ones.
    pub(crate) stored: BTreeMap<String, Object>,
    /// The prefixes of the closings, whose bills can no longer change.
    pub(crate) frozen: Vec<String>,
    /// Whether a vote has removed data, so that a cost may be lost.
    pub(crate) may_lack_costs: bool,
    /// The height of the last audit, with the public figures of the order in hundredths.
    pub(crate) past_figures: Option<(u64, BTreeMap<String, i64>)>,
    /// The agreements that no acceptance has failed for, oldest first.
    pub(crate) proposed: Vec<ProposedBill>,
}

pub(crate) struct ProposedBill {
    pub(crate) id: String,
    pub(crate) gross: i64,
    pub(crate) awaited: BTreeSet<Company>,
}

/// How the sums in a desk's list of bills compare with the model.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sums {
    Exact,
    /// The list has no sum of the private costs, or none at all because it lacks whole bills.
    LeftOut,
    Wrong,
    /// Even the public amounts differ, as they do until the desk has caught up.
    OtherBills,
}

struct Bill {
    gross: i64,
    is_due: bool,
}

pub(crate) fn order() -> Value {
    let percent = RETENTION_PER_MILLE as f64 / 10.0;
    let limit = LIMIT_CENTS / 100;
    json!({"payer": "alice", "payee": "bob", "percent": percent, "limit": limit, "budget": limit})
}

/// Returns what a person enters for the bill of `gross` cents.
pub(crate) fn input(gross: i64) -> String {
    let cost = GROSS_AND_COST_CENTS - gross;
    let [gross, cost] = [gross, cost].map(|cents| format!("{}.{:02}", cents / 100, cents % 100));
    format!(r#"{{"order":"1","gross":{gross},"cost":{cost}}}"#)
}

/// Like [`input`], for the only bill of the period that can be closed.
pub(crate) fn early_input(gross: i64) -> String {
    input(gross).replacen('{', r#"{"period":"early","#, 1)
}

/// Rounds half a cent up.
fn retention(gross: i64) -> i64 {
    (gross * RETENTION_PER_MILLE + 500) / 1_000
}

fn cents(number: Option<&Value>) -> Option<i64> {
    Some((number?.as_f64()? * 100.0).round() as i64)
}

/// Returns the key and the amount of an item of an inbox, if it is a task.
pub(crate) fn task_in(item: &Value) -> Option<(String, Option<i64>)> {
    if item["kind"] != "task" {
        return None;
    }

    let key = format!("{}/{}", item["space"].as_str()?, item["key"].as_str()?);
    let amount = item["amount"]["value"]
        .as_str()
        .and_then(|digits| digits.parse().ok());
    Some((key, cents(amount.as_ref())))
}

impl Bills {
    /// Returns the gross amount of a new bill of about `units`. Each tenth one has a tie to round.
    pub(crate) fn next_gross(&mut self, units: u8) -> i64 {
        self.sent += 1;
        i64::from(units % 40) * 100 + self.sent * 4 % 1_000
    }

    pub(crate) fn count_of(&self, gross: i64) -> usize {
        let all = self.present.values();
        all.filter(|bill| bill.gross == gross).count()
    }

    fn changeable(&self) -> impl Iterator<Item = (&String, &Bill)> {
        let all = self.present.iter();
        all.filter(|(key, _)| !self.frozen.iter().any(|prefix| key.starts_with(prefix)))
    }

    /// Returns the key of a bill that is due.
    pub(crate) fn due_key(&self) -> Option<String> {
        let (key, _) = self.changeable().find(|(_, bill)| bill.is_due)?;
        Some(key.clone())
    }

    pub(crate) fn paid_key(&self) -> Option<String> {
        let (key, _) = self.changeable().find(|(_, bill)| !bill.is_due)?;
        Some(key.clone())
    }

    /// Returns the sorted tasks of either party, in the form of [`task_in`].
    pub(crate) fn tasks(&self) -> Vec<(String, Option<i64>)> {
        let due = self.changeable().filter(|(_, bill)| bill.is_due);
        let mut tasks = Vec::from_iter(due.map(|(key, bill)| (key.clone(), Some(bill.gross))));
        if self.is_billable() {
            tasks.push((ORDER.into(), None));
        }
        tasks
    }

    pub(crate) fn stored_under<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Object)> {
        self.stored
            .iter()
            .filter(move |(key, _)| key.starts_with(prefix))
    }

    /// Returns a key that sorts after those of all earlier fees, and has a folder of its own.
    pub(crate) fn next_fee_key(&mut self) -> String {
        self.sent += 1;
        format!("{FEES}{:06}/1", self.sent)
    }

    /// Returns the fee of half of `count` that goes with the newest key.
    pub(crate) fn fee(&self, count: u8) -> Value {
        super::cells::fee(count, self.sent as usize)
    }

    /// Takes note of the records that the ledger has now, and returns what is wrong with them.
    pub(crate) fn observe(&mut self, stored: BTreeMap<String, Object>) -> Vec<String> {
        let mut faults = Vec::new();
        let before = BTreeSet::from_iter(std::mem::take(&mut self.present).into_keys());
        for (key, record) in stored.iter().filter(|(key, _)| key.starts_with(BILLS)) {
            let gross = cents(record.get("gross")).unwrap_or(0);
            let found = ["retention", "net"].map(|name| cents(record.get(name)));
            let number = record.get("number").unwrap_or(&Value::Null);
            let period = record.get("period").and_then(Value::as_str);
            if found != [retention(gross), gross - retention(gross)].map(Some)
                || *key != format!("{BILLS}1/{}/{number}", period.unwrap_or_default())
            {
                faults.push(format!("{key} has the wrong figures {record:?}"));
            }

            if number.as_i64() > Some(self.sent) {
                faults.push(format!("{key} skips numbers that no bill has used"));
            }

            let earlier = self.ever.insert(key.clone(), gross);
            if earlier.is_some_and(|earlier| earlier != gross || !before.contains(key)) {
                faults.push(format!("the number of {key} was given twice"));
            }

            let is_due = record.get("status") == Some(&json!("due"));
            self.present.insert(key.clone(), Bill { gross, is_due });
        }
        self.stored = stored;

        let budget = self.budget_cents.unwrap_or(LIMIT_CENTS);
        for (name, limit) in [("billed", LIMIT_CENTS), ("costs", budget)] {
            if self.recount(name) > limit {
                faults.push(format!("the total {name} has passed its limit"));
            }
        }
        faults
    }

    /// Returns the total with this `name` in hundredths.
    fn recount(&self, name: &str) -> i64 {
        if name == "left" {
            return LIMIT_CENTS - self.recount("billed");
        }
        if name == "margin" {
            return self.recount("billed") - self.recount("costs");
        }
        if name == "fees" {
            let fees = self.stored_under(FEES);
            return fees.filter_map(|(_, fee)| cents(fee.get("amount"))).sum();
        }

        let due = self.present.values().filter(|bill| bill.is_due);
        let amounts = due.map(|bill| match name {
            "billed" => bill.gross - retention(bill.gross),
            "costs" => GROSS_AND_COST_CENTS - bill.gross,
            _ => 100,
        });
        amounts.sum()
    }

    /// Returns the public figures of the order in hundredths, or those up to the end of `month`.
    pub(crate) fn public_figures(
        &self,
        has_cells: bool,
        month: Option<&str>,
    ) -> BTreeMap<String, i64> {
        let mut figures = BTreeMap::new();
        if month.is_none() {
            figures
                .extend(["fees", "billed", "left"].map(|name| (name.into(), self.recount(name))));
        }
        if has_cells {
            for kind in ["work", "travel"] {
                let fees = self.stored_under(FEES).map(|(_, fee)| fee);
                let hours = super::cells::hours(fees, kind, month);
                figures.insert(format!("hours.{kind}"), 100 * hours);
                figures.insert(format!("hours_left.{kind}"), LIMIT_CENTS - 200 * hours);
            }
        }
        figures
    }

    /// Returns whether new bills with these gross `amounts` stay within both limits together.
    pub(crate) fn has_room_for(&self, amounts: &[i64]) -> bool {
        let budget = self.budget_cents.unwrap_or(LIMIT_CENTS);
        let nets = amounts.iter().map(|gross| gross - retention(*gross));
        let costs = amounts.iter().map(|gross| GROSS_AND_COST_CENTS - gross);
        self.recount("billed") + nets.sum::<i64>() <= LIMIT_CENTS
            && self.recount("costs") + costs.sum::<i64>() <= budget
    }

    /// Returns whether the task `bill` is open.
    pub(crate) fn is_billable(&self) -> bool {
        self.recount("billed") < BILLABLE_CENTS
    }

    /// Returns whether those of the gross `amounts` that have just been written can all have found
    /// the task open, in some order.
    pub(crate) fn was_billable_before_each(&self, amounts: &[i64]) -> bool {
        let written = amounts.iter().filter(|gross| self.count_of(**gross) > 0);
        let largest_net = written.map(|gross| gross - retention(*gross)).max();
        largest_net.is_none_or(|net| self.recount("billed") - net < BILLABLE_CENTS)
    }

    /// Returns the gross amounts and the costs that an export of all bills must contain.
    pub(crate) fn figures(&self) -> Vec<String> {
        let all = self.present.values();
        let figures = all.flat_map(|bill| [bill.gross, GROSS_AND_COST_CENTS - bill.gross]);
        Vec::from_iter(figures.map(|cents| (cents as f64 / 100.0).to_string()))
    }

    /// Judges the sums in the `list` of a party's desk. Each must include the closed bills.
    pub(crate) fn judge_sums(&self, list: &Value) -> Sums {
        let sum = |name: &str| cents(list["totals"][name].as_str()?.parse().ok().as_ref());
        if self.may_lack_costs && sum("gross").is_none() && sum("cost").is_none() {
            return Sums::LeftOut;
        }

        let bills = self.present.values();
        let gross: i64 = bills.clone().map(|bill| bill.gross).sum();
        let cost = GROSS_AND_COST_CENTS * bills.len() as i64 - gross;
        if sum("gross") != Some(gross) {
            return Sums::OtherBills;
        }

        let mut left_out = list["totals_left_out"].as_array().into_iter().flatten();
        match sum("cost") {
            Some(shown) if shown == cost => Sums::Exact,
            None if left_out.any(|name| name == "cost") => Sums::LeftOut,
            Some(_) | None => Sums::Wrong,
        }
    }

    /// Returns what is wrong with the `figure` that a reader gets for the total `name`.
    pub(crate) fn judge_total(&self, name: &str, figure: Option<&str>) -> Option<String> {
        let number = figure.and_then(|figure| figure.parse().ok());
        let expected = self.recount(name);
        (cents(number.as_ref()) != Some(expected))
            .then(|| format!("the total {name} is {figure:?} instead of {expected} hundredths"))
    }
}
