//! Keeps the refusal of a retry from denying its earlier attempt.
//!
//! A retry is checked against the present rulebook, which may no longer allow what has executed
//! under the previous one. "Nothing was sent" would then make the caller write it a second time.

use super::{Entries, Error};
use crate::ClientError;
use crate::write::first_attempt::{FirstAttempt, id_in_use};
use crate::write::guard::UNDECLARED_CODE;

/// Returns `error`, unless it is the rulebook's refusal of a write whose `id` has been used.
pub async fn unless_attempted(entries: &Entries, id: Option<&str>, error: Error) -> Error {
    if !depends_on_rulebook(&error) {
        return error;
    }

    match entries.earlier_round(id).await {
        Ok(earlier) => unless_executed(earlier.as_ref(), error),
        Err(unanswered) => unanswered,
    }
}

/// Like [`unless_attempted`], for a caller that has looked up the `earlier` attempt.
pub(super) fn unless_executed(earlier: Option<&FirstAttempt>, error: Error) -> Error {
    if depends_on_rulebook(&error) && earlier.is_some_and(|attempt| !attempt.has_failed()) {
        return id_in_use().into();
    }
    error
}

fn depends_on_rulebook(error: &Error) -> bool {
    if let Error::Client(ClientError::Refused { problem }) = error {
        return problem.code == UNDECLARED_CODE;
    }
    matches!(error, Error::Record { .. })
}
