//! The steps that write invoices, break their private rule, try to hide that, and correct it.

use consortium_client::application::records::{Operation, Transaction};
use serde_json::json;

use super::library::outcome_of;
use super::observer::object_of;
use super::outages::News;
use super::{Outcome, World};
use crate::Result;
use crate::findings::{Fact, Symptom};
use crate::model::Origin;
use crate::model::invoices::{BUYER, INVOICES, Invoice, LARGE_AMOUNT, SELLERS};
use crate::plan::{Company, Kind, Step, Via};

impl World {
    /// Returns whether the parties can read all invoices now. The model does not follow what a vote
    /// removes from them, or what a new identity key cannot read.
    pub(super) fn follows_invoices(&self) -> bool {
        let losses = [Fact::DataRemoved, Fact::IdentityReplaced];
        self.model.rulebook.has_invoices
            && self.are_keys_settled()
            && !losses
                .iter()
                .any(|fact| self.model.has_happened(INVOICES, *fact))
    }

    pub(super) async fn change_invoices(&mut self, step: &Step) -> Result<Outcome> {
        if !self.follows_invoices() {
            return Ok(Outcome::Skipped);
        }

        let company = step.company;
        let outcome = match (step.kind, self.model.invoices.last()) {
            (Kind::Invoice, _) if SELLERS.contains(&company) => self.write_invoice(step).await?,
            (Kind::Breach, _) if SELLERS.contains(&company) => self.breach(step).await?,
            (Kind::EditInvoice, Some(last)) => self.edit_invoice(step, last).await?,
            (Kind::ForgetInvoice, Some(last)) if last.has_party(company) => {
                self.forget_invoice(step, last).await?
            }
            (Kind::Remind, Some(last)) if last.has_party(company) => {
                self.remind(step, &last).await?
            }
            (Kind::CorrectInvoice, Some(last)) if last.has_party(company) => {
                self.correct_invoice(step, last).await?
            }
            _ => return Ok(Outcome::Skipped),
        };
        self.check_invoices().await?;
        Ok(outcome)
    }

    async fn write_invoice(&mut self, step: &Step) -> Result<Outcome> {
        let invoice = self.model.invoices.draft(step.company);
        self.open_account(step.company).await?;

        self.begin_outage(step).await?;
        let outcome = self.put_invoice(step, &invoice, "approved").await?;
        let sums = self.model.invoices.sums(invoice.seller);
        let news = News::of_invoice(&invoice, sums.amount);
        self.end_outage(step, &outcome, Some(news)).await?;
        Ok(outcome)
    }

    async fn open_account(&self, seller: Company) -> Result<()> {
        if self.model.invoices.of(seller).next().is_none() {
            let account = json!({"seller": seller.word(), "buyer": BUYER.word()});
            let client = self.new_client(seller)?;
            client
                .write(format!("accounts/{seller}"), account.to_string())
                .await?;
        }
        Ok(())
    }

    /// Writes a whole invoice that meets the rules.
    async fn put_invoice(
        &mut self,
        step: &Step,
        invoice: &Invoice,
        status: &str,
    ) -> Result<Outcome> {
        let client = self.new_client(step.company)?;
        let record = invoice.record(status).to_string();
        let outcome = outcome_of(client.write(invoice.key(), record).await);
        if self.is_done(step, invoice, &outcome) {
            self.model.invoices.store(invoice.clone());
        }
        Ok(outcome)
    }

    async fn breach(&mut self, step: &Step) -> Result<Outcome> {
        let mut invoice = self.model.invoices.draft(step.company);
        invoice.amount = LARGE_AMOUNT;
        self.open_account(step.company).await?;

        let outcome = self.put_invoice(step, &invoice, "new").await?;
        if outcome != Outcome::Done {
            return Ok(outcome);
        }
        self.force_status(step.company, invoice, "approved").await
    }

