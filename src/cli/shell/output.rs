//! Prints data on standard output, and messages and progress on standard error.
//!
//! Everything except [`Output::bytes`] and a piped [`Output::value`] is escaped by `terminal`.
//! Table cells and stream rows also have their line breaks escaped. Code that adds free-form lines
//! to a document must pass untrusted text through `terminal::line` itself.

use std::collections::VecDeque;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use consortium_api::Encoding;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::Serialize;

use crate::shell::failure::{ErrorName, Exit, Failure};
use crate::shell::options::{Common, Format, Progress};
use crate::shell::{program, terminal};

static FAILS_WHEN_CLOSED: AtomicBool = AtomicBool::new(false);

/// Chooses whether printing fails once the reader has closed standard output. By default the output
/// is discarded instead, so that the command finishes its work and reports its own result.
pub(crate) fn set_fails_when_closed(fails: bool) {
    FAILS_WHEN_CLOSED.store(fails, Ordering::Relaxed);
}

/// If this variable is 1, errors are repeated as JSON whatever the format of standard output.
const JSON_ERRORS_VARIABLE: &str = "CONSORTIUM_JSON_ERRORS";

static HAS_JSON_OUTPUT: AtomicBool = AtomicBool::new(false);

/// Records the format of standard output, because JSON output also selects JSON errors.
pub(crate) fn set_format(format: Format) {
    HAS_JSON_OUTPUT.store(format == Format::Json, Ordering::Relaxed);
}

/// Standard output, in the format that the user chose.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    format: Format,
}

impl Output {
    /// Returns the output in the format of `--output`.
    pub fn new(common: &Common) -> Self {
        Self {
            format: common.output,
        }
    }

    /// Returns whether the format is JSON.
    pub fn is_json(self) -> bool {
        self.format == Format::Json
    }

    /// Returns whether the format is CSV.
    pub fn is_csv(self) -> bool {
        self.format == Format::Csv
    }

    /// Prints `value` as a JSON document, or as the text that the `table` callback returns.
    pub fn document<T: Serialize>(
        self,
        value: &T,
        table: impl FnOnce(&T) -> String,
    ) -> Result<(), Failure> {
        let text = match self.format {
            Format::Json => json(value, true),
            Format::Table | Format::Csv => table(value),
        };
        self.lines(&text)
    }

    /// Prints one stream item on one line, as JSON or as the text that the `row` callback returns.
    pub fn line<T: Serialize>(
        self,
        value: &T,
        row: impl FnOnce(&T) -> String,
    ) -> Result<(), Failure> {
        let text = match self.format {
            Format::Json => json(value, false),
            Format::Table | Format::Csv => terminal::line(&row(value)),
        };
        self.lines(&text)
    }

    /// Prints escaped text, followed by one line break.
    pub fn lines(self, text: &str) -> Result<(), Failure> {
        let text = terminal::block(text.trim_end_matches('\n'));
        self.bytes(format!("{text}\n").as_bytes())
    }

    /// Prints a stored value, which is escaped only if standard output is a terminal.
    pub fn value(self, value: &[u8]) -> Result<(), Failure> {
        self.bytes(&printed_value(value, io::stdout().is_terminal()))
    }

    /// Prints bytes without escaping them, and flushes.
    pub fn bytes(self, bytes: &[u8]) -> Result<(), Failure> {
        let mut out = io::stdout().lock();
        let Err(error) = out.write_all(bytes).and_then(|()| out.flush()) else {
            return Ok(());
        };

        let failure = Failure::from(error);
        if failure.is_output_closed && !FAILS_WHEN_CLOSED.load(Ordering::Relaxed) {
            return Ok(());
        }
        Err(failure)
    }
}

/// Returns what `get` prints. Text gets a final line break if it lacks one, and binary data that
/// goes to a file or a pipe is unchanged.
fn printed_value(value: &[u8], is_terminal: bool) -> Vec<u8> {
    let mut text = match (Encoding::write(value), is_terminal) {
        ((_, Encoding::Hex), false) => return value.to_vec(),
        ((_, Encoding::Hex), true) => terminal::bytes(value),
        ((text, Encoding::Utf8), false) => text,
        ((text, Encoding::Utf8), true) => terminal::prose(&text),
    };

    if !text.ends_with('\n') {
        text.push('\n');
    }
    text.into_bytes()
}

fn json<T: Serialize>(value: &T, is_pretty: bool) -> String {
    let text = if is_pretty {
        serde_json::to_string_pretty(value)
    } else {
        serde_json::to_string(value)
    };
    text.expect("a command's output should serialize to JSON")
}

