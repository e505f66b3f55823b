//! Closings, with a hostile consenter, and the oracles that the jobs finish them and that they
//! change no answer.

use std::time::Duration;

use consortium::application::records::{FieldSpace, LIMIT_MAX, Operation, Phase, Query, Range};
use consortium_client::TrustRoot;
use consortium_client::api::Wait;
use consortium_client::entries::Entry;

use super::ledger::archive;
use super::observer::view_of;
use super::{Outcome, World};
use crate::Result;
use crate::findings::{Fact, Symptom};
use crate::model::Origin;
use crate::plan::{Company, Flag, Kind, Program, Step, Via};

const POLL_PAUSE: Duration = Duration::from_secs(3);
/// The jobs get two minutes, in which they can repeat a failed copy several times.
const POLLS_MAX: usize = 40;

/// Returns the longest prefix of `key` that ends with a slash.
pub(super) fn folder_of(key: &str) -> Option<String> {
    let (folder, _) = key.rsplit_once('/')?;
    Some(format!("{folder}/"))
}

impl World {
    pub(super) async fn close(&mut self, step: &Step) -> Result<Outcome> {
        let record = step.record();
        let Some(key) = self.model.key(record) else {
            return Ok(Outcome::Skipped);
        };
        if !record.number.word().contains('/') {
            return self.close_inside_a_segment(step, &key).await;
        }
        let prefix = folder_of(&key).ok_or("a nested key must have a folder")?;

        // A prefix without records is probably mistyped, and no partner would be asked about it.
        let has_records = self.model.keys().iter().any(|key| key.starts_with(&prefix));
        let must_be_refused = step.kind == Kind::Close
            && self.model.is_in_rulebook(&prefix)
            && !self.model.has_happened(&prefix, Fact::Closing)
            && !has_records;

        self.model.note_under(&prefix, Fact::Closing);
        if step.has(Flag::Tamper) {
            Box::pin(self.tamper(step, &key, &prefix)).await?;
        }

        let outcome = self.close_prefix(step, &prefix).await?;
        if must_be_refused && outcome == Outcome::Done {
            let detail = "it was closed, although it has never had a record";
            self.model
                .report(Symptom::EmptyClosing, &prefix, &Origin::default(), detail);
        }
        Ok(outcome)
    }

    /// Asks for the closing of `1`, which would take `10` too, without the checks of a client.
    async fn close_inside_a_segment(&mut self, step: &Step, key: &str) -> Result<Outcome> {
        let close = Operation::Close(key.to_owned().into());
        if !self.submit_unchecked(step.company, &close).await? {
            return Ok(Outcome::Refused("the prefix ends inside a segment".into()));
        }

        let detail = "the members accept a closing that ends inside a segment";
        self.model
            .report(Symptom::UnagreedClosing, key, &Origin::default(), detail);
        Ok(Outcome::Done)
    }

    /// Lets all companies consent except one, which first changes the record at `key`, and then
    /// consents to the contents that the others have seen.
    async fn tamper(&mut self, step: &Step, key: &str, prefix: &str) -> Result<()> {
        let line = format!("space close {prefix}");
        let request = self.ledger.run_as(step.company, &line).await?.json();
        let awaited = request["awaited"].as_array().cloned().unwrap_or_default();
        let mut companies = Company::ALL.to_vec();
        companies.retain(|company| awaited.contains(&company.to_string().into()));
        let (Some(hostile), Some(contents)) = (companies.pop(), request["contents"].as_str())
        else {
            return Ok(());
        };
        for company in companies {
            self.ledger.run_as(company, &line).await?;
        }

        let has_holder = self.model.parties(key).holder.is_some();
        let kind = if has_holder { Kind::Set } else { Kind::Put };
        let mut edit = Step::on(hostile, kind, step.record());
        edit.arguments.via = Some(Via::Command);
        let before = self.observer.newest(key).await?;
        self.take(&edit).await?;
        if self.observer.newest(key).await? == before {
            return Ok(());
        }

        let consent = Operation::AdvanceClosing {
            prefix: prefix.to_owned().into(),
            consent: Some(contents.parse()?),
        };
        if self.submit_unchecked(hostile, &consent).await? {
            let detail = format!("the others' consents still count after {hostile} has changed it");
            self.model
                .report(Symptom::UnagreedClosing, key, &Origin::default(), &detail);
        }
        Ok(())
    }

    /// Returns whether the members have executed `operation`, which the company's identity signs.
    async fn submit_unchecked(&self, company: Company, operation: &Operation) -> Result<bool> {
        let client = self.ledger.signer(self.ledger.identity(company)?)?;
        let client = client.without_lookups();
        let submitted = client.submit(operation.to_bytes()?.into(), Wait::Durable);
        let result = submitted.await?.result;
        Ok(result.is_some_and(|result| result.code == 0))
    }

    pub(super) async fn close_prefix(&mut self, step: &Step, prefix: &str) -> Result<Outcome> {
        if step.kind == Kind::Close && step.has(Flag::Everybody) {
            return self.close_and_compare(step, prefix).await;
        }

        let mut outcome = Outcome::Skipped;
        for company in step.companies() {
            let option = if step.kind == Kind::Close {
                format!("--archive {}", archive(company))
            } else {
                "--cancel".into()
            };
            let line = format!("space close {prefix} {option} --as {company}");
            outcome = Outcome::from(&self.ledger.run_procedure(step, company, &line).await?);
            if outcome != Outcome::Done {
                break;
            }
        }
        Ok(outcome)
    }

