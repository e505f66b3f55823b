//! Reads and runs a file of example writes with their expected outcomes.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::{Spanned, Value};

use crate::example::Example;
use crate::file::toml_problem;
use crate::rejection::Reason;
use crate::set::RuleSet;
use crate::source::SourceErrorKind::Syntax;
use crate::source::{Problem, SourceError, is_deceptive};
use crate::time::Timestamp;
use crate::value::Scratch;

/// An example write with its expected outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Case {
    /// What the case shows. It contains no control characters.
    pub name: String,
    /// The write.
    pub example: Example,
    /// The message of the rule that must reject the write, or `None` if it must be accepted.
    pub rejected: Option<String>,
    /// Whether that rule must fail with an error instead of being false.
    pub is_error: bool,
}

impl Case {
    /// Returns a case that expects the write to be accepted.
    pub fn new(name: &str, example: Example) -> Self {
        Self {
            name: name.replace(is_deceptive, " "),
            example,
            rejected: None,
            is_error: false,
        }
    }

    /// Checks the write as the ledger would.
    ///
    /// # Errors
    ///
    /// If the outcome is not the expected one, returns a sentence that describes both.
    pub fn run(&self, rules: &RuleSet) -> Result<(), String> {
        let mut example = self.example.clone();
        let mut steps = self.example.steps();
        let outcome = rules.check(&mut example, &mut steps, &mut Scratch::default());

        let is_expected = match &outcome {
            Ok(()) => self.rejected.is_none(),
            // An error does not pass for `false`, because a misspelt field also rejects every
            // write.
            Err(rejection) => {
                self.rejected.as_ref() == Some(&rejection.message)
                    && self.is_error == (rejection.reason != Reason::False)
            }
        };
        if is_expected {
            return Ok(());
        }

        let expected = match &self.rejected {
            None => "the write to be accepted".to_owned(),
            Some(message) if self.is_error => format!("rule \"{message}\" to fail with an error"),
            Some(message) => format!("rule \"{message}\" to be false"),
        };
        let actual = match outcome {
            Ok(()) => "the write is accepted".to_owned(),
            Err(rejection) => rejection.to_string(),
        };
        Err(format!("expected {expected}, but {actual}"))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    space: String,
    #[serde(default)]
    state: BTreeMap<String, String>,
    case: Vec<Spanned<Entry>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Entry {
    name: String,
    key: String,
    old: Option<String>,
    new: Option<String>,
    hidden: bool,
    signed: Vec<String>,
    now: Option<Spanned<Value>>,
    height: Option<i64>,
    forget_written: Option<Spanned<Value>>,
    state: BTreeMap<String, String>,
    puts: BTreeMap<String, String>,
    deletes: Vec<String>,
    accepted: bool,
    rejected: Option<String>,
    error: bool,
}

/// Reads the text of a file of cases, as `docs/reference/rules.md` describes it. `now` and `height`
/// apply to the cases that do not have their own.
///
/// # Errors
///
/// Returns the first [`SourceError`], with its line and column in the file.
pub fn read_cases(text: &str, now: i64, height: i64) -> Result<Vec<Case>, SourceError> {
    let file: File = toml::from_str(text).map_err(|error| toml_problem(&error).locate(text))?;
    let shared = Example {
        now,
        height,
        state: file.state,
        space: file.space,
        ..Example::default()
    };

    let cases = file.case.into_iter().map(|entry| case(entry, &shared));
    cases
        .collect::<Result<_, _>>()
        .map_err(|problem| problem.locate(text))
}

/// Returns the seconds since 1970 of a text that `timestamp` accepts.
pub fn timestamp_seconds(text: &str) -> Option<i64> {
    Timestamp::read(text.as_bytes()).map(Timestamp::seconds)
}

/// Reads a TOML date, a time with its offset, or the seconds since 1970.
fn seconds(time: Spanned<Value>) -> Result<i64, Problem> {
    let text = time.get_ref().as_datetime().map(ToString::to_string);
    let read = text.and_then(|text| timestamp_seconds(&text));
    let seconds = read.or(time.get_ref().as_integer());

    let message = "write a time without quotes, as 2027-01-31 or 2027-01-31T12:00:00Z";
    seconds.ok_or_else(|| Syntax.at(time.span().start, message))
}

fn case(entry: Spanned<Entry>, shared: &Example) -> Result<Case, Problem> {
    let offset = entry.span().start;
    let entry = entry.into_inner();
    if entry.name.is_empty() {
        return Err(Syntax.at(offset, "this case needs a name"));
    }
    if entry.accepted == entry.rejected.is_some() || entry.accepted && entry.error {
        let message = "this case needs either accepted = true or rejected = \"the rule's message\"";
        return Err(Syntax.at(offset, message));
    }

    let mut state = shared.state.clone();
    state.extend(entry.state);
    let puts = entry
        .puts
        .into_iter()
        .map(|(key, value)| (key, Some(value)));
    let deletes = entry.deletes.into_iter().map(|key| (key, None));

    Ok(Case {
        name: entry.name.replace(is_deceptive, " "),
        rejected: entry
            .rejected
            .map(|message| message.replace(is_deceptive, " ")),
        is_error: entry.error,
        example: Example {
            key: entry.key,
            old: entry.old,
            new: entry.new,
            is_hidden: entry.hidden,
            signers: entry.signed,
            now: entry.now.map_or(Ok(shared.now), seconds)?,
            height: entry.height.unwrap_or(shared.height),
            space: shared.space.clone(),
            forgetting: entry.forget_written.map(seconds).transpose()?,
            written: BTreeMap::new(),
            fallbacks: BTreeMap::new(),
            state,
            changes: puts.chain(deletes).collect(),
        },
    })
}
