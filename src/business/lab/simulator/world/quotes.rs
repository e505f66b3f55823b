//! Imports quotes with lines, and checks their private rule after changes and erasures.

use std::fs;

use super::observer::object_of;
use super::{Outcome, World};
use crate::Result;
use crate::findings::{Fact, Symptom};
use crate::model::Origin;
use crate::model::quotes::{self, CONTACT, FIRST_DEPOSIT, QUOTES, Quote};
use crate::plan::{Company, Flag, Kind, Sheet, Step};

const READING_OPTIONS: &str = "--lines items --rename price=rate --locale en-GB";

impl World {
    pub(super) async fn import_quote(&mut self, step: &Step) -> Result<Outcome> {
        if !self.model.rulebook.has_quotes {
            return Ok(Outcome::Skipped);
        }
        self.ids += 1;
        let number = self.ids;
        let key = format!("{QUOTES}{number}");

        let outcome = self.send_quote(step, number, &key).await?;
        let entry = self.observer.stored.read(&key).await?;
        let items = object_of(&entry).and_then(|mut record| record.remove("items"));
        let symptom = match (&items, &outcome) {
            (Some(items), _) if *items != quotes::items(number) => Some(Symptom::WrongImport),
            (Some(_), Outcome::Refused(_)) => Some(Symptom::EffectDenied),
            (None, Outcome::Done) => Some(Symptom::AcknowledgedInVain),
            _ => None,
        };
        if let Some(symptom) = symptom {
            let detail = format!("`{step}` gives {outcome:?} and the lines {items:?}");
            self.model
                .report(symptom, &key, &Origin::default(), &detail);
        }

        if outcome == Outcome::Done {
            self.model.quote = Some(Quote {
                key,
                deposit: FIRST_DEPOSIT,
                is_erased: false,
                origin: self.model.origin([]),
            });
        }
        Ok(outcome)
    }

    /// Runs the import, and lets the partner accept it if the step has one.
    async fn send_quote(&mut self, step: &Step, number: usize, key: &str) -> Result<Outcome> {
        let mut command = format!(
            "import quote.csv --prefix {QUOTES} --constant number={number} \
             --constant deposit={FIRST_DEPOSIT} --constant contact={CONTACT}"
        );
        if let Some(partner) = step.arguments.with {
            command += &format!(" --with {partner}");
        }

        let sheet = step.arguments.sheet.unwrap_or(Sheet::Plain);
        let skipping = match sheet {
            _ if step.has(Flag::SavedLayout) => "--skip-like 7",
            Sheet::Total => "--skip 7",
            Sheet::Subtotals => "--skip-like 5 --skip 9",
            Sheet::Plain
            | Sheet::TaxedTotal
            | Sheet::UnnamedTotal
            | Sheet::TotalFirst
            | Sheet::AboveHeader
            | Sheet::TwoPages => "--totals skip",
        };
        let mut line = format!("{command} {READING_OPTIONS} {skipping}");
        if step.has(Flag::SavedLayout) {
            fs::write("quote.csv", quotes::file(number + 1, Sheet::Total))?;
            let saving = format!("{line} --dry-run --save-layout quote.toml");
            let output = self.ledger.run_as(step.company, &saving).await?;
            if output.code != 0 {
                return Ok(Outcome::from(&output));
            }
            line = format!("{command} --layout quote.toml");
        }

        fs::write("quote.csv", quotes::file(number, sheet))?;
        let output = self.ledger.run_as(step.company, &line).await?;
        let (Some(partner), 0) = (step.arguments.with, output.code) else {
            return Ok(Outcome::from(&output));
        };

        if object_of(&self.observer.stored.read(key).await?).is_some() {
            let detail = "an import has executed without its acceptance";
            self.model
                .report(Symptom::WrongImport, key, &Origin::default(), detail);
        }
        let proposal = output.json();
        let id = proposal["id"].as_str().ok_or("a proposal has no id")?;
        let line = format!("agreement accept {id}");
        Ok(Outcome::from(&self.ledger.run_as(partner, &line).await?))
    }

    pub(super) async fn change_quote(&mut self, step: &Step) -> Result<Outcome> {
        let Some(mut quote) = self.model.quote.clone() else {
            return Ok(Outcome::Skipped);
        };

        let line = if step.kind == Kind::ForgetQuote {
            quote.is_erased = true;
            format!("forget {}", quote.key)
        } else {
            quote.deposit -= 1;
            format!("submit set {} deposit:={}", quote.key, quote.deposit)
        };
        let outcome = Outcome::from(&self.ledger.run_as(step.company, &line).await?);
        if outcome == Outcome::Done {
            self.check_quote(step.company, &quote).await?;
            self.model.quote = Some(quote);
        }
        Ok(outcome)
    }

    /// Requires that both a reader and an auditor can check the rule, with or without the contact.
    async fn check_quote(&mut self, company: Company, quote: &Quote) -> Result<()> {
        let Quote { key, origin, .. } = quote;
        let entry = self.observer.readers[&company].read(key).await?;
        let record = object_of(&entry).unwrap_or_default();
        if quote.is_erased && record.contains_key("contact") {
            self.model
                .report(Symptom::Returned, key, origin, "it still has its contact");
        }

        // A ballot can remove the deposit or its history.
        let may_be_lost = self
            .model
            .events_since(key, origin)
            .contains(&Fact::DataRemoved);
        let is_intact = record.get("deposit") == Some(&quote.deposit.into());
        if !may_be_lost && (!is_intact || entry.breach.is_some()) {
            let detail = format!("{company} reads {record:?} with {:?}", entry.breach);
            self.model
                .report(Symptom::Uncheckable, key, origin, &detail);
        }
        self.check_disclosure(company, key, may_be_lost).await?;
        Ok(())
    }
}
