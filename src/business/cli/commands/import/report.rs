//! Prints the problems, the progress and the result of an import.

use std::cell::Cell;
use std::io;
use std::path::Path;

use bytes::Bytes;
use consortium_api::{Encoding, Submitted};
use consortium_application::kv::KEY_BYTES_MAX;
use consortium_blocks::time;
use consortium_business_procedures::import::{
    Ambiguity, Counts, Error, Event, Existing, PROBLEMS_MAX, Problem, Step, Verdict,
};
use consortium_cli::shared::outcome::describe;
use consortium_cli::shell::failure::{ErrorName, Exit, Failure, SIZE_LIMIT};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Columns, Meter, Output, pairs, say};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::{procedure, terminal};
use consortium_client::entries;
use consortium_procedures::{RequestError, RunError};
use consortium_records::Code;
use consortium_sheets::Entry;
use serde_json::json;

use crate::commands::import::ImportArgs;
use crate::shared::agreements::PROPOSAL_LIMITS;
use crate::shared::entry_advice;
use crate::shared::explain::Explain;
use crate::shared::wording::TRANSACT;

/// Fewer rows take too little time for progress lines in a log.
const LOGGED_ROWS_MIN: u64 = 10_000;
/// The advice for a row whose key already exists in a space whose entries never change.
const TAKEN: &str = "add --existing keep to skip such rows";

pub(super) struct Report<'a> {
    common: &'a Common,
    args: &'a ImportArgs,
    targets: &'a Targets,
    /// Set after `own_failure`.
    is_cancelled: &'a Cell<bool>,
    /// The error that has stopped the report, for example because its output was closed.
    own_failure: Option<Failure>,
    meter: Option<Meter>,
    columns: Columns,
    /// The number of written rows, once the writing has begun.
    written: Option<u64>,
    skipped: u64,
    /// The number of rows whose changes are lost, because their records have erased fields.
    dropped_rows: u64,
    problems: u64,
    /// The exit code for the first problem, and the last advice that was printed.
    exit: Option<Exit>,
    advice: String,
    has_broken_rule: bool,
    /// The operation and the result of the agreement, once it has been proposed.
    pub(super) proposed: Option<(Bytes, Box<Submitted>)>,
}

impl<'a> Report<'a> {
    pub(super) fn new(
        common: &'a Common,
        args: &'a ImportArgs,
        targets: &'a Targets,
        is_cancelled: &'a Cell<bool>,
    ) -> Self {
        Self {
            common,
            args,
            targets,
            is_cancelled,
            own_failure: None,
            meter: None,
            columns: Columns::default(),
            written: None,
            skipped: 0,
            dropped_rows: 0,
            problems: 0,
            exit: None,
            advice: String::new(),
            has_broken_rule: false,
            proposed: None,
        }
    }

    pub(super) fn show(&mut self, event: Event) {
        if let Err(failure) = self.try_show(event) {
            self.own_failure.get_or_insert(failure);
            self.is_cancelled.set(true);
        }
    }

