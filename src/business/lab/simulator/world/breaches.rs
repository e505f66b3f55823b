//! The oracle of breaches. Until an invoice in breach is corrected, no read, total, export, task or
//! copy gives its values to a party, and the other seller's invoices are not affected.
//!
//! The same checks require that a sum or an export which lacks an erased discount is refused.

use std::collections::BTreeSet;

use consortium_client::entries::Entry;
use serde_json::{Value, json};

use super::copies::CATCH_UP_TIME;
use super::ledger::POLL_PAUSE;
use super::observer::{object_of, view_of};
use super::{Outcome, World};
use crate::findings::{Fact, Symptom};
use crate::machines::Patience;
use crate::markers::Marker;
use crate::model::invoices::{BUYER, INVOICES, Invoice, SELLERS, Sums};
use crate::model::{Origin, View};
use crate::plan::{Company, Program};
use crate::{Result, markers};

/// What one of the buyer's programs shows of the invoices.
#[derive(Default)]
struct Shown {
    notes: BTreeSet<Marker>,
    /// How it differs from the model. It may still be catching up.
    difference: Option<String>,
}

impl World {
    pub(super) async fn check_invoices(&mut self) -> Result<()> {
        if !self.follows_invoices() {
            return Ok(());
        }

        for invoice in self.model.invoices.all() {
            self.check_reads_of(&invoice).await?;
        }
        for seller in SELLERS {
            if self.model.invoices.of(seller).next().is_some() {
                self.check_account(seller).await?;
            }
        }
        for program in [Program::Desk, Program::Follower, Program::Delivery] {
            if self.office(BUYER).is_current(program) {
                self.check_invoices_in(program).await?;
            }
        }
        Ok(())
    }

    async fn check_reads_of(&mut self, invoice: &Invoice) -> Result<()> {
        for party in [BUYER, invoice.seller] {
            let entry = self.observer.readers[&party].read(invoice.key()).await?;
            self.check_invoice_entry(invoice, &entry, &format!("a read by {party}"));
        }

        let mut history = self.observer.readers[&BUYER].history(invoice.key()).await?;
        while let Some(entry) = history.next().await? {
            self.require_undisputed("a history", &view_of(&entry).markers());
        }
        if !invoice.is_in_breach {
            return Ok(());
        }

        let line = format!("get {}", invoice.key());
        if self.ledger.run_as(BUYER, &line).await?.code == 0 {
            self.report_invoice(Symptom::BreachUsed, invoice, "`get` succeeds");
        }

        if self.office(BUYER).is_current(Program::Desk) {
            let newest = self.observer.newest(&invoice.key()).await?;
            let version = newest.map(|newest| newest.version);
            let request = json!({"key": invoice.name(), "version": version});
            let desk = self.offices[&BUYER].desk();
            if desk
                .perform("invoices/actions/pay", &request)
                .await?
                .outcome
                == Outcome::Done
            {
                self.report_invoice(Symptom::BreachUsed, invoice, "the desk pays it");
            }
        }
        Ok(())
    }

    fn check_invoice_entry(&mut self, invoice: &Invoice, entry: &Entry, source: &str) {
        let record = object_of(entry).map(Value::Object);
        let detail = format!("{source} gives {record:?} with {:?}", entry.breach);

        let symptom = match (invoice.is_in_breach, &record, &entry.breach) {
            (true, None, Some(_)) => return,
            (true, _, _) => Symptom::BreachUsed,
            (false, _, Some(_)) => Symptom::FalseBreach,
            (false, Some(record), None)
                if record["note"] == invoice.note.to_string()
                    && record["amount"] == invoice.amount =>
            {
                return;
            }
            (false, _, None) => Symptom::WrongAnswer,
        };
        self.report_invoice(symptom, invoice, &detail);
    }

    /// Checks the buyer's list, total and export of one seller's invoices.
    async fn check_account(&mut self, seller: Company) -> Result<()> {
        let reader = self.observer.readers[&BUYER].clone();
        let prefix = format!("{INVOICES}{seller}/");
        let sums = self.model.invoices.sums(seller);

        let mut listing = reader.list(&prefix).await?;
        let mut unlisted = Vec::from_iter(self.model.invoices.of(seller).cloned());
        while let Some(entry) = listing.next().await? {
            for invoice in unlisted.extract_if(.., |invoice| entry.key == invoice.key()) {
                self.check_invoice_entry(&invoice, &entry, "a list");
            }
        }
        for invoice in unlisted {
            self.report_invoice(Symptom::WrongAnswer, &invoice, "a list lacks it");
        }

        // A running sum must follow each breach and correction, as a recount does.
        let expected = sums.amount.map(|amount| amount.to_string());
        for reader in [reader.clone(), self.new_reader(BUYER)?] {
            let totals = reader.totals(format!("accounts/{seller}")).await?;
            if totals != [("owed".to_owned(), expected.clone())] {
                let detail = format!("{seller} is owed {totals:?} instead of {:?}", sums.amount);
                self.report_invoices(Symptom::WrongFigure, &detail);
            }
        }

        let export = self.ledger.export(BUYER, &prefix).await?;
        self.require_undisputed("an export", &markers::find(&export.stdout));
        let detail = format!("an export gives {}{}", export.stdout, export.stderr);
        match (export.code, sums.are_known()) {
            (0, false) => self.report_invoices(Symptom::PartialAnswer, &detail),
            (1.., true) => self.report_invoices(Symptom::Stuck, &detail),
            (0, true) | (1.., false) => {}
        }
        Ok(())
    }

