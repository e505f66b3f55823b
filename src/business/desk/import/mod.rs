//! Previews and imports a spreadsheet.
//!
//! `consortium import` keeps its rows in temporary files, which a desk must not do, so this reads
//! a smaller file in memory. The same [`Judge`] decides about each row. A row is written on the
//! condition that its record is still as the preview found it, so no row is written twice. The ids
//! of the batches derive from the preview's digest, so all attempts of one import share them.
//! Rows that need a partner or a second person are returned as the request for an agreement.

mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::sync::Arc;

use bytes::Bytes;
use consortium_api::ProblemCode;
use consortium_blocks::time;
use consortium_business_procedures::import::{
    self as procedure, Ambiguity, Decision, Existing, Judge, Numbering, Plan, PrivateColumns,
    Refusal,
};
use consortium_client::ClientError;
use consortium_client::unstable::derived_records;
use consortium_crypto::{Digest, sha256};
use consortium_records::{Condition, Transaction, Update, Who};
use consortium_rulebook::Space;
use consortium_sheets::{Entry, Json, Options, Preview, Reader};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::json;

pub(crate) use self::progress::{Progress, Running};
use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::api::{self, ImportRow, NewReader, Removal, RowProblem, Verdict};
use crate::desk::Desk;
use crate::problem::{Code, Problem, unless_refused};
use crate::spaces::{ActiveRulebook, short_key, text_of};
use crate::store::random;
use crate::writes::journal::Failure;

pub(crate) const FILE_BYTES_MAX: usize = 8 << 20;
const ROWS_MAX: usize = 10_000;
/// A workbook is compressed, so its values can be much larger than the file.
const VALUES_BYTES_MAX: usize = 32 << 20;
/// The memory for unpacking a workbook. A quarter of it is the bound on the rows.
const WORKBOOK_MIB_MAX: u64 = 256;
const SHOWN_MAX: usize = 100;
const READS_AT_ONCE: usize = 16;
/// A preview's digest begins with random bytes, so that each import has ids of its own.
const NONCE_BYTES: usize = 8;
/// The offset of the second half of a preview's digest.
const DIGEST_MIDDLE: usize = 16;
/// A batch leaves room in its transaction for encryption and for the parts of private fields.
const BATCH_ROWS_MAX: usize = 64;
const BATCH_BYTES_MAX: usize = 32 << 10;

#[derive(Default)]
pub(crate) struct Import {
    pub(crate) space: String,
    pub(crate) file: Bytes,
    pub(crate) existing: Existing,
    pub(crate) imported_after_us: Option<u64>,
    /// The layout and the other options that the request states.
    pub(crate) options: Options,
    pub(crate) progress: Arc<Progress>,
    /// The digest of the preview, or `None` to make one.
    pub(crate) previewed: Option<Digest>,
}

/// The contents of a file.
struct Sheet {
    rows: Vec<Entry>,
    key_columns: Vec<String>,
    /// The reader's assumptions about the file, and the rows that it has skipped.
    notes: Vec<String>,
    skipped: u64,
    /// Why the other rows are invalid.
    problems: Vec<RowProblem>,
}

/// What would become of the rows.
struct Trial {
    decisions: Vec<Decision>,
    batches: Vec<Update>,
    rejections: Vec<Problem>,
}

impl Desk {
    pub(crate) fn propose_layout(
        &self,
        caller: &Caller,
        import: &Import,
    ) -> Result<api::ImportLayout, Problem> {
        let rulebook = self.mirror.rulebook();
        let space = caller
            .view(Right::Replace, &rulebook, &import.space)?
            .space();
        let preview = preview(import, space, &rulebook)?;
        Ok(api::ImportLayout {
            layout: json!(preview.layout()),
            examples: preview.examples(),
        })
    }