    fn try_show(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            Event::Started { step, rows } => self.start(step, rows),
            Event::Proposed {
                operation,
                submitted,
            } => self.proposed = Some((operation, submitted)),
            Event::Skipped(skipped) => {
                self.skipped = skipped.count;
                for note in skipped.notes {
                    say(format!("note: {note}"));
                }
            }
            Event::Compared { rows } => self.advance_to(rows),
            Event::Removes(fields) => {
                // A real import continues at once, so it is too late to prevent the removal.
                let advice = if self.args.dry_run {
                    "To keep a field that the rulebook declares, use --existing update"
                } else {
                    "`consortium history KEY` shows its values in the retained versions"
                };
                for (name, entries) in fields {
                    let name = terminal::quoted(&name);
                    let noun = if entries == 1 { "record" } else { "records" };
                    say(format!(
                        "warning: the import removes the field {name} from {entries} {noun}, \
                         because the file has no value for it. {advice}"
                    ));
                }
            }
            Event::DropsChanges { rows } => self.dropped_rows = rows,
            Event::Problem(problem) => self.problem(self.explain_problem(problem)),
            Event::Settled { rows, counts } => {
                if let Some(written) = &mut self.written {
                    *written = counts.written();
                }
                self.advance_to(counts.rows);
                self.rows(rows)?;
            }
        }
        Ok(())
    }

    /// Adds the place of `entry` to `failure`.
    fn at_row(&self, entry: &Entry, failure: Failure) -> Failure {
        let key = terminal::quoted(&String::from_utf8_lossy(&entry.key));
        let path = self.args.path.display();
        let line = entry.line;
        Failure {
            what: format!("{path}: line {line}, key {key}: {}", failure.what),
            ..failure
        }
    }

    /// Prints why a row cannot be imported. Advice is printed once for a series of rows.
    fn problem(&mut self, mut failure: Failure) {
        self.problems += 1;
        self.exit.get_or_insert(failure.exit);

        if self.problems > PROBLEMS_MAX {
            return;
        }

        let advice = failure.next.to_string();
        if advice == self.advice {
            failure.next = "".into();
        }
        self.advice = advice;
        let _ = failure.report(self.common);
    }

    fn explain_problem(&self, problem: Problem) -> Failure {
        match problem {
            Problem::Unreadable(error) => unreadable(&self.args.path, &error),
            Problem::LongKey(entry) => {
                let what = format!("the key has more than {KEY_BYTES_MAX} bytes");
                self.at_row(
                    &entry,
                    Failure::usage(ErrorName::InvalidKey, what, "check --key-column"),
                )
            }
            Problem::LongValue(entry) => {
                let what = format!("the value of {} bytes is too long", entry.value.len());
                let next = format!("shorten the row; {SIZE_LIMIT}");
                self.at_row(&entry, Failure::usage(ErrorName::TooLarge, what, next))
            }
            Problem::Repeated { entry, first_line } => {
                let what = format!("the key is repeated from line {first_line}");
                let next = "state a different key or number in each row, remove one of them, or \
                            give --key-column one or more columns that tell the rows apart";
                self.at_row(&entry, Failure::usage(ErrorName::DuplicateKey, what, next))
            }
            Problem::Ambiguous { line, ambiguity } => {
                let what = format!("{}: line {line}: {ambiguity}", self.args.path.display());
                let next = match ambiguity {
                    Ambiguity::Unanswered { now_us, .. } => format!(
                        "if these records come from an earlier import of the rows, add \
                         --imported-after with a time before it, such as 2000-01-01. If the rows \
                         are new, add --imported-after {}",
                        time::write(now_us)
                    ),
                    Ambiguity::OtherWriter { .. } | Ambiguity::Proposed { .. } => String::new(),
                };
                Failure::refused(ErrorName::RowConflict, what, next)
            }
        }
    }

    /// Converts `error`. If the writing has begun, it adds what the user needs to continue.
    pub(super) fn explain(&mut self, error: Error) -> Failure {
        let exit = self.exit.unwrap_or(Exit::Refused);
        let failure = match error {
            Error::Problems { count, may_be_more } => {
                let least = if may_be_more { "at least " } else { "" };
                let plural = if count == 1 { "" } else { "s" };
                let what = format!(
                    "{least}{count} row{plural} cannot be imported, so nothing was written"
                );
                let next = if self.has_broken_rule && self.args.with.is_empty() {
                    "if a rule needs a partner's signature, propose the rows with --with COMPANY"
                } else {
                    ""
                };
                Failure::new(exit, ErrorName::RowsRejected, what, next)
            }
            Error::RejectedAfterTrial => Failure::new(exit, ErrorName::ImportIncomplete, error, ""),
            Error::RejectedTogether(ref rejection) => Failure {
                what: format!("{error}: {}", describe(TRANSACT, &rejection.outcome)),
                ..rejection.clone().explain()
            },
            Error::Batch { .. } if !self.args.with.is_empty() => Failure::usage(
                ErrorName::TooLarge,
                error,
                format!("split the file, because {PROPOSAL_LIMITS}"),
            ),
            Error::Cancelled => Failure::refused(ErrorName::Interrupted, error, ""),
            Error::Temporary(error) => temporary(error),
            Error::PrivateKey { .. } => Failure::refused(
                ErrorName::WouldPublish,
                error,
                "give --key-column a column that is not private",
            ),
            Error::OutsideSpace { .. } => Failure::refused(
                ErrorName::Undeclared,
                error,
                "correct --prefix or the key, or declare the space in the rulebook",
            ),
            Error::Batch { .. } => {
                Failure::usage(ErrorName::TooLarge, error, "shorten the longest rows")
            }
            Error::Entries(entries::Error::NeedsGenesis) => RequestError::NoGenesis.into(),
            Error::Entries(error) => {
                entry_advice::of_entries(error, Some(self.targets), self.args.signing.name())
            }
            Error::Client(error) => error.into(),
        };

        let mut failure = self.own_failure.take().unwrap_or(failure);
        if let Some(written) = self.written {
            failure.what += &format!(". At least {written} rows have been written");
            if failure.exit == Exit::TimedOut || failure.next.to_string().is_empty() {
                failure.next = "run the same command again, which writes no row twice".into();
            }
        }
        failure
    }

    fn start(&mut self, step: Step, total: u64) {
        self.meter = None;
        self.written = (step == Step::Write && self.args.with.is_empty()).then_some(0);

        let what = match step {
            Step::Read => return,
            Step::Write if !self.args.with.is_empty() => return,
            Step::Compare => "comparing",
            // The printed rows show the progress.
            Step::Try if self.args.dry_run => return,
            Step::Try => "checking",
            Step::Write => "importing",
        };
        self.meter = if total < LOGGED_ROWS_MIN {
            Meter::on_terminal(self.common, what, total)
        } else {
            Some(Meter::new(self.common, what, total))
        };
    }

    fn advance_to(&mut self, done: u64) {
        if let Some(meter) = &mut self.meter {
            meter.set(done);
        }
    }

    /// Reports the problems in a batch. A dry run also prints its rows.
    fn rows(&mut self, batch: Vec<(Entry, Verdict)>) -> Result<(), Failure> {
        let output = Output::new(self.common);
        let mut table = Vec::new();
        for (entry, verdict) in batch {
            if let Verdict::Rejected { rejection, .. } = &verdict {
                self.has_broken_rule |= rejection.code() == Some(Code::Rule);
            }
            let (word, problem) = explain_verdict(verdict, self.args.existing);
            let reason = problem.as_ref().map(|failure| &failure.what);

            if self.args.dry_run && output.is_json() {
                let (key, key_encoding) = Encoding::write(&entry.key);
                let (value, encoding) = Encoding::write(&entry.value);
                let item = json!({
                    "line": entry.line, "key": key, "key_encoding": key_encoding, "value": value,
                    "encoding": encoding, "verdict": word, "reason": reason,
                });
                output.line(&item, |_| String::new())?;
            } else if self.args.dry_run {
                let key = terminal::bytes(&entry.key);
                let value = terminal::bytes(&entry.value);
                let verdict = reason.map_or(word.into(), |why| format!("{word}: {why}"));
                table.push(vec![entry.line.to_string(), key, verdict, value]);
            }

            if let Some(problem) = problem {
                self.problem(self.at_row(&entry, problem));
            }
        }

        if table.is_empty() {
            return Ok(());
        }
        let heads = ["line", "key", "verdict", "value"];
        output.lines(&self.columns.format(&heads, &table))
    }

    pub(super) fn finish(mut self, result: Result<Counts, RunError<Error>>) -> Result<(), Failure> {
        self.meter = None;
        let counts = result.map_err(|error| procedure::failure(error, |own| self.explain(own)))?;

        // Unless the user has asked to keep entries, an erasure is the only reason to keep one.
        if self.args.existing != Existing::Keep && counts.kept > 0 {
            say(format!(
                "note: the import skips {} of {} rows, because values of their keys have been \
                 erased. To write such a row on purpose, use `consortium submit put` with \
                 --rewrite-erased",
                counts.kept, counts.rows
            ));
        }

        if self.args.dry_run {
            let writes = counts.written();
            let rows = counts.rows + self.skipped;
            say(format!(
                "note: nothing was written. The import would write {writes} of {rows} rows"
            ));
            return self.require_complete();
        }

        let changed = if self.args.existing == Existing::Update {
            "updated"
        } else {
            "replaced"
        };
        let mut document = json!(counts);
        document["skipped"] = self.skipped.into();
        Output::new(self.common).document(&document, |_| {
            pairs(&[
                ("rows", counts.rows.to_string()),
                ("created", counts.created.to_string()),
                (changed, counts.replaced.to_string()),
                ("unchanged", counts.unchanged.to_string()),
                ("kept", counts.kept.to_string()),
                ("skipped", self.skipped.to_string()),
            ])
        })?;
        self.require_complete()
    }

    /// Fails if a row that is skipped because of an erasure has changes to other fields.
    pub(super) fn require_complete(&self) -> Result<(), Failure> {
        if self.dropped_rows == 0 {
            return Ok(());
        }

        let count = self.dropped_rows;
        let plural = if count == 1 { "" } else { "s" };
        let what = format!(
            "the import leaves out the changes in {count} row{plural}, because fields of the \
             record{plural} have been erased"
        );
        let next = "find the rows with the verdict keep in a --dry-run, clear their cells of the \
                    erased fields, and import them with --existing update";
        Err(Failure::refused(ErrorName::Incomplete, what, next))
    }
}