    /// Waits until a program of the buyer agrees with the model.
    async fn check_invoices_in(&mut self, program: Program) -> Result<()> {
        let source = format!("{BUYER}'s {program}");
        let patience = Patience::new(CATCH_UP_TIME, POLL_PAUSE);

        // The first pause lets a delivery send what it must not, since it has nothing to wait for.
        let mut difference = None;
        while patience.pause().await {
            let shown = if program == Program::Desk {
                self.invoices_at_desk().await?
            } else if program == Program::Follower {
                self.invoices_in_follower()
            } else {
                self.invoices_in_delivery()
            };
            difference = shown.difference;
            if !self.require_undisputed(&source, &shown.notes) || difference.is_none() {
                return Ok(());
            }
        }

        let detail = format!("{source} has {}", difference.unwrap_or_default());
        self.report_invoices(Symptom::CopyDiffers, &detail);
        Ok(())
    }

    async fn invoices_at_desk(&self) -> Result<Shown> {
        let desk = self.offices[&BUYER].desk();
        let mut shown = Shown::default();

        for seller in SELLERS {
            let filter = format!("filter=account:eq:{seller}");
            let list = desk
                .get(&format!("/v1/spaces/invoices/records?{filter}"))
                .await?
                .body;
            let mut notes = BTreeSet::new();
            for record in list["records"].as_array().into_iter().flatten() {
                notes.extend(markers::find(record["fields"].to_string()));
            }

            let sum = |name: &str| list["totals"][name].as_str()?.parse().ok();
            let sums = Sums {
                amount: sum("amount"),
                discount: sum("discount"),
            };
            let expected = self.model.invoices.sums(seller);
            let sound = self
                .model
                .invoices
                .of(seller)
                .filter(|invoice| !invoice.is_in_breach);
            if sums != expected || notes != sound.map(|invoice| invoice.note).collect() {
                shown.difference = Some(format!("the list {list}, but the sums are {expected:?}"));
            }
            shown.notes.extend(notes);

            let (status, _) = desk
                .fetch(&format!("/v1/spaces/invoices/workbook?{filter}"))
                .await?;
            if (status == 200) != expected.are_known() {
                shown.difference = Some(format!("the status {status} for {seller}'s workbook"));
            }
        }

        let inbox = desk.get("/v1/inbox").await?.body;
        let items = inbox["items"].as_array().into_iter().flatten();
        let payments = items.filter(|item| item["space"] == "invoices" && item["action"] == "pay");
        let tasks = BTreeSet::from_iter(
            payments.filter_map(|item| item["key"].as_str().map(str::to_owned)),
        );
        if tasks != self.sound_invoices().iter().map(Invoice::name).collect() {
            shown.difference = Some(format!("the inbox {inbox}"));
        }
        Ok(shown)
    }

    fn invoices_in_follower(&self) -> Shown {
        let office = &self.offices[&BUYER];
        let mut shown = Shown::default();
        if !office.followed.iter().any(|prefix| prefix == INVOICES) {
            return shown;
        }

        let saved = office.follower_disk.saved();
        for invoice in self.model.invoices.all() {
            let view = saved.records.get(&invoice.key()).unwrap_or(&View::Absent);
            let is_right = if invoice.is_in_breach {
                *view == View::Hidden
            } else {
                view.markers().contains(&invoice.note)
            };
            if !is_right {
                shown.difference = Some(format!("{view:?} instead of {invoice:?}"));
            }
            shown.notes.extend(view.markers());
        }
        shown
    }

    fn invoices_in_delivery(&self) -> Shown {
        let inbox = self.offices[&BUYER].webhook.inbox();
        let mut missing = self.sound_invoices();
        missing.retain(|invoice| !inbox.markers.contains(&invoice.note));

        // After a restore, a delivery only tells its receiver to read all keys again.
        let is_excused = inbox.is_down || self.model.has_happened(INVOICES, Fact::Restored);
        let mut shown = Shown::default();
        if !missing.is_empty() && !is_excused {
            shown.difference = Some(format!("not sent {missing:?}"));
        }
        shown.notes.clone_from(&inbox.markers);
        shown
    }

    fn sound_invoices(&self) -> Vec<Invoice> {
        let mut invoices = self.model.invoices.all();
        invoices.retain(|invoice| !invoice.is_in_breach);
        invoices
    }

    /// Returns whether none of `notes` is from a version in breach, and reports it otherwise.
    fn require_undisputed(&mut self, source: &str, notes: &BTreeSet<Marker>) -> bool {
        let mut disputed = self.model.invoices.disputed_notes.iter();
        let Some(note) = disputed.find(|note| notes.contains(note)) else {
            return true;
        };

        let detail = format!("{source} has the note {note} of a version in breach");
        self.report_invoices(Symptom::BreachUsed, &detail);
        false
    }

    fn report_invoices(&mut self, symptom: Symptom, detail: &str) {
        self.model
            .report(symptom, INVOICES, &Origin::default(), detail);
    }
}
