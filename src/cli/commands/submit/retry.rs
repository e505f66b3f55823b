//! Reports a write with an id that has already succeeded, although its result has been pruned.
//!
//! The members respond with an error, because they have no result to give. The command must still
//! succeed, or a script that repeats it until it does would never end.

use serde_json::json;

use crate::shell::failure::{Failure, FirstAttempt};
use crate::shell::output::Output;

/// Returns whether `failure` only means that the write needs no repetition. The client reports that
/// only after it has uploaded any forgettable values again.
pub fn has_succeeded(failure: &Failure) -> bool {
    failure.first_attempt == Some(FirstAttempt::Succeeded)
}

/// Prints the line that takes the place of the result.
pub(crate) fn print(output: Output) -> Result<(), Failure> {
    let text = "the write with this id has already succeeded, and its result has been pruned";
    output.line(&json!({ "already_executed": true }), |_| text.into())
}
