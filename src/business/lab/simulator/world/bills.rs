//! Writes bills, and compares their computed fields and their order's totals with the model.

use std::collections::BTreeMap;

use consortium_client::Keystore;
use consortium_client::entries::Entries;
use futures_util::future::join_all;
use serde_json::json;

use super::closing::folder_of;
use super::copies::CATCH_UP_TIME;
use super::ledger::{APP, POLL_PAUSE, home};
use super::library::outcome_of;
use super::observer::object_of;
use super::{Outcome, World};
use crate::Result;
use crate::findings::{Fact, Symptom};
use crate::machines::Patience;
use crate::model::Origin;
use crate::model::bills::{self, BILLS, EARLY_BILLS, FEES, ORDER, ProposedBill};
use crate::plan::{Company, Flag, Kind, Step, Via};

/// The approximate gross amount of a bill whose step has no `count`.
pub(super) const GROSS_UNITS: u8 = 20;

impl World {
    /// Writes the order if it is missing. Returns the step's outcome if there can be none.
    pub(super) async fn prepare_order(&mut self, step: &Step) -> Result<Option<Outcome>> {
        if !self.model.rulebook.has_totals {
            return Ok(Some(Outcome::Skipped));
        }

        if !self.has_order().await? {
            let order = bills::order().to_string();
            let written = self.new_client(step.company)?.write(ORDER, order).await;
            if written.is_err() {
                return Ok(Some(outcome_of(written)));
            }
            self.model.bills.budget_cents = None;
        }
        Ok(None)
    }

    pub(super) async fn bill(&mut self, step: &Step) -> Result<Outcome> {
        if let Some(outcome) = self.prepare_order(step).await? {
            return Ok(outcome);
        }

        let mut companies = vec![step.company];
        if step.has(Flag::Together) {
            companies = vec![Company::Alice, Company::Bob, step.company];
            Box::pin(self.write_tickets(&companies)).await?;
        }

        let is_first =
            companies.len() == 1 && self.model.bills.stored_under(BILLS).next().is_none();
        let mut amounts = Vec::new();
        let mut writes = Vec::new();
        for company in companies {
            let units = step.arguments.count.unwrap_or(GROSS_UNITS);
            let gross = self.model.bills.next_gross(units);
            let input = if is_first {
                bills::early_input(gross)
            } else {
                bills::input(gross)
            };
            let write = self.new_client(company)?.write(BILLS, input);
            amounts.push(gross);
            writes.push(write.into_future());
        }
        let outcomes = Vec::from_iter(join_all(writes).await.into_iter().map(outcome_of));

        // Bills that are written together compete, and a hidden one may lack its own reader.
        if step.kind == Kind::Bill && amounts.len() == 1 && self.model.bills.has_room_for(&amounts)
        {
            self.require_success_of_party(step, &outcomes[0]);
        }

        self.check_bills().await?;
        for (gross, outcome) in amounts.into_iter().zip(&outcomes) {
            self.check_bill_once(gross, outcome);
        }

        // Bills that are written together succeed if any of them does.
        let done = outcomes.iter().find(|outcome| **outcome == Outcome::Done);
        Ok(done.unwrap_or(&outcomes[0]).clone())
    }

    /// Requires that a valid write to the bills has succeeded, if a party has made it.
    pub(super) fn require_success_of_party(&mut self, step: &Step, outcome: &Outcome) {
        let is_party = matches!(step.company, Company::Alice | Company::Bob);
        let is_healthy =
            self.are_keys_settled() && !self.model.has_happened(ORDER, Fact::DataRemoved);
        if !is_party || !is_healthy || *outcome == Outcome::Done {
            return;
        }

        let mut origin = Origin::default();
        if !self.model.bills.frozen.is_empty() {
            origin.facts.insert(Fact::Closing);
        }
        let detail = format!("`{step}` gives {outcome:?}");
        self.model
            .report(Symptom::ValidRefused, ORDER, &origin, &detail);
    }

    pub(super) fn check_bill_once(&mut self, gross: i64, outcome: &Outcome) {
        let symptom = match (self.model.bills.count_of(gross), outcome) {
            (2.., _) => Symptom::ExecutedTwice,
            (0, Outcome::Done) => Symptom::AcknowledgedInVain,
            (1, Outcome::Refused(_)) => Symptom::EffectDenied,
            _ => return,
        };
        self.report_bills(symptom, &format!("the bill of {gross} cents: {outcome:?}"));
    }

    pub(super) async fn propose_bill(&mut self, step: &Step) -> Result<Outcome> {
        if let Some(outcome) = self.prepare_order(step).await? {
            return Ok(outcome);
        }

        let units = step.arguments.count.unwrap_or(GROSS_UNITS);
        let gross = self.model.bills.next_gross(units);
        let awaited = step.parties_of_bill();
        let parties = Vec::from_iter(awaited.iter().map(Company::to_string)).join(",");
        let line = format!(
            "agreement propose --with {parties} put {BILLS} {}",
            bills::input(gross)
        );
        let output = self.ledger.run_as(step.company, &line).await?;
        if let Some(id) = output.json()["id"].as_str() {
            let id = id.to_owned();
            self.model
                .bills
                .proposed
                .push(ProposedBill { id, gross, awaited });
        }

        self.check_bills().await?;
        Ok(Outcome::from(&output))
    }

