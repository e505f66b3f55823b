//! Lets the desks of both parties write a bill at the same moment, through an action of the order.
//!
//! While the task `bill` is open, at least one desk must do it, but not after the other has closed
//! it. Otherwise the desks use the action `extra`, which is always open. Both of its bills must
//! then succeed, although they compete for the next number and for the private total.

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::bills::GROSS_UNITS;
use super::{Outcome, World};
use crate::Result;
use crate::findings::{Fact, Symptom};
use crate::model::bills::{self, ORDER};
use crate::plan::{Company, Flag, Step, Via};

impl World {
    pub(super) async fn bill_at_desks(&mut self, step: &Step) -> Result<Outcome> {
        if let Some(outcome) = self.prepare_order(step).await? {
            return Ok(outcome);
        }
        // A desk would propose the bill to a company that can still check the costs.
        if self.model.has_happened(ORDER, Fact::DataRemoved) {
            return Ok(Outcome::Skipped);
        }

        let mut companies = vec![step.company];
        if step.has(Flag::Together) {
            companies = vec![Company::Alice, Company::Bob];
        }
        let mut amounts = Vec::new();
        let mut bodies = Vec::new();
        for company in &companies {
            self.prepare(*company, Via::Desk).await?;
            let units = step.arguments.count.unwrap_or(GROSS_UNITS);
            let gross = self.model.bills.next_gross(units);
            amounts.push(gross);
            bodies.push(request_for(gross)?);
        }

        self.check_bills().await?;
        let is_task = self.model.bills.is_billable();
        let has_room = self.model.bills.has_room_for(&amounts);
        let path = if is_task {
            "orders/actions/bill"
        } else {
            "orders/actions/extra"
        };

        let mut requests = Vec::new();
        for (company, body) in companies.iter().zip(&bodies) {
            requests.push(self.offices[company].desk().perform(path, body));
        }
        let mut outcomes = Vec::new();
        for reply in join_all(requests).await {
            outcomes.push(reply?.outcome);
        }

        self.check_bills().await?;
        for (gross, outcome) in amounts.iter().zip(&outcomes) {
            self.check_bill_once(*gross, outcome);
            if has_room && !is_task {
                self.require_success_of_party(step, outcome);
            }
        }
        if is_task && !self.model.bills.was_billable_before_each(&amounts) {
            let detail = format!("`{step}` does a task that was closed: {outcomes:?}");
            self.report_bills(Symptom::ExecutedTwice, &detail);
        }

        let done = outcomes.iter().find(|outcome| **outcome == Outcome::Done);
        let best = done.unwrap_or(&outcomes[0]).clone();
        if has_room && is_task {
            self.require_success_of_party(step, &best);
        }
        Ok(best)
    }
}

/// Returns the request for a bill of `gross` cents. The action fills in the order.
fn request_for(gross: i64) -> Result<Value> {
    let input: Value = serde_json::from_str(&bills::input(gross))?;
    let fields = json!({"gross": input["gross"], "cost": input["cost"]});
    Ok(json!({"key": input["order"], "fields": fields}))
}
