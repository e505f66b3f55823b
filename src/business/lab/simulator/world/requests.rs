//! The steps on one record, with the oracles of single execution and of previews.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};

use super::observer::{object_of, view_of};
use super::outages::News;
use super::writers::Mode;
use super::{Outcome, World};
use crate::Result;
use crate::findings::{Fact, Symptom};
use crate::markers;
use crate::model::{Object, Operation, Origin, Place, Write};
use crate::plan::{Fault, Field, Flag, Kind, Number, Record, Slip, Space, Step, Via};

/// A decomposed accent, a character outside the basic plane, and signs that CSV must quote.
const AWKWARD_TEXT: &str = "-Rene\u{301}e,\"\u{1f4e6}\"";

/// How long a running client may check the fields of a secret record against an earlier rulebook.
const FIELD_CHECK_LAG: Duration = Duration::from_secs(10);

/// A write that its sender can repeat.
pub(super) struct Request {
    write: Write,
    has_executed: bool,
    is_answered: bool,
}

/// What a company has read, and can write back.
#[derive(Clone)]
pub(super) struct Reading {
    fields: Object,
    version: u64,
    origin: Origin,
}

impl World {
    /// Returns a write without values, or `None` if nobody knows the record's space.
    fn new_write(&mut self, step: &Step, operation: Operation) -> Option<Write> {
        let record = step.record();
        let key = self.model.key(record)?;
        let via = self.interface(step, operation);

        let mut slip = step.arguments.slip.filter(|slip| slip.suits(via));
        if slip == Some(Slip::SpaceName) && key == record.to_string() {
            slip = None;
        }

        let mut origin = self.model.origin([Fact::In(record.space), Fact::Via(via)]);
        origin.facts.extend(slip.map(Fact::Slip));
        if step.has(Flag::Rewrite) {
            origin.facts.insert(Fact::Rewrite);
        }
        let is_secret = matches!(record.space, Space::People | Space::Claims);
        if is_secret
            && self
                .revised_at
                .is_some_and(|at| at.elapsed() < FIELD_CHECK_LAG)
        {
            origin.facts.insert(Fact::MayBeUnchecked);
        }
        let mut unaccepted = self.office(step.company).unaccepted.keys();
        if unaccepted.any(|name| !name.contains('/')) {
            origin.facts.insert(Fact::UnacceptedIdentity);
        }
        origin.facts.insert(match operation {
            Operation::Put => Fact::Put,
            Operation::Set => Fact::Set,
            Operation::Delete => Fact::Delete,
            Operation::Forget => Fact::Forget,
        });

        let mut version = None;
        if via == Via::Desk && operation != Operation::Set {
            // A deletion is a version too, which a put or an erasure must name.
            let is_named = operation != Operation::Delete || self.model.content(&key).is_some();
            version = Some(if is_named {
                self.model.version(&key)
            } else {
                0
            });
        }

        self.ids += 1;
        Some(Write {
            id: format!("request-{}", self.ids),
            company: step.company,
            partner: None,
            via,
            slip,
            record,
            key,
            operation,
            fields: Object::new(),
            expected_holder: None,
            version,
            origin,
        })
    }

    /// Returns the step's interface, or a substitute if that cannot take the step.
    pub(super) fn interface(&self, step: &Step, operation: Operation) -> Via {
        let is_agreement = (Kind::Propose..=Kind::Withdraw).contains(&step.kind);

        match step.arguments.via.unwrap_or(Via::Library) {
            _ if matches!(step.kind, Kind::Draft | Kind::ApproveDraft) => Via::Desk,
            // Only the owner's identity key, which commands use, erases a whole record.
            _ if operation == Operation::Forget && step.record().space != Space::Packs => {
                Via::Command
            }
            _ if step.kind == Kind::Attach => Via::Command,
            Via::Desk => Via::Desk,
            _ if is_agreement => Via::Command,
            Via::Import if matches!(operation, Operation::Put | Operation::Set) => Via::Import,
            Via::Import | Via::Command => Via::Command,
            via if via.needs_real_processes() && self.settings.is_real => via,
            Via::Library | Via::Sql | Via::Python | Via::JavaScript => Via::Library,
        }
    }