    pub(super) async fn accept_bill(&mut self, step: &Step) -> Result<Outcome> {
        let proposed = &mut self.model.bills.proposed;
        let Some(index) = proposed
            .iter()
            .position(|bill| bill.awaited.contains(&step.company))
        else {
            return Ok(Outcome::Skipped);
        };
        let mut bill = proposed.remove(index);
        bill.awaited.remove(&step.company);

        let line = format!("agreement accept {}", bill.id);
        let output = self.ledger.run_as(step.company, &line).await?;
        let outcome = Outcome::from(&output);
        self.check_bills().await?;

        // An acceptance no longer counts once its key has been replaced.
        let may_have_lapsed = self.model.has_happened(ORDER, Fact::IdentityReplaced);
        if bill.awaited.is_empty() && may_have_lapsed && output.json()["state"] == "open" {
            return Ok(outcome);
        }
        if bill.awaited.is_empty() || outcome != Outcome::Done {
            self.check_bill_once(bill.gross, &outcome);
        } else {
            self.model.bills.proposed.insert(index, bill);
        }
        Ok(outcome)
    }

    pub(super) async fn change_fee(&mut self, step: &Step) -> Result<Outcome> {
        if let Some(outcome) = self.prepare_order(step).await? {
            return Ok(outcome);
        }

        let line = if step.kind == Kind::Fee {
            let bills = &mut self.model.bills;
            let mut key = bills.next_fee_key();
            if step.has(Flag::Amend)
                && let Some((newest, _)) = bills.stored_under(FEES).last()
            {
                key.clone_from(newest);
            }
            let fee = bills.fee(step.arguments.count.unwrap_or(GROSS_UNITS));
            format!("submit put {key} {fee}")
        } else if let Some((key, _)) = self.model.bills.stored_under(FEES).last() {
            format!("submit del {key}")
        } else {
            return Ok(Outcome::Skipped);
        };
        let output = self.ledger.run_as(step.company, &line).await?;
        self.check_bills().await?;
        Ok(Outcome::from(&output))
    }

    pub(super) async fn close_bill(&mut self, request: &Step) -> Result<Outcome> {
        let mut step = Step::new(Company::Alice, Kind::Close);
        step.arguments.flags.clone_from(&request.arguments.flags);
        step.arguments.flags.insert(Flag::Everybody);

        let mut outcome = Outcome::Skipped;
        for prefix in [FEES, EARLY_BILLS] {
            let first = self.model.bills.stored_under(prefix).next();
            let Some(folder) = first.and_then(|(key, _)| folder_of(key)) else {
                continue;
            };
            outcome = self.close_prefix(&step, &folder).await?;
            self.check_bills().await?;
            if outcome != Outcome::Done {
                break;
            }
        }
        Ok(outcome)
    }

    pub(super) async fn pay_bill(&mut self, step: &Step) -> Result<Outcome> {
        let Some(key) = self.model.bills.due_key() else {
            return Ok(Outcome::Skipped);
        };

        let outcome = if step.arguments.via == Some(Via::Desk) {
            self.pay_at_desk(step.company, &key).await?
        } else {
            let client = self.new_client(step.company)?;
            let written = client.set(key, &json!({"status": "paid"})).await;
            self.check_bills().await?;
            outcome_of(written)
        };
        self.require_success_of_party(step, &outcome);
        Ok(outcome)
    }

    /// Performs the action, and repeats the request although the action is then no longer open.
    async fn pay_at_desk(&mut self, company: Company, key: &str) -> Result<Outcome> {
        self.prepare(company, Via::Desk).await?;
        let desk = self.offices[&company].desk();

        let version = self
            .observer
            .newest(key)
            .await?
            .map_or(1, |newest| newest.version);
        let request = json!({"key": key.strip_prefix(BILLS), "version": version});
        let first = desk.perform("bills/actions/pay", &request).await?;
        let second = desk.perform("bills/actions/pay", &request).await?.outcome;

        // If a vote has removed costs, the desk proposes the payment to a company that may still
        // check them. The model does not follow such an agreement, so the desk withdraws it.
        if first.body["state"] == "open" && self.model.has_happened(ORDER, Fact::DataRemoved) {
            let id = first.body["id"].as_str().unwrap_or_default();
            let withdrawn = self.answer_at_desk(company, id, "reject").await?;
            self.check_bills().await?;
            return Ok(withdrawn.outcome);
        }

        self.check_bills().await?;
        let is_paid = self.model.bills.due_key().as_deref() != Some(key);
        for outcome in [&first.outcome, &second] {
            let symptom = match (is_paid, outcome) {
                (false, Outcome::Done) => Symptom::AcknowledgedInVain,
                (true, Outcome::Refused(_)) => Symptom::EffectDenied,
                _ => continue,
            };
            self.report_bills(symptom, &format!("the payment of {key}: {outcome:?}"));
        }
        self.check_bills_at_desk(company).await?;
        Ok(first.outcome)
    }

