//! The oracle of disclosure: an auditor finds that an honest write meets all its private rules.

use consortium_client::Neighbours;

use super::{Outcome, World};
use crate::Result;
use crate::findings::{Fact, Symptom};
use crate::model::Origin;
use crate::model::bills::{BILLS, ORDER};
use crate::plan::Company;

impl World {
    /// Discloses the last bill, whose rule reads the private costs of all earlier ones.
    pub(super) async fn disclose_bill(&mut self, company: Company) -> Result<Outcome> {
        let last = self.model.bills.stored_under(BILLS).last();
        let Some(key) = last.map(|(key, _)| key.clone()) else {
            return Ok(Outcome::Skipped);
        };

        // A closing is no excuse while a member serves the book, so that a reader gets the total.
        let totals = self.new_reader(company)?.totals(ORDER).await?;
        let may_be_lost = self.model.has_happened(ORDER, Fact::DataRemoved)
            || totals.into_iter().any(|(_, figure)| figure.is_none());
        self.check_disclosure(company, &key, may_be_lost).await
    }

    /// Verifies a proof of `key` offline. If an input `may_be_lost`, a rule may remain unchecked.
    pub(super) async fn check_disclosure(
        &mut self,
        company: Company,
        key: &str,
        may_be_lost: bool,
    ) -> Result<Outcome> {
        let mut line = format!("disclose {key} --with-inputs --proof audit.proof");
        if self.neighbours == Neighbours::Accepted {
            line += " --with-neighbours";
        }

        let mut output = self.ledger.run_as(company, &line).await?;
        if output.code == 0 {
            let genesis = self.ledger.genesis_file();
            let line = format!("verify --genesis {genesis} --proof audit.proof");
            output = self.ledger.run_locally(company, &line).await?;
        }

        let report = output.json();
        let record = &report["proof"]["record"];
        let mut rules = record["rules"].as_array().cloned().unwrap_or_default();

        // Nobody can check the type of an erased value.
        rules.retain(|rule| rule["message"] != "contact must be text");
        let are_met = !rules.is_empty() && rules.iter().all(|rule| rule["result"] == "met");
        if output.code == 0 && are_met {
            return Ok(Outcome::Done);
        }

        let detail = format!("an auditor gets {} {}", record["rules"], output.error());
        if record["breach"] == true {
            self.model
                .report(Symptom::FalseBreach, key, &Origin::default(), &detail);
        } else if !may_be_lost {
            self.model
                .report(Symptom::Uncheckable, key, &Origin::default(), &detail);
        }
        Ok(Outcome::Refused(detail))
    }
}
