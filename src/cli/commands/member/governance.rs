//! What an application adds to the decisions of the members.

use std::collections::BTreeSet;
use std::time::Duration;

use consortium_api::{BallotEntry, Health};
use consortium_committee::MemberId;
use consortium_engine_client::Api;
use consortium_membership::register::Operation;
use consortium_procedures::votes;

use crate::commands::member::pending::{self, Pending};
use crate::shared::membership::folders;
use crate::shared::membership::vote::{Preview, print_vote};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::target::Targets;

/// The step of a member's departure that a command is about to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// The member asks to leave.
    Leaving {
        /// Whether `--force` was given.
        is_forced: bool,
    },
    /// Another member votes for its removal.
    Removal,
    /// None, because an earlier command has decided it.
    Decided,
}

/// The application's part in `member`, `ballot` and `status`. The provided methods suit an
/// application in which no data belongs to a particular member.
pub trait Governance {
    /// Warns of what the departure of `member` leaves behind. An error prevents the `step`.
    async fn on_departure(
        _targets: &Targets,
        _member: MemberId,
        _step: Departure,
    ) -> Result<(), Failure> {
        Ok(())
    }

    /// Approves a `ballot` on an operation of the application, or shows its effect.
    async fn approve(
        common: &Common,
        targets: &Targets,
        ballot: &BallotEntry,
        preview: Preview,
    ) -> Result<(), Failure> {
        if preview.dry_run {
            return Err(Failure::refused(
                ErrorName::Unsupported,
                "this program cannot tell the effect of the application's operations",
                "see the operation with `consortium ballot list`",
            ));
        }

        let decision = votes::approve_application(targets, &folders(common)?, ballot.id).await?;
        print_vote(common, Operation::Approve(ballot.id).name(), decision, None)
    }

    /// Returns everything that waits for one of the members in `own`.
    async fn pending(targets: &Targets, own: &BTreeSet<MemberId>) -> Result<Pending, Failure> {
        pending::ballots_and_upgrades(targets, own).await
    }

    /// Returns how many agreements wait for the member at `api`, which has reported `health`.
    async fn count_agreements(_api: &Api, _health: &Health, _limit: Duration) -> Option<usize> {
        None
    }
}
