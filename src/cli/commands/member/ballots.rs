//! The `ballot` commands, which list the proposals that members vote on, and cast the votes.

use clap::{Args, Subcommand};
use consortium_membership::register::Operation;

use crate::commands::member::governance::Governance;
use crate::commands::member::{departure, show};
use crate::shared::membership::submit_operation::{self, submit_operation};
use crate::shared::membership::vote::{Preview, print_no_effect};
use crate::shared::membership::{folders, lookup};
use crate::shell::failure::Failure;
use crate::shell::options::Common;
use crate::shell::output::{Output, say};
use crate::shell::target::Targets;

#[derive(Debug, Subcommand)]
pub(crate) enum BallotCommand {
    /// List the open ballots with their votes.
    #[command(after_help = "Example:  consortium ballot list --dir ledger")]
    List,
    /// Vote for a ballot, after seeing what it removes.
    #[command(after_help = "Example:  consortium ballot approve ID --dir ledger")]
    Approve(ApproveArgs),
    /// Vote against a ballot.
    #[command(after_help = "Example:  consortium ballot reject ID --dir ledger/member-0")]
    Reject(VoteArgs),
}

#[derive(Debug, Args)]
pub(crate) struct VoteArgs {
    /// The ballot's id or its first digits, or the member that it is about.
    id: String,
}

#[derive(Debug, Args)]
pub(crate) struct ApproveArgs {
    #[command(flatten)]
    vote: VoteArgs,
    #[command(flatten)]
    preview: Preview,
}

pub(crate) async fn run<G: Governance>(
    common: &Common,
    command: &BallotCommand,
) -> Result<(), Failure> {
    let targets = &Targets::find(common)?;
    match command {
        BallotCommand::List => {
            let open = targets.ballots(false).await?;
            Output::new(common).document(&open, show::open_ballots)?;
            if open
                .ballots
                .iter()
                .any(|ballot| ballot.kind == "application")
            {
                say("next: `consortium ballot approve ID --dry-run` shows what a ballot removes");
            }
            Ok(())
        }
        BallotCommand::Approve(args) => approve::<G>(common, targets, args).await,
        BallotCommand::Reject(args) => reject(common, targets, args).await,
    }
}

/// Votes for a ballot. Ballots on application operations are handled separately, because the
/// deciding vote also executes the operation. That vote returns the application's result instead of
/// the ballot's state.
async fn approve<G: Governance>(
    common: &Common,
    targets: &Targets,
    args: &ApproveArgs,
) -> Result<(), Failure> {
    let ballot = lookup::ballot(targets, &args.vote.id).await?;
    if ballot.kind == "application" {
        return G::approve(common, targets, &ballot, args.preview).await;
    }
    if args.preview.dry_run {
        return print_no_effect(common);
    }

    let approval = Operation::Approve(ballot.id);
    if ballot.kind == "exclude"
        && let Some(id) = ballot.member
    {
        departure::warn_of_removal::<G>(targets, &targets.membership(false).await?, id).await?;
        let result = submit_operation::submit(targets, &folders(common)?, &approval).await?;
        return departure::wait(targets, id, result).await.print(common);
    }

    submit_operation(common, targets, &folders(common)?, &approval).await
}

async fn reject(common: &Common, targets: &Targets, args: &VoteArgs) -> Result<(), Failure> {
    let rejection = Operation::Reject(lookup::ballot(targets, &args.id).await?.id);
    submit_operation(common, targets, &folders(common)?, &rejection).await
}
