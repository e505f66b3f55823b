//! The oracle of the bills' sums and exports: each is exact, or is refused.

use std::time::Duration;

use super::copies::CATCH_UP_TIME;
use super::ledger::APP;
use super::{Outcome, World};
use crate::Result;
use crate::findings::Symptom;
use crate::machines::Patience;
use crate::model::bills::{BILLS, Sums};
use crate::plan::{Company, Step, Via};

/// Partners may encrypt for a removed key for ten seconds.
const REMOVAL_TIME: Duration = Duration::from_secs(11);
const POLL_PAUSE: Duration = Duration::from_millis(500);

impl World {
    /// Succeeds only if the desk has really lacked a cost, so that a saved plan can rely on that.
    pub(super) async fn hide_bill(&mut self, step: &Step) -> Result<Outcome> {
        if !self.model.rulebook.has_totals {
            return Ok(Outcome::Skipped);
        }
        let reader = step.arguments.with.unwrap_or(Company::Bob);
        self.prepare(reader, Via::Desk).await?;

        let line = format!("client readers --remove {APP}");
        self.ledger.run_as(reader, &line).await?.success()?;
        tokio::time::sleep(REMOVAL_TIME).await;
        let outcome = self.bill(step).await?;
        let sums = self.check_sums(reader).await?;

        let line = format!("client readers --add {APP}");
        self.ledger.run_as(reader, &line).await?.success()?;
        tokio::time::sleep(REMOVAL_TIME).await;
        self.check_sums(reader).await?;

        if outcome == Outcome::Done && sums != Sums::LeftOut {
            return Ok(Outcome::Refused("the desk has not lacked the cost".into()));
        }
        Ok(outcome)
    }

    /// Requires that an export which succeeds has all bills, including the closed ones.
    pub(super) async fn check_export_of_bills(&mut self) -> Result<()> {
        if !self.model.rulebook.has_totals {
            return Ok(());
        }

        let export = self.ledger.export(Company::Alice, BILLS).await?;
        let mut missing = self.model.bills.figures();
        missing.retain(|figure| !export.stdout.contains(figure));
        if export.code == 0 && !missing.is_empty() {
            let detail = format!("an export succeeds without {missing:?}: {}", export.stdout);
            self.report_bills(Symptom::PartialAnswer, &detail);
        }
        Ok(())
    }

    /// Waits until the desk of a party has all bills, and judges its sums at that moment.
    pub(super) async fn check_sums(&mut self, party: Company) -> Result<Sums> {
        let patience = Patience::new(CATCH_UP_TIME, POLL_PAUSE);
        loop {
            let desk = self.offices[&party].desk();
            let list = desk.get("/v1/spaces/bills/records").await?.body;
            let sums = self.model.bills.judge_sums(&list);
            let symptom = match sums {
                Sums::Exact | Sums::LeftOut => return Ok(sums),
                Sums::OtherBills if patience.pause().await => continue,
                Sums::OtherBills => Symptom::CopyDiffers,
                Sums::Wrong => Symptom::WrongFigure,
            };
            self.report_bills(symptom, &format!("{party}'s desk has wrong sums in {list}"));
            return Ok(sums);
        }
    }
}
