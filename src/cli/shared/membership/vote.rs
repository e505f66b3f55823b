//! Prints the result of a vote on an operation of the application.

use clap::Args;
use consortium_membership::register::Done;
use consortium_procedures::votes::Decision;
use serde::Serialize;
use serde_json::{Value, json};

use crate::shared::membership::submit_operation::OperationResult;
use crate::shell::failure::Failure;
use crate::shell::options::Common;
use crate::shell::output::{Output, say};

/// The option that shows the effect of a permanent step instead of taking it.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct Preview {
    /// Only show what would be removed or frozen, without agreeing to it.
    #[arg(long)]
    pub dry_run: bool,
}

/// The output of a vote on an application operation.
#[derive(Serialize)]
struct Vote {
    #[serde(flatten)]
    result: OperationResult,
    #[serde(skip_serializing_if = "Option::is_none")]
    effect: Option<Value>,
}

/// Prints the result of `--dry-run` for a vote that removes nothing.
pub fn print_no_effect(common: &Common) -> Result<(), Failure> {
    let text = "effect: this removes and freezes no records";
    Output::new(common).document(&json!({ "effect": null }), |_| text.into())
}

/// Prints the result of the vote called `name`, with the `effect` that the voter has seen.
pub fn print_vote(
    common: &Common,
    name: &'static str,
    decision: Decision,
    effect: Option<Value>,
) -> Result<(), Failure> {
    let vote = Vote {
        result: OperationResult::of(name, decision),
        effect,
    };
    Output::new(common).document(&vote, |vote| vote.result.table())?;

    if let Done::Open { ballot, .. } = decision.done {
        say(format!(
            "next: the other members vote with `consortium ballot approve {ballot} --dir \
             MEMBER_DIR`"
        ));
    }
    Ok(())
}
