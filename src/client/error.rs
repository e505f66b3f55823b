//! The errors of a [`Client`](super::Client).

use std::path::PathBuf;

use consortium_api::Problem;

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
    /// No member could be reached.
    #[error("no member answers: {reason}")]
    Unreachable {
        /// The last connection error.
        reason: String,
    },
    /// The request was rejected. Either the client's own validation failed, or so many members
    /// rejected the request that at least one of them must be correct.
    #[error("refused: {}", problem.message)]
    Refused {
        /// The reason for the rejection.
        #[source]
        problem: Problem,
    },
    /// The id or sequence number was already used for a different operation. That earlier operation
    /// is not affected.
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
    /// A key, a saved id or a certificate file cannot be read or written. Nothing was sent.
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
