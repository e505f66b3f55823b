//! Compares an order's figures with the model in each way that people get them: up to a month, at a
//! past time, from a proof and in a desk's list.

use std::collections::BTreeMap;

use consortium_client::application::records::Moment;
use consortium_client::entries::{Figures, Month, ProvedTotals};
use consortium_client::{Neighbours, PagesFile, TrustRoot};

use super::World;
use crate::Result;
use crate::findings::{Fact, Symptom};
use crate::model::bills::ORDER;
use crate::plan::Company;

/// Fees are dated before it, in its year, after it and in a later year.
const MONTH: &str = "2027-01";

impl World {
    /// The model must have seen the bills and fees of the block at `height`, which is the newest.
    pub(super) async fn check_figures(&mut self, height: u64) -> Result<()> {
        if self.may_lack_costs() {
            return Ok(());
        }

        let reader = self.observer.readers[&Company::Bob].with_neighbours(Neighbours::Accepted);
        let month: Month = MONTH.parse()?;
        let present = self.expected_figures(None);
        let monthly = self.expected_figures(Some(MONTH));

        self.compare("now", &reader.totals(ORDER).await?, &present);
        self.compare(MONTH, &reader.totals_up_to(ORDER, month).await?, &monthly);
        let (_, file) = reader.prove_totals(ORDER.as_bytes(), Some(month)).await?;
        self.compare("in a proof", &self.verify(&file)?, &monthly);

        // A restore starts the heights again.
        let is_past_lost = self.model.has_happened(ORDER, Fact::Restored);
        let earlier = self.model.bills.past_figures.replace((height, present));
        if let Some((height, expected)) = earlier
            && !is_past_lost
        {
            let past = reader.at(Moment::Height(height));
            self.compare("in the past", &past.totals(ORDER).await?, &expected);
            let (_, file) = past.prove_totals(ORDER.as_bytes(), None).await?;
            self.compare("in a proof of the past", &self.verify(&file)?, &expected);
        }
        Ok(())
    }

    /// The desk of `company` must have caught up with the bills that the model has seen.
    pub(super) async fn check_figures_at_desk(&mut self, company: Company) -> Result<()> {
        if self.may_lack_costs() {
            return Ok(());
        }

        let path = "/v1/spaces/orders/records?sort=left";
        let list = self.offices[&company].desk().get(path).await?.body;

        let mut shown = Figures::new();
        for (name, value) in list["records"][0]["fields"]
            .as_object()
            .into_iter()
            .flatten()
        {
            shown.push((name.clone(), value.as_str().map(str::to_owned)));
        }
        let place = format!("at {company}'s desk");
        self.compare(&place, &shown, &self.expected_figures(None));
        Ok(())
    }

    fn expected_figures(&self, month: Option<&str>) -> BTreeMap<String, i64> {
        let has_cells = self.model.rulebook.has_cells;
        self.model.bills.public_figures(has_cells, month)
    }

    fn verify(&self, file: &PagesFile) -> Result<Figures> {
        let trust = TrustRoot::of(&self.ledger.genesis)?;
        let answers = PagesFile::from_json(&file.to_json())?.verify(&trust)?;
        let proved = ProvedTotals::of(&answers).ok_or("the file proves no totals")?;
        Ok(proved.figures)
    }

    /// Requires that `found` has each `expected` figure, which is in hundredths.
    fn compare(&mut self, place: &str, found: &Figures, expected: &BTreeMap<String, i64>) {
        for (name, hundredths) in expected {
            let digits = found.iter().find(|(own, _)| own == name);
            let number = digits.and_then(|(_, digits)| digits.as_ref()?.parse::<f64>().ok());
            if number.map(|number| (number * 100.0).round() as i64) != Some(*hundredths) {
                let detail =
                    format!("{name} {place} is {number:?} instead of {hundredths} hundredths");
                self.report_bills(Symptom::WrongFigure, &detail);
            }
        }
    }
}