    pub(crate) async fn import(
        &self,
        caller: &Caller,
        import: Import,
    ) -> Result<api::Import, Problem> {
        self.current().await?;
        let rulebook = self.mirror.rulebook();
        let space = caller
            .view(Right::Replace, &rulebook, &import.space)?
            .space();

        let Sheet {
            mut rows,
            key_columns,
            mut notes,
            skipped,
            mut problems,
        } = read(&import, space, &rulebook)?;
        let judge = Judge::new(
            self.client.clone(),
            self.entries.clone(),
            rulebook.parsed.clone(),
            import.existing,
        );

        // This comes before any key is sent to a member.
        let private_columns = Box::pin(PrivateColumns::among(&key_columns, &judge)).await?;
        private_columns.refuse(&space.prefix, Some(space))?;
        for row in &mut rows {
            if let Err(error) = Box::pin(judge.match_spelling(row)).await
                && !is_closed(&error)
            {
                return Err(error.into());
            }
        }

        let numbering = Numbering::new(import.imported_after_us);
        let mut rows = Box::pin(with_keys(rows, &judge, numbering, &mut problems)).await?;

        // Reading every key is slow, so we first assume that a key which our copy lacks is new.
        // If it was deleted, or if the copy lags, the condition of its write fails.
        let progress = &import.progress;
        let mut trial =
            Box::pin(self.try_rows(&rows, &judge, Some(space), &rulebook, progress)).await?;
        if trial
            .rejections
            .iter()
            .any(|problem| problem.code != Code::Rule)
        {
            trial = Box::pin(self.try_rows(&rows, &judge, None, &rulebook, progress)).await?;
        }

        let Trial {
            mut decisions,
            batches,
            rejections,
        } = trial;

        // The preview shows whole records, whose readers can be computed too.
        let whole = Box::pin(self.derived_values(&batches, space)).await?;
        for (row, decision) in rows.iter_mut().zip(&mut decisions) {
            if let Some(value) = whole.get(&row.key[..]) {
                row.value = value.to_vec();
                decision.merged = None;
                if !decision.has_value {
                    decision.new_readers = judge.assume_new(row).new_readers;
                }
            }
        }

        for (row, decision) in rows.iter().zip(&decisions) {
            if let Some(message) = obstacle(decision) {
                problems.push(RowProblem {
                    key: Some(short_key(space, &row.key)),
                    ..row_problem(row.line, message)
                });
            }
        }

        let mut lacks_only_signatures = problems.is_empty();
        let mut partners = BTreeSet::new();
        for rejection in rejections {
            lacks_only_signatures &= !rejection.place.partners.is_empty();
            partners.extend(rejection.place.partners.iter().cloned());
            problems.push(show_problem(rejection, &rows, space));
        }

        let terms = joined(&batches);
        match self.require_one_person(&terms, caller, &rulebook).await {
            Err(problem) if problem.code == Code::NeedsApproval => {
                let message = "two people must approve these rows, so they must be proposed";
                problems.push(row_problem(None, message));
            }
            checked => checked?,
        }

        let mut agreement = None;
        if lacks_only_signatures && !problems.is_empty() {
            let parties = partners
                .iter()
                .flat_map(|name| name.parse::<Who>())
                .collect();
            match Box::pin(self.try_terms(&terms, &parties, &rulebook)).await {
                Ok(()) => {
                    let changes = changes(&rows, &decisions, space);
                    agreement = Some(json!({"changes": changes, "parties": partners}));
                }
                Err(problem) if problem.code.is_inconclusive() => return Err(problem),
                Err(Problem { message, .. }) => {
                    let message = format!("the rows cannot form one agreement: {message}");
                    problems.insert(0, row_problem(None, message));
                }
            }
        }

        let mut digest = digest_of(space, &batches, &decisions);
        let nonce = import
            .previewed
            .map_or_else(random, |previewed| previewed.0);
        digest.0[..NONCE_BYTES].copy_from_slice(&nonce[..NONCE_BYTES]);

        let is_written = import.previewed.is_some() && problems.is_empty();
        if let Some(previewed) = import.previewed {
            // A repeated request finds nothing left to write, and skips the same rows.
            let is_repeated =
                batches.is_empty() && previewed.0[DIGEST_MIDDLE..] == digest.0[DIGEST_MIDDLE..];
            if is_written && (previewed == digest || is_repeated) {
                self.write_batches(batches, previewed, caller, &rulebook, progress)
                    .await?;
            } else if self.is_signed(batch_id(previewed, caller, 0)).await? {
                return Err(Code::OutcomeUnknown.because(
                    "an earlier attempt may have imported some or all of the rows, so preview the \
                     file again",
                ));
            } else if is_written {
                let message = "the records have changed since the preview, so preview it again";
                return Err(Code::Changed.because(message));
            }
        }

        let count = |wanted| {
            decisions
                .iter()
                .filter(|found| verdict(found) == wanted)
                .count()
        };
        // Unless the caller has asked to keep records, an erasure is the only reason to keep one.
        let kept = count(Verdict::Keep);
        if import.existing != Existing::Keep && kept > 0 {
            notes.push(format!(
                "the import skips {kept} of {} rows, because values of their keys have been erased",
                rows.len()
            ));
        }

        let sample = rows.iter().zip(&decisions).take(SHOWN_MAX);
        let sample = sample.map(|(row, decision)| ImportRow {
            line: row.line,
            key: short_key(space, &row.key),
            verdict: verdict(decision),
            version: decision.plan.version(),
            fields: Json::parse(&row.value).and_then(|value| value.to_fields()),
        });
        problems.truncate(SHOWN_MAX);
        Ok(api::Import {
            rows: rows.len(),
            created: count(Verdict::Create),
            replaced: count(Verdict::Replace),
            unchanged: count(Verdict::Unchanged),
            kept,
            skipped,
            problems,
            notes,
            removals: removals(&decisions),
            new_readers: new_readers(&decisions, &self.company),
            sample: sample.collect(),
            digest,
            is_written,
            agreement,
        })
    }

