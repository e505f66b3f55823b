//! Sorts the errors of a write by what they say about its earlier attempts.

use consortium_api::ProblemCode;
use consortium_engine_client::unstable::depends_on_state;

use crate::ClientError;
use crate::confidential::ConfidentialError;
use crate::entries::Error;

impl Error {
    /// Returns whether a write with this id may have executed, and repeating it will not tell. See
    /// [`ClientError::is_in_doubt`].
    pub fn is_in_doubt(&self) -> bool {
        self.client_error().is_some_and(ClientError::is_in_doubt)
    }

    /// Returns whether the id belongs to another write. See [`ClientError::Conflict`].
    pub fn is_conflict(&self) -> bool {
        self.client_error() == Some(&ClientError::Conflict)
    }

    pub(in crate::entries) fn client_error(&self) -> Option<&ClientError> {
        let (Self::Client(error) | Self::Confidential(ConfidentialError::Client(error))) = self
        else {
            return None;
        };
        Some(error)
    }
}

/// Returns whether a write can fail with `error` although an earlier attempt has succeeded, and its
/// caller would not learn that by repeating it.
pub(super) fn may_hide_attempt(error: &Error) -> bool {
    // The rejected round may have had a successor.
    let is_rejected = |error: &ClientError| error.has_code(ProblemCode::AlreadyRejected);

    is_refusal(error)
        || error.is_conflict()
        || error.is_in_doubt()
        || error.client_error().is_some_and(is_rejected)
}

/// Returns whether `error` says that the present state of the ledger does not allow the write.
pub(super) fn is_refusal(error: &Error) -> bool {
    match error {
        Error::Client(error) | Error::Confidential(ConfidentialError::Client(error)) => {
            depends_on_state(error)
        }

        Error::Confidential(_)
        | Error::NoBook
        | Error::NoValue { .. }
        | Error::NeverWritten { .. }
        | Error::NothingToErase { .. }
        | Error::Erased { .. }
        | Error::Fields { .. }
        | Error::Record { .. }
        | Error::WouldBeRejected { .. }
        | Error::WrongValue { .. } => true,

        Error::Read(_) => error.claims_closed(),

        Error::Rejected { .. }
        | Error::Neighbours(_)
        | Error::Archive(_)
        | Error::Json { .. }
        | Error::NeedsGenesis
        | Error::Unsupported { .. }
        | Error::Invalid { .. } => false,
    }
}