/// Prints an escaped message on standard error.
pub fn say(text: impl std::fmt::Display) {
    print_stderr(&terminal::message(&program::named_in(text)));
}

/// Prints a warning, unless it repeats a recent one. A command can find a problem before it has a
/// client, which then finds the same problem before it signs.
pub fn warn(warning: &str) {
    const RECENT_MAX: usize = 256;
    static RECENT: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

    let mut recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    if recent.iter().all(|printed| printed != warning) {
        recent.push_front(warning.to_owned());
        recent.truncate(RECENT_MAX);
        say(format!("warning: {warning}"));
    }
}

/// Prints text that is already escaped on standard error.
pub fn print_stderr(text: &str) {
    // If standard error is closed, there is nowhere else to report that.
    let _closed = writeln!(io::stderr().lock(), "{text}");
}

impl Failure {
    /// Prints the failure on standard error.
    pub fn print(&self) {
        print_stderr(&self.to_string());
        self.print_json();
    }

    /// Prints the failure as one line of JSON, if the user has asked for that. The line goes to
    /// standard error, because a command may already have printed its one document when it fails.
    pub(crate) fn print_json(&self) {
        let is_requested = std::env::var_os(JSON_ERRORS_VARIABLE).is_some_and(|value| value == "1");
        if is_requested || HAS_JSON_OUTPUT.load(Ordering::Relaxed) {
            print_stderr(&self.to_json());
        }
    }

    pub(super) fn to_json(&self) -> String {
        let line = serde_json::json!({"error": {
            "name": self.name.to_string(),
            "message": self.what,
            "next": program::named_in(&self.next),
        }});
        terminal::line(&line.to_string())
    }

    /// Prints the failure and returns its exit code. If the advice suggests a command, that command
    /// gets the user's `--dir` or `--api`, so that it can be pasted and reaches the same ledger.
    pub fn report(mut self, common: &Common) -> ExitCode {
        // The services are not restarted after this status. Each start would try the PIN again.
        if consortium_keyfiles::protected::credentials_were_rejected() {
            self.exit = Exit::Usage;
            *self.name = ErrorName::PinRejected;
            self.next = "correct the PIN or the credentials of the key command first, for example \
                         in /etc/default/consortium, and then start again"
                .into();
        }

        self.next = self.next.with_options(common);
        self.print();
        ExitCode::from(self.exit as u8)
    }
}

/// The maximum width that a column is padded to. Longer cells are printed whole. A limit is needed
/// because `format!` panics on widths above 65,535.
const WIDTH_MAX: usize = 4096;

/// Formats rows as aligned columns under upper-case headings.
pub fn table(heads: &[&str], rows: &[Vec<String>]) -> String {
    Columns::default().format(heads, rows)
}

/// The widths of a table that is formatted in parts. A column grows if a later part needs it.
#[derive(Debug, Default)]
pub struct Columns(Vec<usize>);

impl Columns {
    /// Formats the next `rows`. Only the first part starts with the headings.
    pub fn format(&mut self, heads: &[&str], rows: &[Vec<String>]) -> String {
        let mut headings: Option<Vec<String>> = None;
        if self.0.is_empty() {
            self.0.resize(heads.len(), 0);
            headings = Some(heads.iter().map(|head| head.to_uppercase()).collect());
        }

        let escape = |row: &Vec<String>| row.iter().map(|cell| terminal::line(cell)).collect();
        let rows: Vec<Vec<String>> = headings
            .into_iter()
            .chain(rows.iter().map(escape))
            .collect();

        for row in &rows {
            for (width, cell) in self.0.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count()).min(WIDTH_MAX);
            }
        }

        let line = |cells: &Vec<String>| {
            let padded: Vec<String> = cells
                .iter()
                .zip(&self.0)
                .map(|(cell, &width)| format!("{cell:<width$}"))
                .collect();
            padded.join("  ").trim_end().to_owned()
        };
        rows.iter().map(line).collect::<Vec<_>>().join("\n")
    }
}

/// Formats one name and value per line, with the values aligned.
pub fn pairs(pairs: &[(&str, String)]) -> String {
    let width = pairs.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let lines: Vec<String> = pairs
        .iter()
        .map(|(name, value)| terminal::line(format!("{name:<width$}  {value}").trim_ascii_end()))
        .collect();
    lines.join("\n")
}

/// Formats a table cell, with a dash if there is no value.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

/// Formats a table cell for a condition.
pub fn yes_or_no(is_true: bool) -> String {
    String::from(if is_true { "yes" } else { "no" })
}

