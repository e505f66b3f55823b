//! Tries a proposal before it is signed, as if all its parties had accepted it.

use bytes::Bytes;
use consortium_cli::shared::outcome::{Kind, describe};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_client::{Client, failed_key_of};

use crate::shared::rejection::at_key;
use crate::shared::writer::Writer;

const NEXT: &str = "correct the agreement. If it will pass later, or only when a certain client \
                    accepts it, add --no-trial";

/// The verdict of the members on a proposal.
pub(super) enum Trial {
    Passes,
    /// It would be rejected now, for the reason in this failure.
    Fails(Failure),
    /// No member responds, or the credential may not read all that rules read.
    Unavailable(Failure),
}

/// Tries the plain proposal `operation`. Its confidential values are encrypted for that.
pub(super) async fn run(client: &Client, writer: &Writer, operation: &Bytes) -> Trial {
    let sealed = match writer.seal_for_dry_run(operation.clone()).await {
        Ok(sealed) => sealed,
        Err(failure) => return Trial::Unavailable(failure),
    };

    match client.dry_run(&sealed).await {
        Ok(tried) if tried.result.code == 0 => Trial::Passes,
        Ok(tried) => {
            let result = describe(Kind::Other, &tried.result);
            let what = format!("even if all parties accepted it now, it would fail: {result}");
            Trial::Fails(at_key(
                Failure::refused(ErrorName::TrialFailed, what, NEXT),
                failed_key_of(operation, &tried),
            ))
        }
        Err(error) => Trial::Unavailable(error.into()),
    }
}
