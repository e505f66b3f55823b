//! Reports a write with an id that has already succeeded, although its result has been pruned.
//!
//! The members respond with an error, because they have no result to give. The command must still
//! succeed, or a script that repeats it until it does would never end.

use serde_json::json;

use crate::cli::shell::failure::{Failure, FirstAttempt};
use crate::cli::shell::output::Output;

/// What a command that replaces a key must say. The ledger remembers an id under the key that
/// signed it, so only the client's own lookups protect a retry with the new key.
pub(crate) const REPLACED_KEY_WARNING: &str = "warning: for the next 24 hours, a retry with an id \
    that the old key used is recognised, but it can execute twice if its first attempt is still in \
    flight, if a member signs it (sign-as), if its client or most members run an earlier release, \
    or if the ledger is restored";

/// Returns whether `failure` only means that the write needs no repetition. The client reports that
/// only after it has uploaded any forgettable values again.
pub(crate) fn has_succeeded(failure: &Failure) -> bool {
    failure.first_attempt == Some(FirstAttempt::Succeeded)
}

/// Prints the line that takes the place of the result.
pub(crate) fn print(output: Output) -> Result<(), Failure> {
    let text = "the write with this id has already succeeded, and its result has been pruned";
    output.line(&json!({ "already_executed": true }), |_| text.into())
}
