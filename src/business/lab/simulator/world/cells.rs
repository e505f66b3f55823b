//! Compares every cell that the members keep with a recount of the fees.

use std::collections::BTreeMap;

use serde_json::Value;

use super::World;
use crate::Result;
use crate::findings::Symptom;
use crate::model::bills::FEES;
use crate::model::cells::{SEPARATOR, recount};

const TOTALS: &str = "_tables/total,";

impl World {
    /// The model must have seen the present fees.
    pub(super) async fn check_cells(&mut self) -> Result<()> {
        if !self.model.rulebook.has_cells {
            return Ok(());
        }

        let mut found = BTreeMap::new();
        let mut listing = self.observer.stored.list(TOTALS).await?;
        while let Some(entry) = listing.next().await? {
            let key = String::from_utf8_lossy(&entry.key[TOTALS.len()..]);
            if let Some((_, cell)) = key.split_once(',')
                && cell.contains(SEPARATOR)
            {
                found.insert(cell.to_owned(), entry.json::<Value>()?.unwrap_or_default());
            }
        }

        let expected = recount(self.model.bills.stored_under(FEES).map(|(_, fee)| fee));
        if found != expected {
            let detail = format!("the members have the cells {found:?} instead of {expected:?}");
            self.report_bills(Symptom::WrongFigure, &detail);
        }
        Ok(())
    }
}