    /// Returns the records that `batches` would store, if the rulebook fills in fields of `space`.
    async fn derived_values(
        &self,
        batches: &[Update],
        space: &Space,
    ) -> Result<BTreeMap<Bytes, Bytes>, Problem> {
        let mut values = BTreeMap::new();
        if !space.has_derived_fields() {
            return Ok(values);
        }

        for batch in batches {
            // The trial has reported a refusal.
            let records = derived_records(&self.entries, batch).await;
            for record in unless_refused(records.map_err(Problem::from))?.unwrap_or_default() {
                values.insert(record.key, record.json);
            }
        }
        Ok(values)
    }

    /// Decides about each row, and tries the writes. It does not read the keys that are missing
    /// from our copy of the space `copied`.
    async fn try_rows(
        &self,
        rows: &[Entry],
        judge: &Judge,
        copied: Option<&Space>,
        rulebook: &ActiveRulebook,
        progress: &Progress,
    ) -> Result<Trial, Problem> {
        let pending = stream::iter(rows).map(|row| self.decide_row(row, judge, copied));
        let mut pending = pending.buffered(READS_AT_ONCE);
        let mut decisions = Vec::new();
        let mut merged_bytes = 0;
        while let Some(decision) = pending.try_next().await? {
            progress.advance(|_| ())?;
            merged_bytes += decision.merged.as_ref().map_or(0, Vec::len);
            if merged_bytes > VALUES_BYTES_MAX {
                let message = "the records are too large together, so split the file";
                return Err(Code::TooLarge.because(message));
            }
            decisions.push(decision);
        }
        let batches = batches(rows, &decisions);

        let count = batches
            .iter()
            .map(|batch| batch.transaction.changes.len())
            .sum();
        progress.advance(|progress| {
            progress.rows = count;
            progress.checked = 0;
        })?;

        let mut rejections = Vec::new();
        for batch in &batches {
            if rejections.len() >= SHOWN_MAX {
                break;
            }
            let mut tried = Box::pin(self.check_places(batch, rulebook)).await;
            if tried.is_ok() {
                tried = self.try_alone(batch, rulebook).await;
            }
            match tried {
                Ok(()) => {}
                Err(problem) if problem.code.is_inconclusive() => return Err(problem),
                Err(problem) => rejections.push(problem),
            }
            progress.advance(|progress| progress.checked += batch.transaction.changes.len())?;
        }
        Ok(Trial {
            decisions,
            batches,
            rejections,
        })
    }

    async fn decide_row(
        &self,
        row: &Entry,
        judge: &Judge,
        copied: Option<&Space>,
    ) -> Result<Decision, Problem> {
        let is_copied = copied.and_then(|space| {
            let copy = self.mirror.last_known();
            let table = copy.tables.get(&space.name)?;
            table.is_complete().then(|| table.get(&row.key).is_some())
        });
        // Most rows of the desk's own workbook are not edited, so their records need no read.
        if is_copied == Some(true) && row.edit.as_ref().is_some_and(|edit| edit.is_empty()) {
            return Ok(Decision::without_effects(Plan::Unchanged, true));
        }
        if is_copied == Some(false) {
            // Only a write would show that the assumption is wrong.
            let decision = judge.assume_new(row);
            if decision.plan.version().is_some() {
                return Ok(decision);
            }
        }

        match Box::pin(judge.decide(row)).await {
            Err(error) if is_closed(&error) => Ok(Decision::refused(Refusal::Closed, false)),
            decided => Ok(decided?),
        }
    }

