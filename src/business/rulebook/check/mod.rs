//! Finds what is wrong with a rulebook that parses, and runs its test cases.
//!
//! A *problem* is something that cannot work on any ledger, such as a rule that no write could
//! meet. Anything that only might be a mistake is a *warning*.

mod access;
mod actions;
mod cases;
mod formulas;
mod operations;
mod private_keys;
mod private_rules;
mod rules;
mod shapes;
pub(crate) mod tokens;
mod types;

use std::fmt;

use consortium_confidential::PRIVATE;

use crate::rulebook::{Edition, Rulebook};
use crate::space::Space;

/// The result of [`Rulebook::check`]. Each list is in the order of the file's spaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The number of test cases that had their expected outcome.
    pub passed: usize,
    /// The test cases that did not.
    pub failures: Vec<Finding>,
    /// The written rules that no test case expects to reject a write.
    pub uncovered: Vec<Finding>,
    /// The reasons to refuse the rulebook, apart from `failures`.
    pub problems: Vec<Finding>,
    /// What the ledger would accept, but the author probably does not intend.
    pub warnings: Vec<Finding>,
}

impl Report {
    /// Returns whether there are no problems and no failed test cases.
    pub fn is_ok(&self) -> bool {
        self.problems.is_empty() && self.failures.is_empty()
    }
}

/// Something that [`Rulebook::check`] has found. It is displayed as `line 3: MESSAGE`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The line, counted from 1.
    pub line: usize,
    /// The name of the space that it concerns. It is empty if it concerns the whole file.
    pub space: String,
    /// What was found. It contains no control characters.
    pub message: String,
}

impl Finding {
    fn of_file(message: String) -> Self {
        let space = String::new();
        Self {
            line: 1,
            space,
            message,
        }
    }

    fn new(space: &Space, line: usize, message: &str) -> Self {
        Self {
            line,
            space: space.name.clone(),
            message: message.replace(consortium_rules::is_deceptive, " "),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.message)
    }
}

impl Rulebook {
    /// Returns the reasons why no ledger accepts a proposal of this rulebook. The parser allows
    /// them, because a ledger may have stored such a text and still has to enforce it.
    pub fn refusals(&self) -> Vec<Finding> {
        let mut refusals = Vec::new();
        if self.edition == Edition::First {
            refusals.push(Finding::of_file(
                "the file must begin with the line `edition = 2`".into(),
            ));
        }

        if !self.spaces.iter().any(Space::has_private_fields) {
            return refusals;
        }
        for space in &self.spaces {
            if !space.prefix.starts_with(PRIVATE.as_bytes()) && space.fields.is_empty() {
                let message = format!(
                    "the space {} has no fields, so it would publish a private record that gets \
                     one of its keys by mistake. Declare its fields",
                    space.name
                );
                refusals.push(Finding::new(space, space.line, &message));
            }
        }
        refusals
    }

    /// Runs the test cases, and looks for settings and rules that cannot work. It needs no ledger.
    pub fn check(&self) -> Report {
        let mut report = Report {
            problems: self.refusals(),
            ..Report::default()
        };

        // Edition 1 gives some settings another meaning, so further findings could mislead.
        if self.edition == Edition::First {
            return report;
        }

        if self.spaces.is_empty() {
            report.warnings.push(Finding::of_file(
                "the file declares no spaces. If an export wrote it, check whether that \
                          export failed"
                    .into(),
            ));
        }

        for name in self
            .labels
            .keys()
            .filter(|name| !self.has_partners && !self.members.contains(*name))
        {
            report.warnings.push(Finding::of_file(format!(
                "{name:?} has a label, but is not a company of this file"
            )));
        }

        for space in &self.spaces {
            access::check(self, space, &mut report);
            formulas::check(self, space, &mut report);
            rules::check(self, space, &mut report);
            actions::check(self, space, &mut report);
            cases::run(self, space, &mut report);
        }
        report
    }
}