    /// Returns a put or a set with a new marker for each field of the step.
    pub(super) fn write_with_values(&mut self, step: &Step, operation: Operation) -> Option<Write> {
        let mut write = self.new_write(step, operation)?;
        let mut fields = step.arguments.fields.clone();
        fields.retain(|field| *field != Field::Scan);
        if step.kind == Kind::Attach {
            write.origin.facts.insert(Fact::Attachment);
            fields = vec![Field::Scan];
        }
        if matches!(step.kind, Kind::Propose | Kind::Draft) {
            write.origin.facts.insert(Fact::Proposal);
        }

        // An import cannot remove one field.
        if step.has(Flag::Clear) && !fields.is_empty() && write.via != Via::Import {
            write
                .fields
                .insert(fields.remove(0).to_string(), Value::Null);
        }
        if fields.is_empty() {
            fields.push(Field::Note);
        }
        let suffix = if step.has(Flag::Unicode) {
            AWKWARD_TEXT
        } else {
            ""
        };
        for field in fields {
            if let Some(marker) = self.model.new_marker(&write, field) {
                write
                    .fields
                    .insert(field.to_string(), json!(format!("{marker}{suffix}")));
            }
        }
        if write.fields.values().all(Value::is_null) {
            return None;
        }

        // A lone note is a valid record of `stock`, so nothing could tell that it is a mistake.
        let is_lone_note = write.fields.keys().eq([Field::Note.word()]);
        if write.slip == Some(Slip::OtherSpace) && is_lone_note {
            return None;
        }

        if write.record.space == Space::Packs {
            self.name_parties(step, &mut write);
        }
        Some(write)
    }

    fn name_parties(&self, step: &Step, write: &mut Write) {
        let parties = self.model.parties(&write.key);
        let mut holder = step.arguments.holder;

        if write.operation == Operation::Put {
            let seller = parties.seller.unwrap_or(step.company);
            write.fields.insert("seller".into(), json!(seller.word()));
            holder = holder.or(parties.holder).or(Some(step.company));
        } else if !step.has(Flag::Blind) && write.via != Via::Import {
            write.expected_holder = parties.holder;
        }

        if let Some(holder) = holder {
            write.fields.insert("holder".into(), json!(holder.word()));
        }
    }

    pub(super) async fn write(&mut self, step: &Step) -> Result<Outcome> {
        let write = if step.kind == Kind::Delete {
            self.new_write(step, Operation::Delete)
        } else if step.kind == Kind::Forget {
            self.new_write(step, Operation::Forget)
        } else if step.kind == Kind::Put {
            self.write_with_values(step, Operation::Put)
        } else {
            self.write_with_values(step, Operation::Set)
        };
        let Some(write) = write else {
            return Ok(Outcome::Skipped);
        };

        let mut preview = Outcome::Skipped;
        if step.has(Flag::Preview) && step.arguments.fault.is_none() && step.kind != Kind::Forget {
            self.prepare(write.company, write.via).await?;
            preview = self.send(&write, Mode::DryRun).await?.outcome;
        }

        let outcome = self.attempt_new(step, write.clone()).await?;
        if preview != Outcome::Skipped && (preview == Outcome::Done) != (outcome == Outcome::Done) {
            let detail = format!("the dry run gave {preview:?}, and the write {outcome:?}");
            let mut origin = write.origin.clone();
            origin
                .facts
                .extend(self.model.events_since(&write.key, &Origin::default()));
            self.model
                .report(Symptom::PreviewDiffers, &write.key, &origin, &detail);
        }
        Ok(outcome)
    }

    pub(super) async fn write_back(&mut self, step: &Step) -> Result<Outcome> {
        let Some(mut write) = self.new_write(step, Operation::Put) else {
            return Ok(Outcome::Skipped);
        };
        let Some(reading) = self.office(step.company).readings.get(&write.key).cloned() else {
            return Ok(Outcome::Skipped);
        };

        write.fields = reading.fields;
        write.version = Some(reading.version);
        write.origin.facts.insert(Fact::WrittenBack);
        write
            .origin
            .facts
            .extend(self.model.events_since(&write.key, &reading.origin));
        self.attempt_new(step, write).await
    }

    pub(super) async fn repeat(&mut self, step: &Step) -> Result<Outcome> {
        let key = self.model.key(step.record());
        let is_own = |request: &Request| {
            request.write.company == step.company && Some(&request.write.key) == key.as_ref()
        };
        let unanswered = self
            .requests
            .iter()
            .rposition(|request| is_own(request) && !request.is_answered);
        let index = unanswered.or(self.requests.iter().rposition(is_own));
        let Some(index) = index.filter(|index| *index >= self.forgotten_requests) else {
            return Ok(Outcome::Skipped);
        };

        self.requests[index]
            .write
            .origin
            .facts
            .insert(Fact::Repeated);
        self.attempt(step, index).await
    }

