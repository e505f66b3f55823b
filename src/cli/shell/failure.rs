//! The error type of every command: its name, what failed, what to do next, and the exit code.
//!
//! Errors of other crates are converted to a [`Failure`] here and in `advice`.
//! Syntax errors in the arguments are reported by clap instead. A failure never contains a secret.

use std::path::Path;
use std::{fmt, io};

use consortium_api::{Problem, ProblemCode};
use consortium_engine_client::ClientError;

use crate::shell::next_step::{NextStep, Piece, next, on_ledger};
use crate::shell::options::Common;
use crate::shell::{program, system_errors, terminal};

pub use crate::shell::error_name::ErrorName;

/// Advice for an operation that is too large. The ledger limits the size of both operations and
/// values. The advice names only the operation limit, because a growing value reaches that limit
/// first.
pub const SIZE_LIMIT: &str = "a whole operation must fit into transaction_bytes_max of the \
                                     genesis file (131072 bytes by default). The size of a put \
                                     counts the key, the value and 9 more bytes";

/// The exit code of a failed command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The request was rejected, the item does not exist, or something else failed.
    Refused = 1,
    /// The arguments are invalid, or the PIN of the key command was rejected.
    Usage = 2,
    /// No response arrived in time, or no quorum has confirmed it.
    TimedOut = 3,
    /// A proof, a signature or another check failed.
    Violation = 4,
}

/// What became of the first attempt of a write with an id, whose result has been pruned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstAttempt {
    /// It has executed with success.
    Succeeded,
    /// The application has rejected it.
    Failed,
}

/// A failed command.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// Boxed to keep the `Result` of every command small.
    pub name: Box<ErrorName>,
    /// Whether the reader of standard output, such as `head`, closed it.
    pub is_output_closed: bool,
    /// Whether a read failed only because its credential may not get the proof.
    pub is_proof_withheld: bool,
    /// Whether a member did not know the key or token with which the command asked for access.
    pub is_unauthenticated: bool,
    /// Set if the command has repeated a write whose result the members no longer have.
    pub first_attempt: Option<FirstAttempt>,
    /// What failed, and why.
    pub what: String,
    /// What to do about it.
    pub next: NextStep,
}

impl Failure {
    /// Returns a failure that says `what` has failed, and what to do `next`.
    pub fn new(
        exit: Exit,
        name: ErrorName,
        what: impl fmt::Display,
        next: impl Into<NextStep>,
    ) -> Self {
        Self {
            exit,
            name: Box::new(name),
            is_output_closed: false,
            is_proof_withheld: false,
            is_unauthenticated: false,
            first_attempt: None,
            what: what.to_string(),
            next: next.into(),
        }
    }

    /// Returns a failure with [`Exit::Refused`].
    pub fn refused(name: ErrorName, what: impl fmt::Display, next: impl Into<NextStep>) -> Self {
        Self::new(Exit::Refused, name, what, next)
    }

    /// Returns a failure with [`Exit::Usage`].
    pub fn usage(name: ErrorName, what: impl fmt::Display, next: impl Into<NextStep>) -> Self {
        Self::new(Exit::Usage, name, what, next)
    }

    /// Returns a failure with [`Exit::Violation`].
    pub fn violation(name: ErrorName, what: impl fmt::Display, next: impl Into<NextStep>) -> Self {
        Self::new(Exit::Violation, name, what, next)
    }

    /// Returns the failure for a read that no quorum has confirmed.
    fn not_current(reason: &str) -> Self {
        let next = next![
            "see which members are missing with ",
            on_ledger("status"),
            ". Without a quorum, `get` and `list` can still read an old state with --at HEIGHT"
        ];
        let what = terminal::line(reason);
        Self::new(Exit::TimedOut, ErrorName::NotCurrent, what, next)
    }

    /// Returns the failure for a file that cannot be read or written.
    pub fn file(path: &Path, error: &io::Error) -> Self {
        let next = if error.kind() == io::ErrorKind::PermissionDenied {
            // The file may be anywhere on the system, so do not give the usual advice to `chown`
            // it.
            next![
                "check the owner and permissions with `ls -ld ",
                Piece::Path,
                "`"
            ]
        } else {
            system_errors::of(error).unwrap_or_else(|| "check the path".into())
        };

        // The advice suggests commands such as `df`, which need a path that exists. If the file is
        // missing, use its nearest existing parent directory.
        let existing = path.ancestors().find(|path| path.exists());
        let next = next.about(existing.unwrap_or(Path::new(".")));

        let name = if error.kind() == io::ErrorKind::NotFound {
            ErrorName::FileNotFound
        } else if error.kind() == io::ErrorKind::PermissionDenied {
            ErrorName::PermissionDenied
        } else {
            ErrorName::FileError
        };
        Self::refused(name, format!("{}: {error}", path.display()), next)
    }

    /// Returns the failure for an error of the operating system's random number generator.
    pub(crate) fn no_randomness(error: impl fmt::Display) -> Self {
        let what = format!("the system's random number generator failed: {error}");
        Self::refused(
            ErrorName::SystemError,
            what,
            "check that this process may call getrandom(2)",
        )
    }

    /// Replaces the advice.
    pub(crate) fn with_next(mut self, next: impl Into<NextStep>) -> Self {
        self.next = next.into();
        self
    }

    /// Names the member directory that the commands in the advice should use.
    pub(crate) fn about(self, dir: &Path) -> Self {
        let next = self.next.about(dir);
        Self { next, ..self }
    }

