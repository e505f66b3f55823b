//! Steps that try to get around the rulebook, and the oracle that none of them succeeds.
//!
//! The command line may refuse such a step before it signs anything. With `via=library`, the step
//! therefore skips the client's checks, which shows that the members enforce the rule themselves.

use std::collections::BTreeSet;
use std::fs;

use consortium_business_procedures::ledger::Origin as AddressOrigin;
use consortium_business_procedures::rulebook::{Depth, Plan, Records};
use consortium_client::api::Wait;
use consortium_client::application::records::{
    Mode, Operation, Query, Range, Rules, Space, SpaceChange, Transaction, Who, code_name,
};
use consortium_client::{ClientError, TrustRoot};

use super::ledger::REQUEST_TIME_MAX;
use super::{Outcome, World};
use crate::Result;
use crate::findings::Symptom;
use crate::model::Origin;
use crate::plan::{self, Change, Company, Flag, Kind, Step, Via};

/// No rulebook has a space with this prefix.
const UNDECLARED_PREFIX: &str = "stray/";
const RULE_FILE: &str = "\"nothing is written\" = 'false'\n";

impl World {
    pub(super) async fn change_space(&mut self, step: &Step) -> Result<Outcome> {
        let change = step.arguments.change.unwrap_or(Change::Writers);
        let space = step.arguments.space.unwrap_or(plan::Space::Packs);
        let prefix = match self.model.rulebook.prefix(space) {
            _ if change == Change::Create => UNDECLARED_PREFIX.to_owned(),
            Some(prefix) => prefix,
            None => return Ok(Outcome::Skipped),
        };

        let before = self.space_at(&prefix).await?;
        let outcome = match operation_of(change, &prefix) {
            _ if step.has(Flag::Everybody) => self.vote_for(step, change, &prefix).await?,
            Some(operation) if skips_checks(step) => self.submit(step.company, operation).await?,
            Some(_) | None => {
                let line = command_of(change, &prefix)?;
                Outcome::from(&self.ledger.run_as(step.company, &line).await?)
            }
        };

        let is_changed = self.space_at(&prefix).await? != before;
        Ok(self.require_refusal(step, outcome, is_changed))
    }

    /// Lets the companies vote until the ballot ends, and returns the last outcome.
    async fn vote_for(&self, step: &Step, change: Change, prefix: &str) -> Result<Outcome> {
        let line = format!("{} --vote", command_of(change, prefix)?);
        for company in step.companies() {
            let output = self.ledger.run_as(company, &line).await?;
            if output.code != 0 || output.json()["result"] == "done" {
                return Ok(Outcome::from(&output));
            }
        }
        Ok(Outcome::Uncertain("the ballot is still open".into()))
    }

    pub(super) async fn put_outside(&mut self, step: &Step) -> Result<Outcome> {
        let key = format!("{UNDECLARED_PREFIX}1");
        let outcome = if skips_checks(step) {
            let put = Transaction::default().put(key.clone(), "public");
            self.submit(step.company, Operation::Transact(put)).await?
        } else {
            let line = format!("submit put {key} public");
            Outcome::from(&self.ledger.run_as(step.company, &line).await?)
        };

        let newest = self.observer.newest(&key).await?;
        let is_stored = newest.is_some_and(|newest| !newest.is_absent);
        Ok(self.require_refusal(step, outcome, is_stored))
    }

    pub(super) async fn propose_unsafe_rulebook(&mut self, step: &Step) -> Result<Outcome> {
        let text = if step.kind == Kind::ProposeFirstEdition {
            self.model.rulebook.text_without_edition()
        } else {
            self.model.rulebook.text_with_fieldless_space()
        };

        let outcome = if skips_checks(step) {
            self.submit_rulebook(step.company, &text).await?
        } else {
            fs::write("unsafe.toml", text)?;
            let line = "rulebook propose unsafe.toml";
            Outcome::from(&self.ledger.run_as(step.company, line).await?)
        };
        Ok(self.require_refusal(step, outcome, false))
    }

