//! `checkpoint verify` for running members, which compares their snapshots.
//!
//! A member whose snapshot differs from the agreed one causes exit code 4. If the comparison is
//! inconclusive, the exit code is 1.

use consortium_admin::snapshots::{Comparison, Listing, Mismatch, Remedy, Uncompared, compare};
use consortium_api::Standing;
use consortium_engine_client::AskError;
use futures_util::future::{join, join_all};

use crate::commands::checkpoint::name_of;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_ledger};
use crate::shell::options::Common;
use crate::shell::output::{Output, progress, say, short, table};
use crate::shell::target::{QUICK, Targets};
use crate::shell::terminal;

pub(super) async fn run(common: &Common) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let (listings, silent) = listings(&targets).await?;
    let progress = progress(common, "segments");
    let comparison = compare(&listings, silent, targets.limit, progress).await;

    for (member, height) in &comparison.deleted {
        say(format!("note: {member} no longer has snapshot {height}"));
    }
    Output::new(common).document(&comparison, text)?;
    comparison.verdict()?;
    Ok(())
}

/// Fetches each member's snapshots and status. Also returns the members that do not respond.
async fn listings(targets: &Targets) -> Result<(Vec<Listing>, Vec<Uncompared>), Failure> {
    let limit = targets.limit.min(QUICK);
    let answers = targets.members.iter().map(|member| {
        join(
            member.api.checkpoints(limit),
            targets.standing(member, limit),
        )
    });
    let answers = join_all(answers).await;

    let mut listings = Vec::new();
    let mut silent = Vec::new();
    let mut errors = Vec::new();
    for (target, answer) in targets.members.iter().zip(answers) {
        let error = match answer {
            (Ok(listed), Ok(Standing::Serving(status))) => {
                listings.push(Listing {
                    id: status.member.id,
                    name: name_of(target),
                    api: target.api.clone(),
                    snapshots: listed.checkpoints,
                    faulty_max: status.order.faults_tolerated,
                    has_note: status.note.is_some(),
                });
                continue;
            }
            (Err(error), _) | (_, Err(error)) => error,
            (Ok(_), Ok(Standing::Starting(_))) => AskError::Broken("it is still starting".into()),
        };

        silent.push(Uncompared {
            member: name_of(target),
            height: None,
            why: error.to_string(),
            remedy: Remedy::AskAgain,
        });
        errors.push(error);
    }

    if listings.is_empty() {
        return Err(targets.request_failed(&AskError::of_all(errors)));
    }
    Ok((listings, silent))
}

impl From<Mismatch<'_>> for Failure {
    fn from(mismatch: Mismatch<'_>) -> Self {
        let status = on_ledger("status");
        let next = match mismatch {
            Mismatch::Differs(_) => {
                let next = "stop that member and download its data again with `consortium rejoin \
                            --dir MEMBER_DIR --api URL --replace-data --start`";
                return Self::violation(ErrorName::SnapshotsDiffer, mismatch, next);
            }
            Mismatch::Disputed(_) => next![
                "list all members with --api. Do not replace any member's data until at least f + \
                 1 members agree"
            ],
            Mismatch::Alone => next!["list more members with --api URL,URL"],
            Mismatch::Incomplete { remedy, .. } => match remedy {
                Remedy::AskAgain => next!["run this command again when that member responds"],
                Remedy::ReadNote => next!["follow the note about that member in ", status],
                Remedy::Wait => next![
                    "check whether that member lags with ",
                    status,
                    ", and run this command again when it has caught up",
                ],
            },
        };

        Self::refused(ErrorName::ComparisonUndecided, mismatch, next)
    }
}

fn text(comparison: &Comparison) -> String {
    let rows: Vec<Vec<String>> = comparison
        .checkpoints
        .iter()
        .map(|checkpoint| {
            vec![
                checkpoint.height.to_string(),
                short(checkpoint.digest),
                short(checkpoint.manifest),
                checkpoint.segments.to_string(),
                checkpoint.members.join(" "),
            ]
        })
        .collect();
    let heads = ["height", "digest", "manifest", "segments", "equal at"];
    let mut text = table(&heads, &rows);

    if comparison.ok && rows.is_empty() {
        text += "\nno member has a snapshot yet, so there is nothing to compare";
    }
    for fault in &comparison.faults {
        text += &format!("\nfault  {fault}");
    }
    for dispute in &comparison.disputed {
        text += &format!("\ndisputed  {}", terminal::line(&dispute.to_string()));
    }
    for uncompared in &comparison.uncompared {
        text += &format!(
            "\nnot compared  {}",
            terminal::line(&uncompared.to_string())
        );
    }

    text
}

#[cfg(test)]
mod tests {
    use consortium_admin::snapshots::Difference;

    use super::*;
    use crate::shell::failure::Exit;

    #[test]
    fn only_a_proven_difference_is_a_violation() {
        let difference = Difference {
            member: "a".into(),
            height: Default::default(),
            segment: None,
            what: "differs".into(),
        };
        assert_eq!(
            Failure::from(Mismatch::Differs(&difference)).exit,
            Exit::Violation
        );
        let failure = Failure::from(Mismatch::Incomplete {
            reasons: "halted".into(),
            remedy: Remedy::ReadNote,
        });
        assert_eq!(failure.exit, Exit::Refused);
        assert!(failure.next.to_string().starts_with("follow the note"));
    }
}
