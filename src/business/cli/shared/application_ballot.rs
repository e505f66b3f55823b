//! Opens and approves ballots on application operations, such as relaxing the rules of a space (a
//! key prefix with its own access rules).
//!
//! If the operation removes or freezes data, the voter first sees its effect. A vote never fails
//! because that effect is unknown, or a member could block the removal of its own data.

use std::fmt::Display;

use bytes::Bytes;
use consortium_api::BallotEntry;
use consortium_business_procedures::effects::{Effect, Subject, of_act, of_ballot};
use consortium_cli::shared::membership::folders;
use consortium_cli::shared::membership::vote::{Preview, print_no_effect, print_vote};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::target::Targets;
use consortium_membership::register::{Act, Operation, ShareChange};
use consortium_procedures::votes;
use serde_json::json;

use crate::shared::effects;
use crate::shared::explain::ask;
use crate::shared::quota::share_effects;

/// Opens a ballot on `operation` as the member in `--dir`. In a `dev` ledger, all members vote in
/// turn.
pub(crate) async fn move_application(
    common: &Common,
    operation: Bytes,
    preview: Preview,
) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let act = votes::application_motion(&targets, operation)?;

    let effect = of_act(&targets, &act).await;
    if preview.dry_run {
        return print_effect(common, effect?.as_ref());
    }
    let effect = review(effect)?;

    let decision = votes::move_act(&targets, &folders(common)?, &act).await?;
    print_vote(
        common,
        act.name(),
        decision,
        effect.as_ref().map(effects::to_json),
    )
}

/// Opens a ballot on an account's shares, in the same way as [`move_application`].
pub(crate) async fn move_shares(common: &Common, change: ShareChange) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let act = Act::MoveShares(change);
    let decision = votes::move_act(&targets, &folders(common)?, &act).await?;
    print_vote(common, act.name(), decision, None)
}

/// Approves the application `ballot`.
pub(crate) async fn approve(
    common: &Common,
    targets: &Targets,
    ballot: &BallotEntry,
    preview: Preview,
) -> Result<(), Failure> {
    share_effects::note_ballot(targets, ballot.id).await;

    let effect = of_ballot(targets, ballot).await;
    if preview.dry_run {
        let next = "try again, or list more members with --api";
        let effect =
            effect.map_err(|error| Failure::refused(ErrorName::TooFewResponses, error, next))?;
        return print_effect(common, effect.as_ref());
    }
    let effect = review(effect)?;

    let decision = votes::approve_application(targets, &folders(common)?, ballot.id).await?;
    let name = Operation::Approve(ballot.id).name();
    print_vote(
        common,
        name,
        decision,
        effect.as_ref().map(effects::to_json),
    )?;

    if effect.is_some_and(|effect| matches!(effect.subject, Subject::Closing(_))) {
        say(
            "next: once the ballot has passed, each member runs `consortium space close PREFIX`, \
             so that its copy is made",
        );
    }
    Ok(())
}

/// Shows the effect of a vote, and fails only if a person then declines to cast it.
fn review(effect: Result<Option<Effect>, impl Display>) -> Result<Option<Effect>, Failure> {
    match &effect {
        Ok(None) => return Ok(None),
        Ok(Some(effect)) => effects::show(effect),
        Err(error) => say(format!(
            "warning: it is unknown what this ballot removes: {error}"
        )),
    }

    ask("Vote for this?", "no vote was cast", "cast the vote")?;
    Ok(effect.unwrap_or_default())
}

/// Prints the result of `--dry-run`.
fn print_effect(common: &Common, effect: Option<&Effect>) -> Result<(), Failure> {
    let Some(effect) = effect else {
        return print_no_effect(common);
    };
    let document = json!({"effect": effects::to_json(effect)});
    Output::new(common).document(&document, |_| effects::describe(effect))
}
