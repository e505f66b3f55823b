//! Reports a write with an id that has already succeeded, although its result has been pruned.
//!
//! The members respond with an error, because they have no result to give. The command must still
//! succeed, or a script that repeats it until it does would never end.

use bytes::Bytes;
use serde_json::json;

use super::failure::{Failure, FirstAttempt};
use super::output::Output;
use crate::client::{ForgettableSpace, needs_salt};

/// Returns whether `failure` only means that `operation` needs no repetition. That is not known
/// for a forgettable value, which the first attempt may have failed to upload.
pub(super) fn has_succeeded(
    failure: &Failure,
    spaces: &[ForgettableSpace],
    operation: &Bytes,
) -> bool {
    failure.first_attempt == Some(FirstAttempt::Succeeded) && !needs_salt(spaces, operation)
}

/// Prints the line that takes the place of the result.
pub(super) fn print(output: Output) -> Result<(), Failure> {
    let text = "the write with this id has already succeeded, and its result has been pruned";
    output.line(&json!({ "already_executed": true }), |_| text.into())
}
