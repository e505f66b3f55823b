//! Opens and approves ballots on application operations, such as relaxing the rules of a space (a
//! key prefix with its own access rules).
//!
//! The operation executes with the deciding vote, so that vote returns the application's result
//! instead of the state of the ballot. The application can still reject an operation that the
//! members approved.

use std::process::ExitCode;

use bytes::Bytes;

use super::super::args::Common;
use super::super::failure::Failure;
use super::super::node_access;
use super::super::output::{Output, say};
use super::super::target::Targets;
use super::folders;
use super::submit_operation::{Told, check_format, next_of, submit_bytes, unreadable};
use crate::api::Outcome;
use crate::cli::outcome::{Kind, describe};
use crate::crypto::Digest;
use crate::membership::register::{Act, Done, MOVED_BYTES_MAX, Operation, Refusal};

/// Opens a ballot on `operation` as the member in `--dir`. In a `dev` ledger, all members vote in
/// turn.
pub(crate) async fn move_application(
    common: &Common,
    operation: Bytes,
) -> Result<ExitCode, Failure> {
    let targets = Targets::find(common)?;
    check_format(&targets, "ballots on application operations")?;
    let act = Act::MoveApplication(operation);
    let bytes = act.to_bytes();
    let Some(id) = act.ballot().filter(|_| Act::from_bytes(&bytes).is_ok()) else {
        return Err(Failure::usage(
            format!(
                "the operation in a ballot must have 1 to {MOVED_BYTES_MAX} bytes and must not \
                 start with a zero byte"
            ),
            "split the change into smaller ones",
        ));
    };
    vote(common, &targets, (act.name(), bytes), id).await
}

/// Approves the application ballot `id`.
pub(super) async fn approve(
    common: &Common,
    targets: &Targets,
    id: Digest,
) -> Result<ExitCode, Failure> {
    let approval = Operation::Approve(id);
    vote(common, targets, (approval.name(), approval.to_bytes()), id).await
}

/// Submits `bytes` as each voter in turn, until the ballot `id` has passed or all have voted.
async fn vote(
    common: &Common,
    targets: &Targets,
    (name, bytes): (&'static str, Vec<u8>),
    id: Digest,
) -> Result<ExitCode, Failure> {
    let folders = folders(common)?;
    let (mut told, mut refused) = (None, None);
    for folder in &folders {
        let secret = node_access::identity(folder).map_err(|failure| failure.about(folder))?;
        let submitted = submit_bytes(targets, secret, bytes.clone()).await?;
        let result = submitted.result.as_ref().ok_or_else(unreadable)?;
        if let Some(refusal) = Refusal::of(result.code) {
            if folders.len() > 1 {
                say(format!("{}: {refusal}", folder.display()));
            }
            refused = Some(refusal);
            continue;
        }
        let said = result.encoding.read(&result.value).unwrap_or_default();
        if result.code != 0 {
            return Err(in_vain(result));
        }
        // While the ballot is open, a vote returns the ballot's state. Any other result means that
        // this vote decided it, and comes from the application executing the operation.
        let is_open = |done: &Done| matches!(done, Done::Open { ballot, .. } if *ballot == id);
        let open = Done::from_bytes(&said).filter(is_open);
        let done = open.unwrap_or(Done::Effective);
        told = Some(Told::of(name, submitted.height, &done));
        if open.is_none() {
            break;
        }
    }
    let Some(told) = told else {
        let refusal = refused.unwrap_or(Refusal::NotListed);
        let next = next_of(&Operation::Approve(id), refusal);
        return Err(Failure::refused(refusal, next));
    };
    Output::new(common).document(&told, Told::table)?;
    if told.result == "open" {
        say(format!(
            "next: the other members vote with `consortium member approve {id} --dir MEMBER_DIR`"
        ));
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the failure for an approved operation that the application rejected.
fn in_vain(result: &Outcome) -> Failure {
    let result = describe(Kind::Other, result);
    Failure::refused(
        format!("the ballot passed, but the application rejected its operation: {result}"),
        "nothing changed and the ballot is closed. Correct the operation and propose it again",
    )
}
