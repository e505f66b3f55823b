//! A ledger's life: rulebooks, closings, votes, new keys, upgrades, restores and time.

use std::fs;
use std::time::Duration;

use consortium_client::Keystore;
use tokio::time::Instant;

use super::ledger::{APP, POLL_PAUSE, START_TIME_MAX, home};
use super::observer::Observer;
use super::{Outcome, World};
use crate::Result;
use crate::findings::{Fact, Symptom};
use crate::machines::Patience;
use crate::model::{Origin, Rulebook};
use crate::plan::{Company, Flag, Kind, Program, Span, Step};

/// The clients' caches expire within this time, and every job makes a round.
const SETTLING_TIME: Duration = Duration::from_secs(6);
const DAY: Duration = Duration::from_hours(24);

impl World {
    pub(super) async fn revise(&mut self, step: &Step) -> Result<Outcome> {
        let mut rulebook = self.model.rulebook.clone();
        rulebook.apply(&step.arguments);
        self.propose_rulebook(step, rulebook).await
    }

    pub(super) async fn propose_rulebook(
        &mut self,
        step: &Step,
        rulebook: Rulebook,
    ) -> Result<Outcome> {
        if rulebook == self.model.rulebook {
            return Ok(Outcome::Skipped);
        }
        fs::write("draft.toml", rulebook.to_string())?;

        let mut preview = None;
        if step.has(Flag::Preview) {
            preview = Some(
                self.ledger
                    .run(step.company, "rulebook plan draft.toml")
                    .await?,
            );
        }
        let line = format!("rulebook propose draft.toml --as {}", step.company);
        let output = self.ledger.run_procedure(step, step.company, &line).await?;
        // A plan has no signer, so it cannot know which keys the proposer has still to accept.
        let mut unaccepted = self.office(step.company).unaccepted.values();
        let needs_acceptance = unaccepted.any(|key| output.stderr.contains(key));
        if let Some(preview) = preview
            && preview.code != output.code
            && !(preview.code == 0 && needs_acceptance)
        {
            let detail = format!(
                "the plan gave {:?}, and proposing {:?}",
                Outcome::from(&preview),
                Outcome::from(&output)
            );
            self.model.report(
                Symptom::PreviewDiffers,
                "rulebook",
                &Origin::default(),
                &detail,
            );
        }
        if output.code != 0 {
            return Ok(Outcome::from(&output));
        }

        fs::rename("draft.toml", "proposed.toml")?;
        self.model.proposed = Some(rulebook);
        self.model.approvers = [step.company].into();
        self.note_adoption(&output.json());
        if step.has(Flag::Everybody) {
            return self.approve_rulebook(step).await;
        }
        Ok(Outcome::Done)
    }

    pub(super) async fn approve_rulebook(&mut self, step: &Step) -> Result<Outcome> {
        let mut outcome = Outcome::Skipped;
        for company in step.companies() {
            if self.model.proposed.is_none() || self.model.approvers.contains(&company) {
                continue;
            }

            let line = format!("rulebook approve proposed.toml --as {company}");
            let output = self.ledger.run_procedure(step, company, &line).await?;
            outcome = Outcome::from(&output);
            if outcome == Outcome::Done {
                self.model.approvers.insert(company);
                self.note_adoption(&output.json());
            }
        }
        Ok(outcome)
    }

    fn note_adoption(&mut self, answer: &serde_json::Value) {
        if answer["state"] == "in_effect"
            && let Some(rulebook) = self.model.proposed.take()
        {
            if !self.model.rulebook.spaces.is_empty() {
                self.revised_at = Some(Instant::now());
            }
            self.model.adopt(rulebook);
        }
    }

    pub(super) async fn reject_rulebook(&mut self, step: &Step) -> Result<Outcome> {
        if self.model.proposed.take().is_none() {
            return Ok(Outcome::Skipped);
        }
        let output = self
            .ledger
            .run_as(step.company, "rulebook reject proposed.toml")
            .await?;
        Ok(Outcome::from(&output))
    }

    pub(super) async fn remove_data(&mut self, step: &Step) -> Result<Outcome> {
        let Some(account) = step.arguments.with else {
            return Ok(Outcome::Skipped);
        };

        let mut outcome = Outcome::Skipped;
        for company in step.companies() {
            let output = self
                .ledger
                .run_as(company, &format!("quota remove-data {account}"))
                .await?;
            outcome = Outcome::from(&output);
            self.ballot = output.json()["ballot"].as_str().map(str::to_owned);
            if output.json()["result"] == "done" {
                self.finish_removal(account).await?;
                break;
            }
        }
        Ok(outcome)
    }

    async fn finish_removal(&mut self, account: Company) -> Result<()> {
        self.ballot = None;
        for line in [
            "quota finish",
            "reading-key announce",
            &format!("client readers --add {APP}"),
        ] {
            self.ledger.run_as(account, line).await?.success()?;
        }
        tokio::time::sleep(SETTLING_TIME).await;

        // Every space has several writers, so from format 7 all oracles apply as before the vote.
        if self.ledger.is_upgraded().await? {
            self.model.note(Fact::AgreementsRemoved);
            return self.check_bills().await;
        }

        self.model.note(Fact::DataRemoved);
        for key in self.model.keys() {
            if let Some(newest) = self.observer.newest(&key).await? {
                self.model
                    .removed_data(account, &key, newest.version, newest.is_absent);
            }
        }
        self.check_bills().await
    }

