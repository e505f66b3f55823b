//! Converts the errors of the business ledger's libraries to failures with advice.
//!
//! This crate cannot implement `From` for that, because it defines neither of the two types.

use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::output::confirm;
use consortium_cli::shell::procedure;
use consortium_procedures::RunError;

pub(crate) trait Explain {
    fn explain(self) -> Failure;
}

impl<E: Explain> Explain for RunError<E> {
    fn explain(self) -> Failure {
        procedure::failure(self, E::explain)
    }
}

/// A result whose error has an explanation.
pub(crate) trait Explained<T> {
    fn explained(self) -> Result<T, Failure>;
}

impl<T, E: Explain> Explained<T> for Result<T, E> {
    fn explained(self) -> Result<T, Failure> {
        self.map_err(E::explain)
    }
}

/// Fails with `what` unless a person at a terminal answers the `question` with yes.
pub(crate) fn ask(question: &str, what: &str, purpose: &str) -> Result<(), Failure> {
    if confirm(question) {
        return Ok(());
    }
    let next = format!("repeat the command and answer y to {purpose}");
    Err(Failure::refused(ErrorName::NotConfirmed, what, next))
}