    async fn write_batches(
        &self,
        batches: Vec<Update>,
        previewed: Digest,
        caller: &Caller,
        rulebook: &ActiveRulebook,
        progress: &Progress,
    ) -> Result<(), Problem> {
        let mut written = 0;
        for (index, batch) in batches.iter().enumerate() {
            let stopped = |mut problem: Problem| {
                let start = format!("the import has stopped after {written} rows: ");
                problem.message.insert_str(0, &start);
                problem
            };

            let id = batch_id(previewed, caller, index);

            let advanced = progress.advance(|progress| progress.written = written);
            advanced.map_err(stopped)?;
            self.confirm(caller).map_err(stopped)?;
            match self
                .sign_write(batch, &caller.identity.person, id, rulebook)
                .await
            {
                Ok(_) => {}
                Err(Failure::Verdict(problem)) => return Err(stopped(problem)),
                Err(Failure::Local(problem)) => {
                    return Err(stopped(self.unless_attempted(id, problem).await));
                }
            }
            written += batch.transaction.changes.len();
        }
        Ok(())
    }
}

fn joined(batches: &[Update]) -> Update {
    let mut all = Transaction::default();
    for batch in batches {
        all.conditions
            .extend_from_slice(&batch.transaction.conditions);
        all.changes.extend_from_slice(&batch.transaction.changes);
    }
    all.into()
}

/// Returns the writes as the changes of a request.
fn changes(rows: &[Entry], decisions: &[Decision], space: &Space) -> Vec<serde_json::Value> {
    let mut changes = Vec::new();
    for (row, decision) in rows.iter().zip(decisions) {
        let Some(version) = decision.plan.version() else {
            continue;
        };
        let value = decision.merged.as_ref().unwrap_or(&row.value);

        let key = short_key(space, &row.key);
        let mut change =
            json!({"action": "put", "space": space.name, "key": key, "version": version});
        // Only declared fields get their numbers back from the API's strings.
        if space.fields.is_empty() {
            change["text"] = json!(str::from_utf8(value).ok());
        } else {
            change["fields"] = json!(Json::parse(value).and_then(|value| value.to_fields()));
        }
        changes.push(change);
    }
    changes
}

/// Returns the rows with their keys. A row that gets no key or a repeated one becomes a problem.
async fn with_keys(
    rows: Vec<Entry>,
    judge: &Judge,
    mut numbering: Numbering,
    problems: &mut Vec<RowProblem>,
) -> Result<Vec<Entry>, Problem> {
    let mut keyed = Vec::new();
    for mut row in rows {
        if let Some(reason) = judge.give_key(&mut row).await? {
            problems.push(row_problem(row.line, reason));
            continue;
        }
        numbering.reserve(&row);
        keyed.push(row);
    }

    let mut first_lines = BTreeMap::new();
    let mut valid = Vec::new();
    for mut row in keyed {
        if let Some(ambiguity) = judge.give_number(&mut row, &mut numbering).await? {
            let mut problem = row_problem(row.line, &ambiguity);
            if let Ambiguity::Unanswered { now_us, .. } = ambiguity {
                problem.new_after = Some(time::write(now_us));
            }
            problems.push(problem);
        } else if let Some(first) = first_lines.insert(row.key.clone(), row.line) {
            problems.push(row_problem(
                row.line,
                format!("line {first} has the same key"),
            ));
        } else {
            valid.push(row);
        }
    }

    problems.sort_by_key(|problem| problem.line);
    Ok(valid)
}

fn batch_id(previewed: Digest, caller: &Caller, index: usize) -> Digest {
    let subject = &caller.identity.subject;
    sha256(&[format!("import {previewed} {index} {subject}").as_bytes()])
}

