//! Explains that a command needs a newer format than the ledger has.

use consortium_procedures::upgrade::{self, StatusError};

use crate::cli::shell::failure::{ErrorName, Failure};
use crate::cli::shell::next_step::{next, on_ledger};
use crate::cli::shell::target::Targets;

/// Fails unless the ledger has at least this format. `what` names the feature that needs it.
pub(crate) async fn require_format(
    targets: &Targets,
    format: u8,
    what: &str,
) -> Result<(), Failure> {
    let rules = upgrade::require_format(targets, format).await;
    rules.map(drop).map_err(|error| explain(error, what))
}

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
