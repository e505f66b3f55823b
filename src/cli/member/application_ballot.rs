//! Opens and approves ballots on application operations, such as relaxing the rules of a space (a
//! key prefix with its own access rules).
//!
//! The operation executes with the deciding vote, so that vote returns the application's result
//! instead of the state of the ballot. The application can still reject an operation that the
//! members approved.

use bytes::Bytes;

use super::super::args::Common;
use super::super::failure::Failure;
use super::super::output::{Output, say};
use super::super::target::Targets;
use super::folders;
use super::submit_operation::{OperationResult, check_format, submit_as, unreadable};
use crate::api::{Outcome, Submitted};
use crate::cli::outcome::{Kind, describe};
use crate::crypto::Digest;
use crate::membership::register::{Act, Done, MOVED_BYTES_MAX, Operation, Refusal, ShareChange};

/// Opens a ballot on `operation` as the member in `--dir`. In a `dev` ledger, all members vote in
/// turn.
pub(crate) async fn move_application(common: &Common, operation: Bytes) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    check_format(&targets, "ballots on application operations")?;

    let act = Act::MoveApplication(operation);
    let bytes = act.to_bytes();
    let id = match act.ballot() {
        Some(id) if Act::from_bytes(&bytes).is_ok() => id,
        Some(_) | None => {
            return Err(Failure::usage(
                format!(
                    "the operation in a ballot must have 1 to {MOVED_BYTES_MAX} bytes and must not \
                     start with a zero byte"
                ),
                "split the change into smaller ones",
            ));
        }
    };

    vote(common, &targets, act.name(), bytes, id).await
}

/// Opens a ballot on an account's shares, in the same way as [`move_application`].
pub(crate) async fn move_shares(common: &Common, change: ShareChange) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let act = Act::MoveShares(change);
    let id = act
        .ballot()
        .expect("a proposal to change shares must have a ballot id");
    vote(common, &targets, act.name(), act.to_bytes(), id).await
}

/// Approves the application ballot `id`.
pub(super) async fn approve(common: &Common, targets: &Targets, id: Digest) -> Result<(), Failure> {
    crate::cli::records::share_effects::note_ballot(targets, id).await;
    let approval = Operation::Approve(id);
    vote(common, targets, approval.name(), approval.to_bytes(), id).await
}

/// Submits the encoded vote as each member in turn, until the ballot passes or all have voted.
async fn vote(
    common: &Common,
    targets: &Targets,
    name: &'static str,
    bytes: Vec<u8>,
    id: Digest,
) -> Result<(), Failure> {
    let decode = |submitted: &Submitted| {
        let outcome = submitted.result.as_ref().ok_or_else(unreadable)?;
        if let Some(refusal) = Refusal::of(outcome.code) {
            return Ok(Err(refusal));
        }
        if outcome.code != 0 {
            return Err(rejected(outcome));
        }

        // While the ballot is open, a vote returns the ballot's state. Any other result means that
        // this vote decided it, and comes from the application executing the operation.
        let is_open = |done: &Done| matches!(done, Done::Open { ballot, .. } if *ballot == id);
        let value = outcome.encoding.read(&outcome.value).unwrap_or_default();
        let open = Done::from_bytes(&value).filter(is_open);
        Ok(Ok(open.unwrap_or(Done::Effective)))
    };

    let approval = Operation::Approve(id);
    let mut result = submit_as(targets, &folders(common)?, &approval, &bytes, decode).await?;
    result.operation = name;

    Output::new(common).document(&result, OperationResult::table)?;
    if result.result == "open" {
        say(format!(
            "next: the other members vote with `consortium ballot approve {id} --dir MEMBER_DIR`"
        ));
    }
    Ok(())
}

/// Returns the failure for an approved operation that the application rejected.
fn rejected(result: &Outcome) -> Failure {
    let result = describe(Kind::Other, result);
    Failure::refused(
        format!("the ballot passed, but the application rejected its operation: {result}"),
        "nothing changed and the ballot is closed. Correct the operation and propose it again",
    )
}