/// Returns the digest of a preview. Its first half covers the writes, and its second half the rows
/// that are skipped.
fn digest_of(space: &Space, batches: &[Update], decisions: &[Decision]) -> Digest {
    let planned = format!("{:?}", (&space.prefix, batches));
    let is_kept = |decision: &Decision| u8::from(matches!(decision.plan, Plan::Keep));
    let kept = Vec::from_iter(decisions.iter().map(is_kept));

    let mut digest = sha256(&[planned.as_bytes()]);
    digest.0[DIGEST_MIDDLE..].copy_from_slice(&sha256(&[&kept[..]]).0[DIGEST_MIDDLE..]);
    digest
}

fn is_closed(error: &procedure::Error) -> bool {
    if let procedure::Error::Client(ClientError::Refused { problem }) = error {
        return problem.code == ProblemCode::Closed;
    }
    matches!(error, procedure::Error::Entries(error) if error.claims_closed())
}

impl From<procedure::Error> for Problem {
    fn from(error: procedure::Error) -> Self {
        if let procedure::Error::Client(error) = error {
            error.into()
        } else if let procedure::Error::Entries(error) = error {
            error.into()
        } else {
            Code::Invalid.because(error)
        }
    }
}

fn verdict(decision: &Decision) -> Verdict {
    match decision.plan {
        Plan::Write { .. } if decision.has_value => Verdict::Replace,
        Plan::Write { .. } => Verdict::Create,
        Plan::Unchanged => Verdict::Unchanged,
        Plan::Keep if decision.drops_changes => Verdict::Problem,
        Plan::Keep => Verdict::Keep,
        Plan::Conflict | Plan::Outdated | Plan::Partial | Plan::Refused => Verdict::Problem,
    }
}

/// Returns why a row stops the import, if it does.
fn obstacle(decision: &Decision) -> Option<String> {
    let message = match (decision.plan, decision.has_value) {
        (Plan::Keep, _) if decision.drops_changes => {
            "the row's changes cannot be written, because fields of its record have been erased, \
             so clear their cells and choose to update records"
        }
        (Plan::Write { .. } | Plan::Unchanged | Plan::Keep, _) => return None,
        (Plan::Refused, _) => return decision.refusal.as_ref().map(ToString::to_string),
        (Plan::Conflict, true) => "the record exists with other values",
        (Plan::Conflict, false) => {
            "the record was deleted, so remove the row, or choose to replace records"
        }
        (Plan::Outdated, true) => {
            "the record has changed since this was exported, so export it again"
        }
        (Plan::Outdated, false) => {
            "the record was deleted after this was exported, so remove the row"
        }
        (Plan::Partial, _) => {
            "the row would delete private fields that were hidden in the export, so export it again"
        }
    };
    Some(message.into())
}

/// Counts the records that lose each field.
fn removals(decisions: &[Decision]) -> Vec<Removal> {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for field in decisions
        .iter()
        .flat_map(|decision| &decision.removed_fields)
    {
        *counts.entry(field.as_str()).or_default() += 1;
    }

    let shown = counts.into_iter().take(SHOWN_MAX);
    shown
        .map(|(field, records)| Removal {
            field: field.to_owned(),
            records,
        })
        .collect()
}

/// Counts the records in which each company besides `own` becomes a reader of private fields.
fn new_readers(decisions: &[Decision], own: &str) -> Vec<NewReader> {
    let mut companies = BTreeMap::new();
    for (company, fields) in decisions.iter().flat_map(|decision| &decision.new_readers) {
        let reader = companies
            .entry(company.as_str())
            .or_insert_with(|| NewReader {
                company: company.clone(),
                fields: BTreeSet::new(),
                records: 0,
            });
        reader.fields.extend(fields.clone());
        reader.records += 1;
    }
    companies.remove(own);
    companies.into_values().collect()
}

fn row_problem(line: impl Into<Option<u64>>, message: impl ToString) -> RowProblem {
    RowProblem {
        line: line.into(),
        message: message.to_string(),
        ..RowProblem::default()
    }
}

fn with_advice(what: &str, problem: &consortium_sheets::Problem) -> String {
    format!("{what}. To fix this, {}.", problem.advice(false))
}

fn unreadable(error: consortium_sheets::Error) -> Problem {
    Code::Invalid.because(with_advice(&error.to_string(), &error.problem))
}