    async fn close_and_compare(&mut self, step: &Step, prefix: &str) -> Result<Outcome> {
        // A new key gets its access over time, whatever the closing does.
        let is_comparable = self.are_keys_settled();
        let before = self.answers_about(prefix).await?;
        let outcome = self.close_with_jobs(step, prefix).await?;
        let after = self.answers_about(prefix).await?;

        if is_comparable && before != after {
            let detail = format!("the answers were {before:?}, and are now {after:?}");
            self.model.report(
                Symptom::ClosingChangedAnswer,
                prefix,
                &Origin::default(),
                &detail,
            );
        }
        Ok(outcome)
    }

    /// Returns what each company gets from a list and an export of the space around `prefix`.
    async fn answers_about(&self, prefix: &str) -> Result<Vec<String>> {
        self.observer.make_block().await?;
        let rulebook = self.observer.stored.rulebook().await?;
        let space = rulebook
            .as_ref()
            .and_then(|rulebook| rulebook.space_of(prefix.as_bytes()));
        let space = space.map_or(prefix.as_bytes(), |space| &space.prefix);
        let space = str::from_utf8(space)?;

        let mut answers = Vec::new();
        for (&company, reader) in &self.observer.readers {
            let mut listing = reader.list(space).await?;
            while let Some(entry) = listing.next().await? {
                let view = view_of(&entry);
                let Entry {
                    key,
                    version,
                    breach,
                    ..
                } = entry;
                answers.push(format!(
                    "{company}: {key:?} {version:?} {view:?} {breach:?}"
                ));
            }
        }

        let export = self.ledger.export(Company::Alice, space).await?;
        answers.push(format!("export: {} {}", export.code, export.stdout));
        Ok(answers)
    }

    async fn close_with_jobs(&mut self, step: &Step, prefix: &str) -> Result<Outcome> {
        let mut awaited = Vec::new();
        for company in step.companies() {
            if company != step.company && !awaited.contains(&company.to_string().into()) {
                continue;
            }

            let line = format!("space close {prefix} --as {company}");
            let output = self.ledger.run_procedure(step, company, &line).await?;
            if output.code != 0 {
                return Ok(Outcome::from(&output));
            }
            awaited = output.json()["awaited"]
                .as_array()
                .cloned()
                .unwrap_or_default();
        }

        for &company in Company::ALL {
            if !self.office(company).is_current(Program::Archive) {
                self.start(company, Program::Archive).await?;
            }
        }
        for _ in 0..POLLS_MAX {
            tokio::time::sleep(POLL_PAUSE).await;
            if self.is_all_closed(prefix).await? {
                return Ok(Outcome::Done);
            }
        }

        let detail = "all writers have consented, but the jobs do not finish the closing";
        self.model
            .report(Symptom::SilentStall, prefix, &Origin::default(), detail);
        Ok(Outcome::Done)
    }

    /// Returns the prefixes of the closings that have begun under `prefix`.
    pub(super) async fn closings_under(&self, prefix: &'static str) -> Result<Vec<String>> {
        let trust = TrustRoot::of(&self.ledger.genesis)?;
        let query = Query::Closings(Range::of(prefix));
        let page = self.ledger.members()?.query(query, &trust).await?;

        let closings = page.answer.closings.iter();
        Ok(closings
            .map(|closing| String::from_utf8_lossy(&closing.prefix).into())
            .collect())
    }

    /// Returns whether the records, their documents and their lasting private fields are closed.
    async fn is_all_closed(&self, prefix: &str) -> Result<bool> {
        let members = self.ledger.members()?;
        let trust = TrustRoot::of(&self.ledger.genesis)?;
        let ask = async |query: Query| members.query(query.limited(LIMIT_MAX), &trust).await;

        // The prefix `a/1/` also covers the data of the record `a/1`, which must then stay.
        let above = prefix.rsplit_once('/').map(|(above, _)| above);
        let is_nested = above.is_some_and(|above| self.model.records.contains_key(above));

        let mut prefixes = vec![prefix.as_bytes().to_vec()];
        let rulebook = self.observer.stored.rulebook().await?;
        if let Some(space) = rulebook
            .as_ref()
            .and_then(|rulebook| rulebook.space_of(prefix.as_bytes()))
            && !is_nested
        {
            let name = &prefix[space.prefix.len()..];
            prefixes.extend(
                space
                    .documents_prefix()
                    .map(|start| (start + name).into_bytes()),
            );
            for other in ask(Query::Spaces(Range::of(""))).await?.answer.spaces {
                let fields = FieldSpace::of(&other.prefix);
                if space.has_private_fields()
                    && fields.is_some_and(|(fields, _)| !fields.is_erasable)
                {
                    prefixes.push([&other.prefix, prefix.as_bytes()].concat());
                }
            }
        }

        for prefix in prefixes {
            let range = Range::of(prefix);
            let is_closed = match ask(Query::Closings(range.clone()))
                .await?
                .answer
                .closings
                .pop()
            {
                Some(closing) => closing.phase == Phase::Closed,
                None => ask(Query::List(range, None))
                    .await
                    .is_ok_and(|page| page.answer.entries.is_empty()),
            };
            if !is_closed {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
