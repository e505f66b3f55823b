//! The errors of a whole operation, and of one request to one member.

use std::path::{Path, PathBuf};
use std::time::Duration;

use consortium_api::{Problem, ProblemCode, Refusal};

/// The reason why a submission or a read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The client did not get enough responses in time. A submitted transaction may still execute.
    ///
    /// It is safe to retry [`Client::submit_named`](super::Client::submit_named) with the same id.
    /// Calling [`Client::submit`](super::Client::submit) again signs a new transaction.
    #[error("no answer within {after_ms} ms (last attempt: {last})")]
    TimedOut {
        /// How long the client waited, in milliseconds.
        after_ms: u64,
        /// The last thing that a member reported.
        last: String,
    },
    /// No quorum of the members has confirmed that the answer to a read is current, because too
    /// many of them are down, cut off or behind. The read can be repeated.
    #[error("{reason}")]
    NotCurrent {
        /// A description of the newest known state.
        reason: String,
    },
    /// No member could be reached.
    #[error("no member answers: {reason}")]
    Unreachable {
        /// The last connection error.
        reason: String,
    },
    /// The request was rejected. Either the client's own validation failed, or so many members
    /// rejected the request that at least one of them must be correct, or every member denied
    /// access (see [`ClientError::is_access_denied`]). A faulty member can deny access and still
    /// pass a transaction on, so repeat a denied write with the same id.
    #[error("refused: {}", problem.message)]
    Refused {
        /// The reason for the rejection.
        #[source]
        problem: Problem,
    },
    /// The id or sequence number was already used for a different operation. That earlier operation
    /// is not affected. If the client cannot prove that it was different, the error
    /// [is in doubt](ClientError::is_in_doubt) instead.
    #[error("another operation has this id; use a new id for each operation")]
    Conflict,
    /// A response failed verification. Either the member is faulty, or the genesis file belongs to
    /// a different ledger.
    #[error("verification failed: {reason}")]
    Unproved {
        /// The check that failed.
        reason: String,
    },
    /// The member serves a different ledger than the client expects.
    #[error("{place} serves another ledger: {got}, expected {want}")]
    OtherChain {
        /// The member's name or address.
        place: String,
        /// The chain ID that the member reported.
        got: String,
        /// The chain ID that the client expects.
        want: String,
    },
    /// The operation or the id is empty or too long. Nothing was sent.
    #[error("{what} has {bytes} bytes, but must have 1 to {most} bytes")]
    TooLong {
        /// What has the wrong length: the operation or the id.
        what: &'static str,
        /// Its length in bytes.
        bytes: usize,
        /// The maximum length in bytes.
        most: usize,
    },
    /// An address is invalid, or its response cannot be parsed because the member is faulty or runs
    /// an incompatible version.
    #[error("invalid address or response for {place}: {reason}")]
    Malformed {
        /// The address.
        place: String,
        /// What is wrong with the address or the response.
        reason: String,
    },
    /// A file with a key, a saved id or credentials cannot be read or written. Nothing was sent.
    #[error("{path}: {reason}", path = path.display())]
    Home {
        /// The file or directory.
        path: PathBuf,
        /// What went wrong.
        reason: String,
    },
    /// The client shut down while the submission was waiting.
    #[error("the client was shut down")]
    Closed,
}

impl ClientError {
    /// Returns whether this is [`ClientError::NotCurrent`].
    pub fn is_not_current(&self) -> bool {
        matches!(self, Self::NotCurrent { .. })
    }

    /// Returns whether the members no longer have the key, because its prefix is closed.
    pub fn is_closed_key(&self) -> bool {
        self.has_code(ProblemCode::Closed)
    }

    /// Returns whether this is a rejection with the error `code`.
    pub fn has_code(&self, code: ProblemCode) -> bool {
        matches!(self, Self::Refused { problem } if problem.code == code)
    }
}

/// Returns the error for a response or a file that has failed verification.
pub fn unproved(reason: impl ToString) -> ClientError {
    ClientError::Unproved {
        reason: reason.to_string(),
    }
}

/// Returns the error for a request that the client itself refuses.
pub fn invalid(reason: impl ToString) -> ClientError {
    let reason = reason.to_string();
    let problem = Refusal::Invalid { reason }.into();
    ClientError::Refused { problem }
}

/// Returns the error for a file that cannot be read or written.
pub fn bad_file(path: &Path, reason: impl ToString) -> ClientError {
    ClientError::Home {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

/// Returns the error for a call that has timed out, with a description of the `last` attempt.
pub fn timed_out(after: Duration, last: impl ToString) -> ClientError {
    ClientError::TimedOut {
        after_ms: u64::try_from(after.as_millis()).unwrap_or(u64::MAX),
        last: last.to_string(),
    }
}

/// The reason why a request to a member failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The connection could not be opened, or it broke.
    #[error("{0}")]
    Broken(String),
    /// The member did not respond in time.
    #[error("no answer in time")]
    Silent,
    /// The member responded with an error, or TLS failed (see [`AskError::is_access_denied`]).
    #[error("{0}")]
    Problem(#[source] Problem),
    /// The response cannot be parsed, or it failed verification.
    #[error("invalid response: {0}")]
    Malformed(String),
}

impl AskError {
    /// Returns whether a read has failed because no quorum has confirmed that its answer is
    /// current. The client or a member may have found that.
    pub fn is_not_current(&self) -> bool {
        self.has_code(ProblemCode::NotCurrent) || self.has_code(ProblemCode::Behind)
    }

    /// Returns whether a follower cannot continue, because its key has lost its name.
    pub fn is_key_replaced(&self) -> bool {
        self.has_code(ProblemCode::KeyReplaced)
    }

    /// Returns whether the member responded with the error `code`.
    pub fn has_code(&self, code: ProblemCode) -> bool {
        matches!(self, Self::Problem(problem) if problem.code == code)
    }

    /// Converts this error into the error of the whole operation, which took the time `waited`.
    pub fn into_client_error(self, waited: Duration) -> ClientError {
        if self.is_not_current() {
            let reason = self.to_string();
            return ClientError::NotCurrent { reason };
        }

        match self {
            Self::Silent => timed_out(waited, "no response"),
            Self::Broken(reason) => ClientError::Unreachable { reason },
            Self::Malformed(reason) => ClientError::Unproved { reason },
            Self::Problem(problem) => ClientError::Refused { problem },
        }
    }
}

/// Returns the error for one member's invalid response.
pub fn malformed(reason: impl ToString) -> AskError {
    AskError::Malformed(reason.to_string())
}

/// Returns the error for an answer that too few members have confirmed.
pub fn not_current(message: String) -> AskError {
    let help = "check that a quorum of the members is running and connected, and try again";
    AskError::Problem(Problem::new(503, ProblemCode::NotCurrent, message, help))
}

/// Returns the error for a member that serves another ledger, with the status Misdirected Request.
pub fn other_ledger() -> AskError {
    AskError::Problem(Problem::new(
        421,
        ProblemCode::OtherLedger,
        "the member at that address serves another ledger",
        "check that --genesis, --api and --dir belong to the same ledger; a restored ledger has a \
         new genesis file and numbers its events from 0",
    ))
}