fn preview(
    import: &Import,
    space: &Space,
    rulebook: &ActiveRulebook,
) -> Result<Preview<Cursor<Bytes>>, Problem> {
    let options = Options {
        prefix: text_of(&space.prefix),
        key_column: "key".into(),
        is_key_column_default: true,
        rulebook: rulebook.parsed.clone(),
        workbook_mib_max: Some(WORKBOOK_MIB_MAX),
        allows_partial_rows: import.existing == Existing::Update,
        has_no_flags: true,
        ..import.options.clone()
    };
    Preview::of(Cursor::new(import.file.clone()), options).map_err(unreadable)
}

fn read(import: &Import, space: &Space, rulebook: &ActiveRulebook) -> Result<Sheet, Problem> {
    let mut reader = Reader::new(preview(import, space, rulebook)?).map_err(unreadable)?;
    let mut notes = reader.notes().to_vec();
    let key_columns = reader.key_columns();

    let mut problems = Vec::new();
    let mut rows = Vec::new();
    let mut bytes = 0;
    for found in reader.by_ref() {
        let problem = match found {
            // An export has whole keys, which can lie in a space that the caller may not write.
            Ok(row) if !row.key.starts_with(&space.prefix) => {
                row_problem(row.line, format!("the key is not in '{}'", space.name))
            }
            Ok(row) => {
                bytes += row.key.len() + row.value.len();
                rows.push(row);
                if rows.len() > ROWS_MAX || bytes > VALUES_BYTES_MAX {
                    return Err(Code::TooLarge.because(format!(
                        "the desk imports at most {ROWS_MAX} rows, so split the file or use \
                         `consortium import`"
                    )));
                }
                continue;
            }
            Err(error) => RowProblem {
                line: error.line,
                cell: error.cell(),
                message: with_advice(&error.problem.to_string(), &error.problem),
                may_be_subtotal: matches!(
                    *error.problem,
                    consortium_sheets::Problem::Subtotal { .. }
                ),
                ..RowProblem::default()
            },
        };

        problems.push(problem);
        if problems.len() >= SHOWN_MAX {
            break;
        }
    }

    notes.extend(
        rows.iter()
            .find_map(|row| foreign_key_note(row, space, rulebook)),
    );
    notes.extend_from_slice(&reader.skipped().notes);
    Ok(Sheet {
        skipped: reader.skipped().count,
        rows,
        key_columns,
        notes,
        problems,
    })
}

/// Returns a warning if `row` seems to come from the export of another space, whose whole keys
/// would get a second prefix.
fn foreign_key_note(row: &Entry, space: &Space, rulebook: &ActiveRulebook) -> Option<String> {
    let key = short_key(space, &row.key);
    let other = rulebook.space_of(key.as_bytes())?;
    if other.name == space.name {
        return None;
    }
    Some(format!(
        "the key '{key}' on line {} begins like those of '{}', so check that this file is meant \
         for '{}'",
        row.line, other.name, space.name
    ))
}

fn batches(rows: &[Entry], decisions: &[Decision]) -> Vec<Update> {
    let mut batches: Vec<Transaction> = Vec::new();
    let mut bytes = 0;
    for (row, decision) in rows.iter().zip(decisions) {
        let Some(version) = decision.plan.version() else {
            continue;
        };

        let value = decision.merged.as_ref().unwrap_or(&row.value);
        let row_bytes = 2 * row.key.len() + value.len();
        let has_room = |batch: &mut Transaction| {
            batch.changes.len() < BATCH_ROWS_MAX && bytes + row_bytes <= BATCH_BYTES_MAX
        };
        let batch = batches.pop_if(has_room).unwrap_or_default();
        bytes = row_bytes + if batch.changes.is_empty() { 0 } else { bytes };

        let batch = batch.only_if(row.key.clone(), Condition::Version(version));
        batches.push(batch.put(row.key.clone(), value.clone()));
    }
    batches.into_iter().map(Update::from).collect()
}

fn show_problem(mut problem: Problem, rows: &[Entry], space: &Space) -> RowProblem {
    let place = problem.place;
    if let Some((field, value)) = place.field.as_ref().zip(place.computed_value) {
        problem.message = format!("{field} must be {value}");
    }
    if !place.partners.is_empty() {
        let partners = place.partners.join(" and ");
        problem.message += &format!(", so it must be proposed to {partners}");
    }

    let is_named = |row: &&Entry| place.key.as_ref() == Some(&short_key(space, &row.key));
    let line = rows.iter().find(is_named).map(|row| row.line);
    RowProblem {
        key: place.key,
        field: place.field,
        ..row_problem(line, problem.message)
    }
}