/// Abbreviates an id to its first 12 characters for a table.
pub fn short(id: impl std::fmt::Display) -> String {
    id.to_string().chars().take(12).collect()
}

/// The template of the progress bar.
const BAR: &str = "{msg} {wide_bar} {percent}%  {per_sec}  {eta} left";

/// Reports the progress of a long task, as a bar or as JSON lines.
pub struct Meter {
    bar: Option<ProgressBar>,
    is_json: bool,
    what: &'static str,
    shown: u64,
    /// The amount that was already done when the task was resumed.
    before: u64,
    total: u64,
    start: Instant,
}

impl Meter {
    /// Starts reporting on a task of `total` units.
    pub fn new(common: &Common, what: &'static str, total: u64) -> Self {
        let is_terminal = io::stderr().is_terminal();
        let bar = if common.progress == Progress::Auto && is_terminal {
            let bar = ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::stderr());
            let style = ProgressStyle::with_template(BAR);
            bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
            bar.enable_steady_tick(Duration::from_millis(200));
            bar.set_message(what);
            Some(bar)
        } else {
            None
        };

        let is_json = bar.is_none() && common.progress != Progress::None;
        Self {
            bar,
            is_json,
            what,
            shown: 0,
            before: 0,
            total,
            start: Instant::now(),
        }
    }

    /// Like [`Meter::new`], but prints JSON lines only if `--progress json` asks for them.
    pub fn on_terminal(common: &Common, what: &'static str, total: u64) -> Option<Self> {
        let meter = Self::new(common, what, total);
        (meter.bar.is_some() || common.progress == Progress::Json).then_some(meter)
    }

    /// Records that `done` units were completed earlier, so that they do not inflate the rate.
    pub(crate) fn resumed(mut self, done: u64) -> Self {
        self.before = done;
        if let Some(bar) = &self.bar {
            bar.set_position(done);
            bar.reset_eta();
        }
        self
    }

    /// Reports that `done` units are complete. A JSON line is printed at every tenth of the total.
    pub fn set(&mut self, done: u64) {
        if let Some(bar) = &self.bar {
            bar.set_position(done);
        }

        let tenth = done.saturating_mul(10) / self.total.max(1);
        if self.is_json && tenth > self.shown {
            self.shown = tenth;

            let what = self.what;
            let total = self.total;
            let seconds = self.start.elapsed().as_secs_f64().max(1e-6);
            let per_second = done.saturating_sub(self.before) as f64 / seconds;
            say(serde_json::json!({
                "progress": what, "done": done, "total": total, "per_second": per_second.round(),
                "seconds_left": (total.saturating_sub(done) as f64 / per_second).round(),
            }));
        }
    }

    /// Removes the bar from the terminal. Dropping the meter has the same effect.
    pub fn finish(self) {
        if let Some(bar) = self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Returns a progress callback for a task whose total is not known in advance. It takes the
/// completed and the total number of units, and creates its [`Meter`] on the first call.
pub fn progress(common: &Common, what: &'static str) -> impl FnMut(u64, u64) {
    let mut meter = None;
    move |done, total| {
        let meter = meter.get_or_insert_with(|| Meter::new(common, what, total));
        meter.set(done);
    }
}

/// Lets a person at a terminal stop before a permanent step. A script always continues.
pub fn confirm(question: &str) -> bool {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return true;
    }

    say(format!("{question} [y/N]"));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_cannot_start_a_row() {
        let cell = || "x\ny\u{202e}".to_owned();
        assert_eq!(table(&["a"], &[vec![cell()]]), "A\nx\\ny\\u202e");
        assert_eq!(pairs(&[("a", cell())]), "a  x\\ny\\u202e");
    }

    #[test]
    fn a_value_is_escaped_only_on_a_terminal() {
        for (value, piped, shown) in [
            (&b"paid"[..], &b"paid\n"[..], "paid\n"),
            (b"a\n\tb\n\n", b"a\n\tb\n\n", "a\n\tb\n\n"),
            (b"\xe2\x80\xae", b"\xe2\x80\xae\n", "\\u202e\n"),
            (b"\x1b[2J", b"\x1b[2J", "\"\\u001b[2J\"\n"),
            (b"\x9b\xff", b"\x9b\xff", "hex:9bff\n"),
        ] {
            assert_eq!(printed_value(value, false), piped);
            assert_eq!(printed_value(value, true), shown.as_bytes());
        }
    }

    #[test]
    fn a_cell_of_any_length_stands_in_a_table() {
        let long = "x".repeat(100_000);
        let text = table(&["a", "b"], &[vec![long.clone(), "y".into()]]);
        assert!(text.ends_with(&format!("{long}  y")));
    }
}