    /// Changes the ordinary fields of the stored record, which is all that the members can check.
    async fn force_status(
        &mut self,
        company: Company,
        mut invoice: Invoice,
        status: &str,
    ) -> Result<Outcome> {
        invoice.note = self.model.invoices.new_note();
        invoice.is_in_breach = true;

        let stored = self.observer.stored.read(invoice.key()).await?;
        let mut record = object_of(&stored).ok_or("an invoice has no stored record")?;
        record.insert("status".into(), status.into());
        record.insert("note".into(), invoice.note.to_string().into());

        let put = Transaction::default().put(invoice.key(), serde_json::to_string(&record)?);
        let outcome = self.submit(company, Operation::Transact(put)).await?;
        if outcome != Outcome::Done {
            return Err(format!("the members refuse a dishonest invoice: {outcome:?}").into());
        }
        self.model.invoices.store(invoice);
        Ok(outcome)
    }

    async fn edit_invoice(&mut self, step: &Step, mut invoice: Invoice) -> Result<Outcome> {
        if invoice.is_in_breach && step.arguments.via != Some(Via::Command) {
            return self.force_status(step.company, invoice, "new").await;
        }

        invoice.note = self.model.invoices.new_note();
        let line = format!("submit set {} note={}", invoice.key(), invoice.note);
        let outcome = Outcome::from(&self.ledger.run_as(step.company, &line).await?);

        let is_valid = invoice.has_party(step.company) && !invoice.is_in_breach;
        if outcome == Outcome::Done {
            self.model.invoices.store(invoice);
        } else if is_valid {
            self.report_refused_invoice(step, &invoice, &outcome);
        }
        Ok(outcome)
    }

    async fn forget_invoice(&mut self, step: &Step, mut invoice: Invoice) -> Result<Outcome> {
        if invoice.is_erased || invoice.discount.is_none() {
            return Ok(Outcome::Skipped);
        }

        let line = format!("forget {}", invoice.key());
        let outcome = Outcome::from(&self.ledger.run_as(step.company, &line).await?);
        if self.is_done(step, &invoice, &outcome) {
            invoice.is_erased = true;
            self.model.invoices.store(invoice);
        }
        Ok(outcome)
    }

    async fn remind(&mut self, step: &Step, invoice: &Invoice) -> Result<Outcome> {
        self.ids += 1;
        let key = format!("reminders/{}", self.ids);
        let client = self.new_client(step.company)?;
        let reminder = json!({"invoice": invoice.name()}).to_string();
        let outcome = outcome_of(client.write(key.clone(), reminder).await);

        let reminder = object_of(&client.read(&key).await?).unwrap_or_default();
        let detail = format!("`{step}` gives {outcome:?} and {reminder:?}");
        if invoice.is_in_breach {
            if outcome == Outcome::Done {
                self.report_invoice(Symptom::BreachUsed, invoice, &detail);
            }
        } else if self.is_done(step, invoice, &outcome)
            && reminder.get("fee") != Some(&json!(invoice.amount + 1))
        {
            self.report_invoice(Symptom::WrongFigure, invoice, &detail);
        }
        Ok(outcome)
    }

    async fn correct_invoice(&mut self, step: &Step, wrong: Invoice) -> Result<Outcome> {
        // After an erasure, a new discount would need a further option.
        let correction = Invoice {
            number: wrong.number,
            discount: None,
            is_erased: wrong.is_erased,
            ..self.model.invoices.draft(wrong.seller)
        };
        self.put_invoice(step, &correction, "approved").await
    }

    /// Returns whether a valid write has succeeded, and reports it otherwise.
    fn is_done(&mut self, step: &Step, invoice: &Invoice, outcome: &Outcome) -> bool {
        if *outcome != Outcome::Done {
            self.report_refused_invoice(step, invoice, outcome);
        }
        *outcome == Outcome::Done
    }

    fn report_refused_invoice(&mut self, step: &Step, invoice: &Invoice, outcome: &Outcome) {
        let detail = format!("`{step}` gives {outcome:?}");
        self.report_invoice(Symptom::ValidRefused, invoice, &detail);
    }

    pub(super) fn report_invoice(&mut self, symptom: Symptom, invoice: &Invoice, detail: &str) {
        self.model
            .report(symptom, &invoice.key(), &Origin::default(), detail);
    }
}
