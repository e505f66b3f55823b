//! The steps that could get around an order's limits or numbers without writing a new bill.

use super::bills::GROSS_UNITS;
use super::{Outcome, World};
use crate::Result;
use crate::model::bills::{self, BILLS, ORDER};
use crate::plan::{Company, Step};

/// No plan has this many bills.
const MISTYPED_NUMBER: u32 = 1_000_000;

impl World {
    pub(super) async fn reopen_bill(&mut self, company: Company) -> Result<Outcome> {
        let Some(key) = self.model.bills.paid_key() else {
            return Ok(Outcome::Skipped);
        };

        let line = format!("submit set {key} status=due");
        let output = self.ledger.run_as(company, &line).await?;
        self.check_bills().await?;
        Ok(Outcome::from(&output))
    }

    pub(super) async fn set_budget(&mut self, step: &Step) -> Result<Outcome> {
        if let Some(outcome) = self.prepare_order(step).await? {
            return Ok(outcome);
        }

        let units = step.arguments.count.unwrap_or(0);
        let line = format!("submit set {ORDER} budget:={units}");
        let outcome = Outcome::from(&self.ledger.run_as(step.company, &line).await?);
        if outcome == Outcome::Done {
            self.model.bills.budget_cents = Some(i64::from(units) * 100);
        }
        self.check_bills().await?;
        Ok(outcome)
    }

    pub(super) async fn mistype_number(&mut self, step: &Step) -> Result<Outcome> {
        if let Some(outcome) = self.prepare_order(step).await? {
            return Ok(outcome);
        }

        let partner = step.arguments.with.unwrap_or(Company::Bob);
        let input = bills::input(self.model.bills.next_gross(GROSS_UNITS));
        let bill = input.replace('}', &format!(r#","number":{MISTYPED_NUMBER}}}"#));
        let line = format!(
            "agreement propose --with {partner} put {BILLS}1/late/{MISTYPED_NUMBER} {bill}"
        );
        let mut output = self.ledger.run_as(step.company, &line).await?;
        if let Some(id) = output.json()["id"].as_str() {
            let line = format!("agreement reject {id}");
            output = self.ledger.run_as(partner, &line).await?;
        }
        Ok(Outcome::from(&output))
    }
}
