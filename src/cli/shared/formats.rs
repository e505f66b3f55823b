//! Explains that a command needs a newer format than the ledger has.

use consortium_procedures::upgrade::StatusError;

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_ledger};

/// Converts `error`. `what` names the feature that needs a certain format.
pub(crate) fn explain(error: StatusError, what: &str) -> Failure {
    match error {
        StatusError::OldFormat { rules, needed } => Failure::refused(
            ErrorName::NeedsNewerFormat,
            format!("this ledger uses {rules}, but {what} needs format {needed}"),
            next![
                "upgrade it first. Its members run `consortium upgrade consent`, and you can \
                 follow that with ",
                on_ledger("upgrade status")
            ],
        ),
        StatusError::Request(error) => error.into(),
    }
}