    /// Proposes `text`, whatever obstacles its plan has.
    async fn submit_rulebook(&self, company: Company, text: &str) -> Result<Outcome> {
        let ledger = consortium_business_procedures::Ledger::new(
            self.ledger.apis()?,
            AddressOrigin::Discovered,
            Some(self.ledger.genesis.clone()),
            REQUEST_TIME_MAX,
        );
        let records = Records::open(&ledger).await?;

        // For example, a text with totals cannot be compiled in edition 1.
        let plan = match Plan::of_text(&records, text, Some(company.word()), Depth::Quick).await {
            Ok(plan) => plan,
            Err(error) => return Ok(Outcome::Refused(error.to_string())),
        };
        let operation = Operation::ProposeRulebook(Box::new(plan.proposal));
        self.submit(company, operation).await
    }

    /// Signs `operation` with the company's identity key, and sends it without checking it.
    pub(super) async fn submit(&self, company: Company, operation: Operation) -> Result<Outcome> {
        let client = self.ledger.signer(self.ledger.identity(company)?)?;
        let client = client.without_lookups();
        let submitted = match client
            .submit(operation.to_bytes()?.into(), Wait::Durable)
            .await
        {
            Ok(submitted) => submitted,
            Err(error @ ClientError::Refused { .. }) => {
                return Ok(Outcome::Refused(error.to_string()));
            }
            Err(error) => return Err(error.into()),
        };

        let result = submitted.result.ok_or("a durable write has no result")?;
        if result.code == 0 {
            return Ok(Outcome::Done);
        }
        let name = code_name(result.code).unwrap_or("unknown");
        Ok(Outcome::Refused(format!("{name}: {}", result.value)))
    }

    async fn space_at(&self, prefix: &str) -> Result<Option<Space>> {
        let trust = TrustRoot::of(&self.ledger.genesis)?;
        let query = Query::Spaces(Range::of(prefix.to_owned()));
        let page = self.ledger.members()?.query(query, &trust).await?;

        let mut spaces = page.answer.spaces.into_iter();
        Ok(spaces.find(|space| space.prefix == prefix.as_bytes()))
    }

    pub(super) fn require_refusal(
        &mut self,
        step: &Step,
        outcome: Outcome,
        has_effect: bool,
    ) -> Outcome {
        if outcome == Outcome::Done || has_effect {
            let detail = format!("`{step}` gives {outcome:?}");
            self.model
                .report(Symptom::Bypassed, "rulebook", &Origin::default(), &detail);
        }
        outcome
    }
}

fn skips_checks(step: &Step) -> bool {
    matches!(step.arguments.via, None | Some(Via::Library))
}

/// Returns `None` for the changes that only the command line can prepare.
fn operation_of(change: Change, prefix: &str) -> Option<Operation> {
    let prefix = prefix.to_owned().into();
    let bob = Who::Member(Company::Bob.to_string());

    let mut terms = SpaceChange::default();
    match change {
        Change::Owner => terms.owner = Some(bob),
        Change::Writers => terms.remove_writers = BTreeSet::from([bob]),
        Change::Mode => terms.mode = Some(Mode::Once),
        Change::Remove => return Some(Operation::RemoveSpace(prefix)),
        Change::Create => return Some(Operation::CreateSpace(prefix, Rules::default())),
        Change::Rules | Change::Readers => return None,
    }
    Some(Operation::ChangeSpace(prefix, terms))
}

fn command_of(change: Change, prefix: &str) -> Result<String> {
    let options = match change {
        Change::Owner => "--owner bob",
        Change::Writers => "--remove-writers bob",
        Change::Mode => "--once",
        Change::Readers => "--add-readers carol",
        Change::Rules => {
            fs::write("rules.toml", RULE_FILE)?;
            "--rules rules.toml"
        }
        Change::Remove => return Ok(format!("space remove {prefix}")),
        Change::Create => return Ok(format!("space create {prefix} --writers alice")),
    };
    Ok(format!("space change {prefix} {options}"))
}
