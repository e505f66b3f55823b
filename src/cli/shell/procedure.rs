//! Shared code for the commands that run a procedure of `consortium_procedures`.

use consortium_procedures::RunError;
use consortium_procedures::setup::SettingsError;

use crate::shell::failure::{ErrorName, Exit, Failure};
use crate::shell::next_step::{next, on_ledger};

/// Converts the error of a run. `explain` converts the procedure's own error.
pub fn failure<E>(error: RunError<E>, explain: impl FnOnce(E) -> Failure) -> Failure {
    match error {
        RunError::Failed(error) => explain(error),
        RunError::Stopped => Failure::refused(
            ErrorName::Interrupted,
            "the command was stopped",
            "repeat it to continue",
        ),
        RunError::Stalled { at } => Failure::new(
            Exit::TimedOut,
            ErrorName::NoProgress,
            format!("the command makes no progress at the step {at}"),
            next![
                "check the ledger with ",
                on_ledger("status"),
                ", and repeat this command"
            ],
        ),
    }
}

impl<E: Into<Failure>> From<RunError<E>> for Failure {
    fn from(error: RunError<E>) -> Self {
        failure(error, Into::into)
    }
}

impl From<SettingsError> for Failure {
    fn from(error: SettingsError) -> Self {
        match error {
            SettingsError::Address(error) => error.into(),
            SettingsError::Ports(error) => error.into(),
        }
    }
}
