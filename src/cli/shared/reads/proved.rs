//! Reports the errors of the commands that read state with a proof.

use consortium_engine_client::AskError;
use consortium_procedures::ledger::RequestError;

use crate::shell::failure::Failure;
use crate::shell::target::Targets;

/// Converts the error of a verified read into a failure. If a proof was invalid, the exit code
/// is 4.
pub fn failure(targets: &Targets, error: &AskError) -> Failure {
    match error {
        AskError::Malformed(reason) if targets.genesis.is_some() => {
            let reason = reason.clone();
            RequestError::Unverified { reason }.into()
        }
        AskError::Malformed(_) | AskError::Broken(_) | AskError::Silent | AskError::Problem(_) => {
            let mut failure = targets.request_failed(error);
            failure.is_proof_withheld = error.is_proof_withheld();
            failure
        }
    }
}
