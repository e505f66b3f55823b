//! Prints the problems, the progress and the result of an import.

use consortium_sheets::{Entry, Error};
use serde::Serialize;
use serde_json::json;

use super::batches::{Mode, Row};
use super::{ImportArgs, Plan};
use crate::api::Encoding;
use crate::cli::args::Common;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::{Columns, Meter, Output, pairs, say};
use crate::cli::terminal;

/// How many problems are printed. A mistake in an option tends to affect every row.
const PROBLEMS_MAX: u64 = 20;
/// Fewer rows take too little time for progress lines in a log.
const LOGGED_ROWS_MIN: u64 = 10_000;

/// How many rows have had each outcome in the current pass.
#[derive(Default, Serialize)]
struct Counts {
    rows: u64,
    created: u64,
    replaced: u64,
    unchanged: u64,
    kept: u64,
}

pub(super) struct Report<'a> {
    common: &'a Common,
    args: &'a ImportArgs,
    mode: Mode,
    meter: Option<Meter>,
    columns: Columns,
    counts: Counts,
    problems: u64,
    /// The exit code for the first problem, and the last advice that was printed.
    exit: Option<Exit>,
    advice: String,
}

impl<'a> Report<'a> {
    pub(super) fn new(common: &'a Common, args: &'a ImportArgs) -> Self {
        Self {
            common,
            args,
            mode: Mode::Try,
            meter: None,
            columns: Columns::default(),
            counts: Counts::default(),
            problems: 0,
            exit: None,
            advice: String::new(),
        }
    }

    pub(super) fn unreadable(&self, error: &Error) -> Failure {
        let what = format!("{}: {error}", self.args.path.display());
        Failure::usage(what, error.problem.advice())
    }

    /// Adds the place of `entry` to `failure`.
    pub(super) fn at_row(&self, entry: &Entry, failure: Failure) -> Failure {
        let key = terminal::quoted(&String::from_utf8_lossy(&entry.key));
        let path = self.args.path.display();
        let line = entry.line;
        Failure {
            what: format!("{path}: line {line}, key {key}: {}", failure.what),
            ..failure
        }
    }

    /// Prints why a row cannot be imported. Advice is printed once for a series of rows.
    pub(super) fn problem(&mut self, mut failure: Failure) {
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
        failure.report(self.common);
    }

    pub(super) fn repeated(&mut self, entry: &Entry, first_line: u64) {
        let what = format!("the key is repeated from line {first_line}");
        let next = "remove one of the rows, or choose a --key-column whose cells are all different";
        self.problem(self.at_row(entry, Failure::usage(what, next)));
    }

    /// Returns whether the current pass should stop. A dry run shows every row.
    pub(super) fn has_enough_problems(&self) -> bool {
        match self.mode {
            Mode::Try => self.problems >= PROBLEMS_MAX && !self.args.dry_run,
            Mode::Write => self.problems > 0,
        }
    }

    pub(super) fn require_no_problems(&mut self) -> Result<(), Failure> {
        self.meter = None;
        let Some(exit) = self.exit else {
            return Ok(());
        };

        if self.mode == Mode::Write {
            let failure = Failure::new(
                exit,
                "a row was rejected although it had passed the check",
                "",
            );
            return Err(self.interrupted(failure));
        }

        let least = if self.has_enough_problems() {
            "at least "
        } else {
            ""
        };
        let plural = if self.problems == 1 { "" } else { "s" };
        let count = self.problems;
        let what = format!("{least}{count} row{plural} cannot be imported, so nothing was written");
        Err(Failure::new(exit, what, ""))
    }

    /// Adds to a failure in the middle of a pass what the user needs to continue.
    pub(super) fn interrupted(&self, mut failure: Failure) -> Failure {
        if self.mode == Mode::Write {
            let written = self.counts.created + self.counts.replaced;
            failure.what += &format!(". At least {written} rows have been written");
            if failure.exit == Exit::TimedOut || failure.next.to_string().is_empty() {
                failure.next = "run the same command again, which writes no row twice".into();
            }
        }
        failure
    }