    /// Requires the company's desk to show exactly the tasks and sums that follow from the bills.
    pub(super) async fn check_bills_at_desk(&mut self, company: Company) -> Result<()> {
        if !self.model.rulebook.has_totals {
            return Ok(());
        }
        let mut expected = Vec::new();
        if matches!(company, Company::Alice | Company::Bob) && self.has_order().await? {
            expected = self.model.bills.tasks();
            self.check_sums(company).await?;
            self.check_figures_at_desk(company).await?;
        }

        let patience = Patience::new(CATCH_UP_TIME, POLL_PAUSE);
        loop {
            let inbox = self.offices[&company].desk().get("/v1/inbox").await?.body;
            let items = inbox["items"].as_array().into_iter().flatten();
            let mut tasks = Vec::from_iter(items.filter_map(bills::task_in));
            tasks.retain(|(key, _)| key.starts_with(BILLS) || key == ORDER);
            tasks.sort();
            if tasks == expected {
                return Ok(());
            }
            if patience.pause().await {
                continue;
            }

            let symptom = if tasks.iter().all(|task| expected.contains(task)) {
                Symptom::CopyLacks
            } else {
                Symptom::CopyDiffers
            };
            let detail = format!("{company} has the tasks {tasks:?} instead of {expected:?}");
            self.report_bills(symptom, &detail);
            return Ok(());
        }
    }

    pub(super) async fn check_bills(&mut self) -> Result<()> {
        if !self.model.rulebook.has_totals {
            return Ok(());
        }

        let height = self.observer.make_block().await?;
        let mut stored = BTreeMap::new();
        for prefix in [BILLS, FEES] {
            let mut listing = self.observer.stored.list(prefix).await?;
            while let Some(entry) = listing.next().await? {
                let key = String::from_utf8_lossy(&entry.key).into_owned();
                stored.insert(key, object_of(&entry).unwrap_or_default());
            }
        }
        self.model.bills.frozen = self.closings_under(BILLS).await?;
        self.model.bills.may_lack_costs = self.model.has_happened(ORDER, Fact::DataRemoved);
        let mut faults = self.model.bills.observe(stored);
        self.check_cells().await?;

        if self.has_order().await? {
            let may_be_unreadable = self.may_lack_costs();

            let mut totals = self.observer.readers[&Company::Bob].totals(ORDER).await?;
            totals.retain(|(name, _)| !name.starts_with("hours"));
            if totals.len() != 5 + usize::from(self.model.rulebook.has_counts) {
                faults.push(format!("the order has the totals {totals:?}"));
            }

            // That reader keeps running sums, while a new one checks every bill again.
            let recounted = self.new_reader(Company::Bob)?.totals(ORDER).await?;
            totals.extend(recounted.into_iter().filter(|(name, _)| name == "costs"));
            for (name, figure) in totals {
                // The order has no values while its rule about the costs cannot be checked.
                let needs_costs = ["costs", "margin", "left"].contains(&name.as_str());
                if figure.is_some() || !needs_costs || !may_be_unreadable {
                    faults.extend(self.model.bills.judge_total(&name, figure.as_deref()));
                }
            }
            Box::pin(self.check_figures(height)).await?;
        }

        for fault in faults {
            self.report_bills(Symptom::WrongFigure, &fault);
        }
        Ok(())
    }

    /// Requires that a party can list the bills and the order, and finds no breach among them.
    pub(super) async fn check_breaches(&mut self) -> Result<()> {
        if !self.model.rulebook.has_totals {
            return Ok(());
        }

        for prefix in [BILLS, ORDER] {
            let mut listing = self.observer.readers[&Company::Alice].list(prefix).await?;
            while let Some(entry) = listing.next().await? {
                if let Some(breach) = entry.breach.filter(|breach| !breach.is_unchecked) {
                    let detail = format!("{:?} has the breach: {breach}", entry.key);
                    self.report_bills(Symptom::FalseBreach, &detail);
                }
            }
        }
        Ok(())
    }

    /// A vote can remove a private cost without its bill, and a new key may lack its secret.
    pub(super) fn may_lack_costs(&self) -> bool {
        let disturbances = [Fact::DataRemoved, Fact::IdentityReplaced];
        let has_happened = |fact| self.model.has_happened(ORDER, fact);
        disturbances.into_iter().any(has_happened)
    }

    async fn has_order(&self) -> Result<bool> {
        let newest = self.observer.newest(ORDER).await?;
        Ok(newest.is_some_and(|newest| !newest.is_absent))
    }

    pub(super) fn new_client(&self, company: Company) -> Result<Entries> {
        self.ledger.client(Keystore::at(home(company)), APP)
    }

    /// Returns a reader with the company's identity key that has checked nothing yet.
    pub(super) fn new_reader(&self, company: Company) -> Result<Entries> {
        Ok(self.observer.readers[&company].read_as(self.ledger.identity(company)?))
    }

    pub(super) fn report_bills(&mut self, symptom: Symptom, detail: &str) {
        self.model
            .report(symptom, ORDER, &Origin::default(), detail);
    }
}
