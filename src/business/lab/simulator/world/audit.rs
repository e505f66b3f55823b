//! The checks that are too costly for every step: lists, histories, files, and further work.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use super::copies::Records;
use super::observer::{CONTROL, view_of};
use super::{Outcome, World};
use crate::Result;
use crate::findings::{Fact, Symptom};
use crate::machines::files;
use crate::machines::process::has_panicked;
use crate::markers;
use crate::model::{Origin, Place, View};
use crate::plan::{Company, Flag, Kind, Step, Via};

/// Members overwrite erased values in the background.
const ERASURE_TIME: Duration = Duration::from_secs(2);

impl World {
    pub(super) async fn audit(&mut self) -> Result<Outcome> {
        let height = self.observer.make_block().await?;
        if !self.search_traffic().await? {
            return Err("the control value was not found in the requests and blocks".into());
        }

        self.check_bills().await?;
        self.check_breaches().await?;
        self.check_export_of_bills().await?;
        self.check_invoices().await?;
        for &company in Company::ALL {
            let records = self.check_lists(company).await?;
            self.check_histories(company).await?;
            self.check_copies(company, &records, height).await?;
        }

        for file in files::below("logs") {
            let log = fs::read_to_string(&file)?;
            if has_panicked(&log) {
                return Err(format!("{}: {log}", file.display()).into());
            }
            self.model
                .search(Place::Log, &file.display().to_string(), log);
        }
        Ok(Outcome::Done)
    }

    /// Lists all spaces, and returns what the company sees of each record that the model has.
    async fn check_lists(&mut self, company: Company) -> Result<Records> {
        let reader = self.observer.readers[&company].clone();
        let mut listed = BTreeMap::new();
        for prefix in self.model.rulebook.prefixes().into_values() {
            let mut listing = reader.list(prefix).await?;
            while let Some(entry) = listing.next().await? {
                listed.insert(entry.key.clone(), entry);
            }
        }

        let mut records = Records::new();
        for key in self.model.keys() {
            let is_listed =
                self.model.is_in_rulebook(&key) && !self.model.has_happened(&key, Fact::Closing);
            let entry = match listed.remove(key.as_bytes()) {
                None if !is_listed => Some(reader.read(&key).await?),
                entry => entry,
            };

            match &entry {
                Some(entry) => self.check_entry(company, &key, entry),
                None => self.model.check_read(company, &key, &View::Absent),
            }

            // The company's programs have their own keys, so their copies can rightly show more.
            let view = entry.as_ref().map_or(View::Absent, view_of);
            if !self.awaits_access(company, &key, &view) {
                records.insert(key, view);
            }
        }
        Ok(records)
    }

    async fn check_histories(&mut self, company: Company) -> Result<()> {
        for key in self.model.keys() {
            let mut history = self.observer.readers[&company].history(&key).await?;
            let mut views = BTreeMap::new();
            while let Some(entry) = history.next().await? {
                views.extend(entry.version.map(|version| (version, view_of(&entry))));
            }
            self.model.check_history(company, &key, &views);
        }
        Ok(())
    }

    /// Checks that a party can still write and erase each record.
    pub(super) async fn check_that_work_goes_on(&mut self) -> Result<()> {
        for (key, history) in self.model.records.clone() {
            let record = history.record;
            if !self.model.is_in_rulebook(&key) {
                continue;
            }

            let mut steps = Vec::new();
            if let Some(eraser) = self.model.eraser(&key) {
                steps.push(Step::on(eraser, Kind::Forget, record));
            }
            if !self.model.has_happened(&key, Fact::Closing) {
                let holder = self.model.parties(&key).holder;
                let kind = if holder.is_some() {
                    Kind::Set
                } else {
                    Kind::Put
                };
                steps.push(Step::on(holder.unwrap_or(Company::Alice), kind, record));
            }

            for mut step in steps {
                step.arguments.via = Some(Via::Command);
                if step.kind == Kind::Put {
                    step.arguments.flags.insert(Flag::Rewrite);
                }
                let outcome = Box::pin(self.take(&step)).await?;
                if outcome != Outcome::Done {
                    let detail = format!("`{step}` gives {outcome:?}");
                    let mut origin = Origin::default();
                    if step.kind == Kind::Forget {
                        origin.facts.insert(Fact::Forget);
                    }
                    self.model.report(Symptom::Stuck, &key, &origin, &detail);
                }
            }
        }
        Ok(())
    }

    pub(super) async fn search_files(&mut self) -> Result<()> {
        self.observer.make_block().await?;
        tokio::time::sleep(ERASURE_TIME).await;

        for &company in Company::ALL {
            let mut has_control = false;
            for file in files::below(self.ledger.member_dir(company)) {
                // The member may have removed the file meanwhile.
                let found = markers::find(fs::read(&file).unwrap_or_default());
                has_control |= found.contains(&CONTROL);
                for marker in found {
                    self.model
                        .check_place(Place::MemberFile, &file.display().to_string(), marker);
                }
            }

            if !has_control {
                return Err(format!("the control value is in no file of {company}").into());
            }
        }
        Ok(())
    }
}
