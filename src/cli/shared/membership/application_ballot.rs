//! Opens and approves ballots on application operations, such as relaxing the rules of a space (a
//! key prefix with its own access rules).

use bytes::Bytes;
use consortium_procedures::votes::{self, Decision};

use crate::cli::shared::membership::folders;
use crate::cli::shared::membership::submit_operation::OperationResult;
use crate::cli::shared::quota::share_effects;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::Common;
use crate::cli::shell::output::{Output, say};
use crate::cli::shell::target::Targets;
use crate::crypto::Digest;
use crate::membership::register::{Act, Done, Operation, ShareChange};

/// Opens a ballot on `operation` as the member in `--dir`. In a `dev` ledger, all members vote in
/// turn.
pub(crate) async fn move_application(common: &Common, operation: Bytes) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let act = votes::application_motion(&targets, operation)?;
    let decision = votes::move_act(&targets, &folders(common)?, &act).await?;
    print_vote(common, act.name(), decision)
}

/// Opens a ballot on an account's shares, in the same way as [`move_application`].
pub(crate) async fn move_shares(common: &Common, change: ShareChange) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let act = Act::MoveShares(change);
    let decision = votes::move_act(&targets, &folders(common)?, &act).await?;
    print_vote(common, act.name(), decision)
}

/// Approves the application ballot `id`.
pub(crate) async fn approve(common: &Common, targets: &Targets, id: Digest) -> Result<(), Failure> {
    share_effects::note_ballot(targets, id).await;
    let decision = votes::approve_application(targets, &folders(common)?, id).await?;
    print_vote(common, Operation::Approve(id).name(), decision)
}

/// Prints the result of the vote called `name`.
pub(crate) fn print_vote(
    common: &Common,
    name: &'static str,
    decision: Decision,
) -> Result<(), Failure> {
    let result = OperationResult::of(name, decision);
    Output::new(common).document(&result, OperationResult::table)?;

    if let Done::Open { ballot, .. } = decision.done {
        say(format!(
            "next: the other members vote with `consortium ballot approve {ballot} --dir \
             MEMBER_DIR`"
        ));
    }
    Ok(())
}
