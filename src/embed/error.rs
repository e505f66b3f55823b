//! The failures of a ledger, as opposed to the errors with which an application rejects operations.

use std::path::{Path, PathBuf};

use consortium_application::typed::{REJECTED, UNREPORTABLE};
use consortium_blocks::Outcome;
use consortium_engine_client::{AskError, ClientError};
use consortium_membership::register::{LimitRefusal, Refusal};

pub(crate) type Source = Box<dyn std::error::Error + Send + Sync>;

/// The reason why a client or a member has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The members have not given a verified result. After a timeout, the operation may still
    /// execute, so retry it only if it has an id.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// No member could supply the next verified result to a follower.
    #[error("cannot follow the ledger: {0}")]
    Follow(#[from] AskError),
    /// A vote has executed an operation whose proposal the follower has not seen, because it has
    /// started after that.
    #[error(
        "the vote at position {position} has executed an operation that was proposed before the \
         follower started; follow from an earlier position"
    )]
    UnknownBallot {
        /// The position of the deciding vote.
        position: u64,
    },
    /// The operation has executed, but its reply or its error is longer than 128 KiB or cannot be
    /// written as JSON. Do not submit it again.
    #[error("the operation has executed, but its result exceeds 128 KiB or is not JSON")]
    NoResult {
        /// Whether the application has returned a reply, and not an error.
        has_succeeded: bool,
    },
    /// The request was ordered, but its certified outcome is not a result of the application.
    ///
    /// With the code [`UNREPORTABLE`] or a higher one, it has changed nothing. With a lower one, it
    /// has executed, but this program's types do not match those of the members.
    #[error("the request has the result code {code}: {reason}")]
    Outcome {
        /// The result code.
        code: u16,
        /// The meaning of the code.
        reason: String,
    },
    /// An operation or a query cannot be converted to or from JSON.
    #[error("cannot convert a request to or from JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// The genesis file names another application than the client's type.
    #[error("the ledger runs the application '{found}', but this client is for '{expected}'")]
    OtherApplication {
        /// The name that belongs to the client's type.
        expected: &'static str,
        /// The name in the genesis file.
        found: String,
    },
    /// A ledger cannot be founded with these members or this application.
    #[error("cannot found the ledger: {source}")]
    Founding {
        /// The cause.
        source: Source,
    },
    /// The members of a test ledger have not reached the same block.
    #[error("the members disagree: {members}. Check that the snapshot contains the whole state")]
    Disagreement {
        /// The block and the state of each running member.
        members: String,
    },
    /// An action on a member has failed.
    #[error("cannot {action} the member in {}: {source}", dir.display())]
    Member {
        /// The action that failed, such as "start".
        action: &'static str,
        /// The member's directory.
        dir: PathBuf,
        /// The cause.
        source: Source,
    },
}

impl Error {
    /// Explains an outcome that the application's types cannot express.
    pub(crate) fn of_outcome(outcome: &Outcome) -> Self {
        let code = outcome.code;
        if code <= REJECTED && outcome.bytes.is_empty() {
            let has_succeeded = code == 0;
            return Self::NoResult { has_succeeded };
        }

        let text = String::from_utf8_lossy(&outcome.bytes);
        let reason = if let Some(refusal) = Refusal::of(code) {
            refusal.to_string()
        } else if let Some(refusal) = LimitRefusal::of(code) {
            refusal.to_string()
        } else if code < UNREPORTABLE {
            format!("this program's types cannot decode {text}")
        } else {
            text.into_owned()
        };
        Self::Outcome { code, reason }
    }

    pub(crate) fn founding(source: impl Into<Source>) -> Self {
        let source = source.into();
        Self::Founding { source }
    }

    /// Returns a function that reports the failure of `action` on the member in `dir`.
    pub(crate) fn at<E: Into<Source>>(action: &'static str, dir: &Path) -> impl Fn(E) -> Self {
        move |source| Self::Member {
            action,
            dir: dir.into(),
            source: source.into(),
        }
    }
}