/// Returns the word for `verdict`, and the failure if it keeps its row from being imported.
fn explain_verdict(verdict: Verdict, existing: Existing) -> (&'static str, Option<Failure>) {
    let is_conflict = matches!(
        verdict,
        Verdict::Outdated | Verdict::Partial | Verdict::Conflict
    );
    let failure = match verdict {
        Verdict::Create => return ("create", None),
        Verdict::Replace if existing == Existing::Update => return ("update", None),
        Verdict::Replace => return ("replace", None),
        Verdict::Unchanged => return ("unchanged", None),
        Verdict::Keep => return ("keep", None),
        Verdict::NotSent => return ("not sent", None),
        Verdict::Outdated => Failure::refused(
            ErrorName::RowConflict,
            "the record has a newer version than the one in the export",
            "remove the row from the file, or export again and repeat your edit",
        ),
        Verdict::Partial => Failure::refused(
            ErrorName::WouldDeleteFields,
            "the row would delete the private fields that were hidden in the export",
            "export again with --fields and with the key that imports, and repeat your edit",
        ),
        Verdict::NotUpdated(refusal) => Failure::refused(
            ErrorName::RowRefused,
            terminal::line(&refusal.to_string()),
            "",
        ),
        Verdict::Conflict => Failure::refused(
            ErrorName::RowConflict,
            "the key has another value, or was deleted",
            "add --existing keep to skip such rows, --existing update to change only the file's \
             columns, or --existing replace to write whole records",
        ),
        Verdict::Refused { reason } => Failure::refused(
            ErrorName::InvalidRecord,
            terminal::line(&reason),
            "correct the row. The readers of private fields check their rules, so it was not sent",
        ),
        Verdict::Rejected {
            rejection,
            is_taken,
        } => {
            let what = describe(TRANSACT, &rejection.outcome);
            let mut failure = rejection.explain();
            failure.what = what;
            if is_taken {
                failure.next = TAKEN.into();
            }
            failure
        }
    };
    let word = if is_conflict { "conflict" } else { "rejected" };
    (word, Some(failure))
}

pub(super) fn unreadable(path: &Path, error: &consortium_sheets::Error) -> Failure {
    let what = format!("{}: {error}", path.display());
    Failure::usage(ErrorName::InvalidSheet, what, error.problem.advice(true))
}

pub(super) fn temporary(error: io::Error) -> Failure {
    Failure::refused(
        ErrorName::FileError,
        Error::Temporary(error),
        "set TMPDIR to a directory with room for several times the size of the file",
    )
}