    pub(super) async fn reject_ballot(&mut self, step: &Step) -> Result<Outcome> {
        let Some(ballot) = self.ballot.take() else {
            return Ok(Outcome::Skipped);
        };
        let output = self
            .ledger
            .run(step.company, &format!("ballot reject {ballot}"))
            .await?;
        Ok(Outcome::from(&output))
    }

    pub(super) async fn replace_key(&mut self, step: &Step) -> Result<Outcome> {
        let company = step.company;
        let is_identity = step.kind == Kind::ReplaceIdentity;
        let line = if is_identity {
            "member identity".into()
        } else {
            format!("client replace {APP} --as {company}")
        };
        let output = self.ledger.run_procedure(step, company, &line).await?;

        let (name, key) = if is_identity {
            self.ledger.until_ready().await?;
            self.model.note(Fact::IdentityReplaced);
            self.model.approvers.clear();

            self.restart_reader(company)?;
            (company.to_string(), self.ledger.identity(company)?)
        } else {
            self.model.note(Fact::KeyReplaced);
            let office = self.office(company);
            office.outdated = office.installed.clone();
            office.outdated.remove(&Program::Archive);
            (
                format!("{company}/{APP}"),
                Keystore::at(home(company)).key(APP)?,
            )
        };

        for office in self.offices.values_mut() {
            office
                .unaccepted
                .insert(name.clone(), key.public().to_string());
        }
        Ok(Outcome::from(&output))
    }

    /// Recreates the observer's client for `company`, with its current key and empty caches.
    fn restart_reader(&mut self, company: Company) -> Result<()> {
        let reader = self.observer.readers[&company].read_as(self.ledger.identity(company)?);
        self.observer.readers.insert(company, reader);
        Ok(())
    }

    pub(super) async fn accept_keys(&mut self, companies: &[Company]) -> Result<Outcome> {
        let mut outcome = Outcome::Skipped;
        for &company in companies {
            for (name, key) in self.office(company).unaccepted.clone() {
                let output = self
                    .ledger
                    .run_as(company, &format!("client accept {name} {key}"))
                    .await?;
                if output.code == 0 {
                    self.office(company).unaccepted.remove(&name);

                    // A reader remembers for some seconds that the owner has granted it nothing.
                    let partner = Company::ALL.iter().find(|partner| partner.word() == name);
                    if let (Company::Alice, Some(&partner)) = (company, partner) {
                        self.restart_reader(partner)?;
                    }
                }
                if !matches!(outcome, Outcome::Refused(_)) {
                    outcome = Outcome::from(&output);
                }
                self.model.note(Fact::KeyAccepted);
                self.key_accepted_at = Some(Instant::now());
            }
        }
        Ok(outcome)
    }

    /// Returns whether every company has accepted all new keys, and its programs have noticed that.
    pub(super) fn are_keys_settled(&self) -> bool {
        let mut offices = self.offices.values();
        offices.all(|office| office.unaccepted.is_empty())
            && self
                .key_accepted_at
                .is_none_or(|at| at.elapsed() >= SETTLING_TIME)
    }

    pub(super) async fn upgrade(&mut self, step: &Step) -> Result<Outcome> {
        // The successor of a restored ledger already has the newest format.
        if self.ledger.is_upgraded().await? {
            return Ok(Outcome::Skipped);
        }
        for company in step.companies() {
            let output = self.ledger.run(company, "upgrade consent").await?;
            output.success()?;
        }

        let patience = Patience::new(START_TIME_MAX, POLL_PAUSE);
        while step.has(Flag::Everybody) && !self.ledger.is_upgraded().await? {
            if !patience.pause().await {
                return Err("all members have consented, but the format does not change".into());
            }
        }
        Ok(Outcome::Done)
    }

    pub(super) async fn restore(&mut self, keeper: Company) -> Result<Outcome> {
        // The archive is to lose nothing, so its member must have received all values.
        tokio::time::sleep(SETTLING_TIME).await;
        self.offices
            .values_mut()
            .for_each(|office| office.prepare_for_restore());

        self.ledger.restore(keeper).await?;
        self.observer = Observer::new(&self.ledger)?;
        self.model.note(Fact::Restored);
        self.ballot = None;
        self.restart_programs().await?;
        Ok(Outcome::Done)
    }

    pub(super) async fn wait(&mut self, step: &Step) -> Result<Outcome> {
        // Members stop if their clocks jump by more than 60 days between two blocks.
        let jumps = match step.arguments.span.unwrap_or(Span::Seconds) {
            _ if self.settings.is_real => Vec::new(),
            Span::Seconds => Vec::new(),
            Span::Minutes => vec![Duration::from_mins(20)],
            Span::Days => vec![2 * DAY; 2],
            Span::Months => vec![50 * DAY; 2],
        };

        for jump in jumps {
            consortium_kernel::suspend(jump);
            self.observer.make_block().await?;
            if jump > DAY {
                if !self.ledger.is_upgraded().await? {
                    self.forgotten_requests = self.requests.len();
                }
                self.model.note(Fact::DaysPassed);
                self.model.approvers.clear();
            }
        }
        tokio::time::sleep(SETTLING_TIME).await;
        Ok(Outcome::Done)
    }

    async fn restart_programs(&mut self) -> Result<()> {
        for &company in Company::ALL {
            for program in self.office(company).installed.clone() {
                if !self.office(company).is_current(program) {
                    self.start(company, program).await?;
                }
            }
        }
        Ok(())
    }

    /// Does what the manual asks of the operators after the steps so far.
    pub(super) async fn end_faults(&mut self) -> Result<()> {
        if self.accept_keys(Company::ALL).await? != Outcome::Skipped {
            tokio::time::sleep(SETTLING_TIME).await;
        }
        self.restart_programs().await
    }
}