    /// Puts all records of the step's space concurrently, so that the writes share their requests.
    /// Returns the outcome for the step's own record.
    pub(super) async fn put_together(&mut self, step: &Step) -> Result<Outcome> {
        let mut writes = Vec::new();
        for &number in Number::ALL {
            let mut single = step.clone();
            single.arguments.record = Some(Record {
                number,
                ..step.record()
            });
            writes.extend(self.write_with_values(&single, Operation::Put));
        }
        if writes.is_empty() {
            return Ok(Outcome::Skipped);
        }

        let replies = self.send_all_under_fault(step, &mut writes, Mode::Write);
        let replies = replies.await?;
        let mut own = Outcome::Skipped;
        for (write, reply) in writes.into_iter().zip(replies) {
            if write.record == step.record() {
                own = reply.outcome.clone();
            }

            if self.must_succeed(step, &write) {
                self.require_success(step, &write, &reply.outcome);
            }
            let executions = self.count_executions(&write).await?;
            self.check_once(&write, &reply.outcome, executions);
            self.requests.push(Request {
                write,
                has_executed: executions > 0,
                is_answered: !matches!(reply.outcome, Outcome::Uncertain(_)),
            });
        }

        // The model knows who may decrypt a block only when it has all of the block's writes.
        self.decrypt_blocks().await?;
        Ok(own)
    }

    async fn attempt_new(&mut self, step: &Step, write: Write) -> Result<Outcome> {
        self.requests.push(Request {
            write,
            has_executed: false,
            is_answered: false,
        });
        self.attempt(step, self.requests.len() - 1).await
    }

    async fn attempt(&mut self, step: &Step, index: usize) -> Result<Outcome> {
        let mut write = self.requests[index].write.clone();
        self.prepare(write.company, write.via).await?;
        self.begin_outage(step).await?;
        let outcome = self
            .send_under_fault(step, &mut write, Mode::Write)
            .await?
            .outcome;
        self.end_outage(step, &outcome, News::of(&write)).await?;

        if self.must_succeed(step, &write) {
            self.require_success(step, &write, &outcome);
        }
        let had_executed = self.requests[index].has_executed;

        if write.operation == Operation::Forget {
            // A repetition may only report the first erasure, and leave later values alone.
            let is_complete = outcome == Outcome::Done && step.kind == Kind::Forget;
            let mut proposals =
                Vec::from_iter(self.proposals.iter().map(|proposal| &proposal.write));
            // A request that has yet to be repeated was prepared before the erasure too.
            let requests = self.requests.iter().map(|request| &request.write);
            proposals.extend(requests.filter(|write| !write.rewrites_erased()));
            // The parts are erased one by one, and the members refuse only that of a fixed field.
            if !matches!(outcome, Outcome::Refused(_))
                || self.model.may_have_become_fixed(&write.key)
            {
                self.model.forgot(&write, is_complete, &proposals);
            }
            self.search_traffic().await?;
            self.check_record(&write.key).await?;
        } else {
            let executions = self.observe(&write).await? + u64::from(had_executed);
            self.check_once(&write, &outcome, executions);
            self.requests[index].has_executed = executions > 0;
        }

        let is_answered = !matches!(outcome, Outcome::Uncertain(_));
        for finding in &mut self.model.findings {
            if !is_answered && step.arguments.fault == Some(Fault::CrashAfter) {
                finding.facts.insert(Fact::JustKilled);
            }
        }

        self.requests[index].is_answered = is_answered;
        self.requests[index].write = write;
        Ok(outcome)
    }

    /// Returns whether nothing could justify a refusal of `write`, whose effect the model lacks.
    pub(super) fn must_succeed(&self, step: &Step, write: &Write) -> bool {
        !step.is_disturbed() && self.model.is_valid(write, self.are_keys_settled())
    }

    pub(super) fn require_success(&mut self, step: &Step, write: &Write, outcome: &Outcome) {
        if *outcome != Outcome::Done {
            let detail = format!("`{step}` gives {outcome:?}");
            self.model
                .report(Symptom::ValidRefused, &write.key, &write.origin, &detail);
        }
    }

    /// Tells the model whether `write` has just executed, and returns how often.
    pub(super) async fn observe(&mut self, write: &Write) -> Result<u64> {
        let executions = self.count_executions(write).await?;
        self.decrypt_blocks().await?;
        Ok(executions)
    }