    pub(super) fn start(&mut self, what: &'static str, total: u64) {
        self.meter = None;
        self.meter = if total < LOGGED_ROWS_MIN {
            Meter::on_terminal(self.common, what, total)
        } else {
            Some(Meter::new(self.common, what, total))
        };
    }

    pub(super) fn start_pass(&mut self, mode: Mode, total: u64) {
        assert_eq!(self.problems, 0, "no pass starts after a row has failed");

        self.mode = mode;
        self.counts = Counts::default();

        match mode {
            // The printed rows show the progress.
            Mode::Try if self.args.dry_run => self.meter = None,
            Mode::Try => self.start("checking", total),
            Mode::Write => self.start("importing", total),
        }
    }

    pub(super) fn advance_to(&mut self, done: u64) {
        if let Some(meter) = &mut self.meter {
            meter.set(done);
        }
    }

    /// Counts the rows of a batch and reports their problems. A dry run also prints them.
    pub(super) fn rows(&mut self, batch: Vec<Row>) -> Result<(), Failure> {
        let output = Output::new(self.common);
        let mut table = Vec::new();
        for row in batch {
            let (verdict, problem) = self.count(&row);
            let entry = &row.entry;
            let reason = problem.as_ref().map(|failure| &failure.what);

            if self.args.dry_run && output.is_json() {
                let (key, key_encoding) = Encoding::write(&entry.key);
                let (value, encoding) = Encoding::write(&entry.value);
                let item = json!({
                    "line": entry.line, "key": key, "key_encoding": key_encoding, "value": value,
                    "encoding": encoding, "verdict": verdict, "reason": reason,
                });
                output.line(&item, |_| String::new())?;
            } else if self.args.dry_run {
                let key = terminal::bytes(&entry.key);
                let value = terminal::bytes(&entry.value);
                let verdict = reason.map_or(verdict.into(), |why| format!("{verdict}: {why}"));
                table.push(vec![entry.line.to_string(), key, verdict, value]);
            }

            if let Some(problem) = problem {
                self.problem(self.at_row(entry, problem));
            }
        }

        self.advance_to(self.counts.rows);
        if table.is_empty() {
            return Ok(());
        }
        let heads = ["line", "key", "verdict", "value"];
        output.lines(&self.columns.format(&heads, &table))
    }

    fn count(&mut self, row: &Row) -> (&'static str, Option<Failure>) {
        let counts = &mut self.counts;
        counts.rows += 1;

        let (count, verdict) = match (row.plan, &row.verdict) {
            (Plan::Write { version: 0 }, Some(Ok(()))) => (&mut counts.created, "create"),
            (Plan::Write { .. }, Some(Ok(()))) => (&mut counts.replaced, "replace"),
            (Plan::Write { .. }, Some(Err(failure))) => {
                return ("rejected", Some(Failure::clone(failure)));
            }
            (Plan::Write { .. }, None) => return ("not sent", None),
            (Plan::Unchanged, _) => (&mut counts.unchanged, "unchanged"),
            (Plan::Keep, _) => (&mut counts.kept, "keep"),
            (Plan::Outdated, _) => {
                let what = "the entry has a newer version than the one in the export";
                let next = "remove the row from the file, or export again and repeat your edit";
                return ("conflict", Some(Failure::refused(what, next)));
            }
            (Plan::Conflict, _) => {
                let what = "the key has another value, or was deleted";
                let next =
                    "add --existing keep to skip such rows, or --existing replace to write them";
                return ("conflict", Some(Failure::refused(what, next)));
            }
        };

        *count += 1;
        (verdict, None)
    }

    pub(super) fn finish(self) -> Result<(), Failure> {
        if self.args.dry_run {
            let writes = self.counts.created + self.counts.replaced;
            let rows = self.counts.rows;
            say(format!(
                "note: nothing was written. The import would write {writes} of {rows} rows"
            ));
            return Ok(());
        }

        Output::new(self.common).document(&self.counts, |counts| {
            pairs(&[
                ("rows", counts.rows.to_string()),
                ("created", counts.created.to_string()),
                ("replaced", counts.replaced.to_string()),
                ("unchanged", counts.unchanged.to_string()),
                ("kept", counts.kept.to_string()),
            ])
        })
    }
}