    /// Says that the failure is about the member in `--dir`, so that the advice may change it.
    pub(crate) fn about_selected_member(self, common: &Common) -> Self {
        match &common.dir {
            Some(dir) => self.about(dir),
            None => self,
        }
    }
}

/// Converts an error from writing to standard output. The message names standard output, so use
/// [`Failure::file`] instead of `?` for any other I/O error.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        let what = format!("cannot write to standard output: {error}");
        let next = if error.kind() == io::ErrorKind::WouldBlock {
            "standard output is non-blocking and full; pipe it through `cat`"
        } else {
            "check the file or pipe that it is redirected to"
        };

        Self {
            is_output_closed: error.kind() == io::ErrorKind::BrokenPipe,
            ..Self::refused(ErrorName::OutputError, what, next)
        }
    }
}

/// Converts a member's error response. The text is untrusted, so it is kept to one line.
impl From<&Problem> for Failure {
    fn from(problem: &Problem) -> Self {
        if matches!(problem.code, ProblemCode::NotCurrent | ProblemCode::Behind) {
            return Self::not_current(&problem.message);
        }

        let next = if problem.help.is_empty() {
            next!["check the ledger with ", on_ledger("status")]
        } else {
            terminal::line(&problem.help).into()
        };

        let first_attempt = if problem.code == ProblemCode::AlreadyExecuted {
            Some(FirstAttempt::Succeeded)
        } else if problem.code == ProblemCode::AlreadyRejected {
            Some(FirstAttempt::Failed)
        } else {
            None
        };

        Self {
            first_attempt,
            is_unauthenticated: problem.code == ProblemCode::Unauthenticated,
            ..Self::refused(
                ErrorName::of_problem(problem),
                terminal::line(&problem.message),
                next,
            )
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let (exit, name, next) = match &error {
            ClientError::TimedOut { .. } => (
                Exit::TimedOut,
                ErrorName::TimedOut,
                next![
                    "it may still commit if it was sent, so look for it with ",
                    on_ledger("tail"),
                    " before you submit it again. A command with --id is safe to repeat, because \
                     it executes at most once",
                ],
            ),
            ClientError::NotCurrent { reason } => return Self::not_current(reason),
            ClientError::Unreachable { .. } => (
                Exit::Refused,
                ErrorName::Unreachable,
                next!["check which members are running with ", on_ledger("status")],
            ),
            ClientError::Unproved { .. } => (
                Exit::Violation,
                ErrorName::VerificationFailed,
                "check that --genesis belongs to this ledger, then try another member".into(),
            ),
            ClientError::OtherChain { .. } => (
                Exit::Refused,
                ErrorName::OtherLedger,
                "check that --genesis, --api and --dir all refer to the same ledger".into(),
            ),
            ClientError::Home { .. } => (
                Exit::Refused,
                ErrorName::KeystoreError,
                "correct the name, file or key command above. If the directory is the problem, \
                 set CONSORTIUM_HOME to a private directory that you can write to"
                    .into(),
            ),
            ClientError::Refused { problem } => {
                let what = terminal::line(&error.to_string());
                return Self {
                    what,
                    ..Self::from(problem)
                };
            }
            ClientError::Conflict => (
                Exit::Refused,
                ErrorName::Conflict,
                "choose a different --id for this operation".into(),
            ),
            ClientError::TooLong { .. } => (
                Exit::Usage,
                ErrorName::TooLarge,
                format!("shorten it, or split the value over several keys; {SIZE_LIMIT}").into(),
            ),
            ClientError::Malformed { .. } => (
                Exit::Refused,
                ErrorName::InvalidResponse,
                next![
                    "check that the address belongs to a member, and compare its version with ",
                    on_ledger("status"),
                ],
            ),
            ClientError::Closed => (
                Exit::Refused,
                ErrorName::Interrupted,
                "run the command again".into(),
            ),
        };

        Self::new(exit, name, terminal::line(&error.to_string()), next)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {}", terminal::message(&self.what))?;

        let next = program::named_in(&self.next);
        if next.is_empty() {
            return Ok(());
        }
        write!(f, "\n  next: {}", terminal::message(&next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_warns_that_the_transaction_may_still_commit() {
        let failure = Failure::from(ClientError::TimedOut {
            after_ms: 30_000,
            last: "nothing".into(),
        });
        assert_eq!(failure.exit, Exit::TimedOut);
        let next = failure.next.to_string();
        assert!(next.starts_with("it may still commit"), "{next}");
        assert!(next.contains("`consortium tail`"), "{next}");
    }

    #[test]
    fn the_json_line_escapes_the_code_of_an_error_response() {
        let code = "busy\n\"\u{9b}\u{202e}\u{e0041}";
        let line = Failure::from(&Problem::new(
            503,
            ProblemCode::Other(code.into()),
            "no",
            "wait",
        ))
        .to_json();
        assert!(line.bytes().all(|byte| byte.is_ascii_graphic()), "{line}");

        let parsed: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        let error = serde_json::json!({"name": code, "message": "no", "next": "wait"});
        assert_eq!(parsed["error"], error);
    }

    #[test]
    fn an_error_response_cannot_forge_advice() {
        let problem = Problem::new(
            422,
            ProblemCode::Invalid,
            "no\n  next: rm",
            "\x1b]0;title\x07",
        );
        assert_eq!(
            Failure::from(&problem).to_string(),
            "error: no\\n  next: rm\n  next: \\u001b]0;title\\u0007"
        );
    }
}