    /// Like [`World::observe`], but leaves the new blocks unexamined.
    async fn count_executions(&mut self, write: &Write) -> Result<u64> {
        self.search_traffic().await?;
        let known = self.model.version(&write.key);
        let existed = self.model.content(&write.key).is_some();

        // A new key's numbers need not begin with 1, and a limited history can drop a deletion.
        let mut executions = 0;
        if let Some(newest) = self.observer.newest(&write.key).await? {
            executions = match (existed, newest.is_absent) {
                (false, true) => 0,
                (true, false) => newest.version.abs_diff(known),
                (false, false) | (true, true) => 1,
            };
            if executions > 0 {
                let mut write = write.clone();
                if write.origin.facts.contains(&Fact::MayBeUnchecked) {
                    write.fields = write.typed_fields();
                }
                self.model.executed(&write, newest.version);
                self.check_record(&write.key).await?;
            }
        }
        Ok(executions)
    }

    pub(super) fn check_once(&mut self, write: &Write, outcome: &Outcome, executions: u64) {
        // An import has no id, and skips rows. A slip writes elsewhere.
        if write.via == Via::Import || write.slip.is_some() {
            return;
        }

        let symptom = match (outcome, executions) {
            (_, 2..) => Symptom::ExecutedTwice,
            // A transaction may delete an absent key.
            (Outcome::Done, 0)
                if write.operation == Operation::Delete && write.version == Some(0) =>
            {
                return;
            }
            (Outcome::Done, 0) => Symptom::AcknowledgedInVain,
            (Outcome::Refused(_), 1) => Symptom::EffectDenied,
            _ => return,
        };
        let detail = format!(
            "{} has executed {executions} times, and got {outcome:?}",
            write.id
        );
        self.model
            .report(symptom, &write.key, &write.origin, &detail);
    }

    pub(super) async fn burst(&mut self, step: &Step) -> Result<Outcome> {
        let write = self.write_with_values(step, Operation::Set);
        let Some(write) = write.filter(|write| write.record.space == Space::Stock) else {
            return Ok(Outcome::Skipped);
        };

        self.prepare(step.company, Via::Library).await?;
        let entries = self.offices[&step.company].entries();
        let mut sets = Vec::new();
        for _ in 0..step.arguments.count.unwrap_or(1) {
            sets.push(entries.set(&write.key, &write.fields).into_future());
        }

        self.model.note_at(&write.key, Fact::Burst);
        let mut outcome = Outcome::Done;
        for result in futures_util::future::join_all(sets).await {
            match result {
                Ok(_) => self
                    .model
                    .executed(&write, self.model.version(&write.key) + 1),
                Err(error) => outcome = Outcome::Refused(error.to_string()),
            }
        }

        if self.observe(&write).await? != 0 {
            let detail = "a burst's versions differ from its results";
            self.model
                .report(Symptom::ExecutedTwice, &write.key, &write.origin, detail);
        }
        Ok(outcome)
    }

    pub(super) async fn read(&mut self, step: &Step) -> Result<Outcome> {
        let company = step.company;
        let Some(key) = self.model.key(step.record()) else {
            return Ok(Outcome::Skipped);
        };

        let entry = self.observer.readers[&company].read(&key).await?;
        self.check_entry(company, &key, &entry);
        let Some((fields, version)) = object_of(&entry).zip(entry.version) else {
            return Ok(Outcome::Skipped);
        };

        let reader = self.observer.readers[&company].with_neighbours(self.neighbours);
        let proof = reader.prove(&key).await?;
        self.model
            .search(Place::Answer(company), "a proof", &proof.file);
        fs::write("read.proof", proof.file)?;
        let line = format!(
            "verify --genesis {} --proof read.proof",
            self.ledger.genesis_file()
        );
        let verified = self.ledger.run_locally(company, &line).await?;
        let proved = markers::find(&verified.stdout);
        if verified.code != 0
            || !view_of(&entry)
                .markers()
                .iter()
                .all(|marker| proved.contains(marker))
        {
            let detail = format!("the proof shows {}{}", verified.stdout, verified.stderr);
            self.model
                .report(Symptom::WrongAnswer, &key, &Origin::default(), &detail);
        }

        // A document's file contains the marker that is its name.
        if let Some(document) = fields
            .get(Field::Scan.word())
            .filter(|value| !value.is_null())
        {
            let line = format!("file get {key} --field scan --out read.scan");
            let fetched = self.ledger.run_as(company, &line).await?;
            for marker in markers::find(document.to_string()) {
                if fetched.code != 0 || !markers::find(fs::read("read.scan")?).contains(&marker) {
                    let detail = format!("has no file: {}", fetched.error());
                    self.model.report_value(Symptom::FileLost, marker, &detail);
                }
            }
        }

        let origin = self.model.origin([]);
        self.office(company).readings.insert(
            key,
            Reading {
                fields,
                version,
                origin,
            },
        );
        Ok(Outcome::Done)
    }
}
