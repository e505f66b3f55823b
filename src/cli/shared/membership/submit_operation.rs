//! Prints the result of a membership operation, and gives advice if it is rejected.

use std::path::PathBuf;

use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_membership::register::{Done, LimitRefusal, Operation, Refusal};
use consortium_procedures::votes::{self, Change, Decision, VoteError};
use serde::Serialize;

use crate::shared::membership::own_folder;
use crate::shared::outcome::{Kind, describe};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{NextStep, Piece, next, on_ledger, on_member};
use crate::shell::options::Common;
use crate::shell::output::{Output, or_dash, pairs, say};
use crate::shell::target::Targets;
use crate::shell::terminal;

/// The result of a membership operation.
#[derive(Serialize)]
pub(crate) struct OperationResult {
    operation: &'static str,
    /// One of `done`, `open` (the ballot needs more votes) and `fell` (the ballot was rejected).
    result: &'static str,
    pub(crate) height: Height,
    ballot: Option<Digest>,
    approvals: Option<u32>,
    votes_needed: Option<u32>,
    /// The steps that are still needed before the change has its full effect.
    pub(crate) remains: Vec<String>,
}

/// Submits the operation on behalf of each member in turn, given the members' directories
/// (`folders`). Stops when the ballot is decided or all of these members have voted.
pub(crate) async fn submit(
    targets: &Targets,
    folders: &[PathBuf],
    operation: &Operation,
) -> Result<OperationResult, Failure> {
    let decision = votes::submit(targets, folders, operation).await?;
    Ok(OperationResult::of(operation.name(), decision))
}

/// Returns the failure for a result that this program cannot decode.
pub(crate) fn unreadable() -> Failure {
    VoteError::Unreadable.into()
}

impl From<VoteError> for Failure {
    fn from(error: VoteError) -> Self {
        match error {
            VoteError::Request(error) => error.into(),
            VoteError::Rights(error) => error.into(),
            VoteError::Identity { dir, source } => Self::from(source).about(&dir),
            VoteError::NoVoter => Self::usage(
                ErrorName::NeedsMemberDir,
                "this command must be signed by a member, but no member was found",
                "add --dir MEMBER_DIR",
            ),
            VoteError::Refused { operation, refusal } => refused(&operation, refusal),
            VoteError::Limited { refusal, detail } => limited(refusal, &terminal::line(&detail)),
            VoteError::Rejected { ref outcome } => Self::refused(
                ErrorName::of_result(outcome.code),
                format!("{error}: {}", describe(Kind::Other, outcome)),
                "nothing changed and the ballot is closed. Correct the operation and propose it \
                 again",
            ),
            VoteError::Unreadable => Self::refused(
                ErrorName::InvalidResponse,
                error,
                next![
                    "compare `consortium --version` with the versions in ",
                    on_ledger("status")
                ],
            ),
            VoteError::FirstFormat { .. } => Self::refused(
                ErrorName::NeedsNewerFormat,
                error,
                "format 1 cannot be upgraded, so this needs a new ledger",
            ),
            VoteError::Unmovable => Self::usage(
                ErrorName::TooLarge,
                error,
                "split the change into smaller ones",
            ),
        }
    }
}

fn limited(refusal: LimitRefusal, detail: &str) -> Failure {
    let next = match refusal {
        LimitRefusal::TooManyViews => format!("try again after {detail} by the ledger's time"),
        LimitRefusal::OtherAddress => format!(
            "repeat this command with --address {detail}. You can change the address later with \
             `consortium member address`"
        ),
        LimitRefusal::Limited | _ => "sign with the identity key of a member".into(),
    };
    Failure::refused(ErrorName::of_result(refusal.code()), refusal, next)
}

fn refused(operation: &Operation, refusal: Refusal) -> Failure {
    if refusal == Refusal::AlreadyInvited && matches!(operation, Operation::Join(_)) {
        return Failure::refused(
            ErrorName::InvitedUnderOtherName,
            "this key was invited under another name",
            next![
                "repeat this command with --name and the name that is shown by ",
                on_ledger("member list")
            ],
        );
    }
    Failure::refused(
        ErrorName::of_result(refusal.code()),
        refusal,
        next_of(operation, refusal),
    )
}

fn next_of(operation: &Operation, refusal: Refusal) -> NextStep {
    if *operation == Operation::Renew && refusal == Refusal::NoChange {
        return "this member already requested a new key, which it gets when the next view \
             (epoch) starts"
            .into();
    }

    let list = on_ledger("member list");
    match refusal {
        Refusal::NotListed => "name the directory of a current member with --dir".into(),
        Refusal::NoBallot | Refusal::NoMember | Refusal::AlreadyVoted | Refusal::NoChange => {
            next!["check the current members and ballots with ", list]
        }
        Refusal::BadMark => "wait until the member has caught up, then try again".into(),
        Refusal::BadProof | Refusal::KeyUsed => next![
            "check that --dir and the ledger are the intended ones. ",
            on_member("key show"),
            " prints the keys that were used",
        ],
        Refusal::Malformed => "a name must have 1 to 64 bytes, and an address at most 255 bytes \
             without spaces. There can be up to 8 tags, each a lower-case word \
             of up to 32 bytes"
            .into(),
        Refusal::NoSeat => next![
            "a member gets a consensus key when it joins the committee; see ",
            list
        ],
        Refusal::NoVote => next![
            "a newcomer votes once its member has started and caught up; see ",
            list
        ],
        Refusal::NoSponsor => {
            "run `consortium member sponsor PARTNER MEMBER` as the partner, and then as \
            the member that will sponsor it"
                .into()
        }
        Refusal::NotInvited => next![
            "check the name and the key against the open invitations in ",
            list
        ],
        Refusal::NameUsed => {
            "choose another name. A name is never given twice, whatever its case".into()
        }
        Refusal::NoKey => next!["get a new consensus key with ", Piece::Rejoin("--start")],
        Refusal::BadWeight => {
            "give a weight from 0 to 256. A member with weight 0 never joins the committee".into()
        }
        Refusal::BadRules => next![
            "the current settings are under 'parameters' in ",
            on_ledger("member list -o json"),
        ],
        Refusal::ClientsOpen => next![
            "this ledger admits any key. To admit only the members and their clients, propose ",
            on_member("member client admit members"),
        ],
        Refusal::BadEvidence => "evidence of misbehaviour expires when the view (epoch) in which \
            it arose ends. To remove the member anyway, propose `consortium member remove ID`"
            .into(),
        Refusal::AlreadyListed => next![
            "an invitation also fails in this way if any member has ever had the name in --name. \
             See the members and the audit trail with ",
            on_ledger("member list --history"),
        ],
        Refusal::Leaving
        | Refusal::Excluded
        | Refusal::AlreadyInvited
        | Refusal::Full
        | Refusal::TooManyBallots
        | Refusal::LastMember
        | Refusal::UnderBallot
        | Refusal::NotAsked => next![
            "see the members, the open ballots and the audit trail with ",
            on_ledger("member list --history"),
        ],
    }
}

impl OperationResult {
    pub(crate) fn of(operation: &'static str, Decision { height, done }: Decision) -> Self {
        let (result, open) = match done {
            Done::Effective => ("done", None),
            Done::Fell => ("fell", None),
            Done::Open {
                ballot,
                approvals,
                needed,
            } => ("open", Some((ballot, approvals, needed))),
        };

        Self {
            operation,
            result,
            height,
            ballot: open.map(|(ballot, ..)| ballot),
            approvals: open.map(|(_, approvals, _)| approvals),
            votes_needed: open.map(|(.., needed)| needed),
            remains: Vec::from_iter(open.map(|(ballot, approvals, needed)| {
                let more = needed.saturating_sub(approvals).max(1);
                format!("{more} more of the members must run `consortium ballot approve {ballot}`")
            })),
        }
    }

    pub(crate) fn accepted(operation: &'static str, height: Height) -> Self {
        let done = Done::Effective;
        Self::of(operation, Decision { height, done })
    }

    pub(crate) fn of_change(operation: &'static str, change: Change) -> Self {
        match change {
            Change::Requested(decision) => Self::of(operation, decision),
            Change::InEffect { height } => Self::in_effect(operation, height),
        }
    }

    /// Returns the result of a repeated command, for which no transaction was needed.
    pub(crate) fn in_effect(operation: &'static str, height: Height) -> Self {
        say("note: the ledger already has this change");
        Self::accepted(operation, height)
    }

    pub(crate) fn is_accepted(&self) -> bool {
        self.result == "done"
    }

    pub(crate) fn remaining(mut self, step: impl Into<String>) -> Self {
        self.remains.push(step.into());
        self
    }

    /// Prints the result, and the remaining steps on standard error.
    pub(crate) fn print(&self, common: &Common) -> Result<(), Failure> {
        Output::new(common).document(self, Self::table)?;
        for step in &self.remains {
            say(format!("next: {step}"));
        }
        Ok(())
    }

    pub(crate) fn table(&self) -> String {
        let is_unfinished = self.is_accepted() && !self.remains.is_empty();
        let result = if is_unfinished {
            "unfinished"
        } else {
            self.result
        };

        let mut rows = vec![
            ("operation", self.operation.to_owned()),
            ("result", result.to_owned()),
            ("height", self.height.to_string()),
        ];
        if let Some(ballot) = self.ballot {
            rows.push(("ballot", ballot.to_string()));
            rows.push(("approvals", or_dash(self.approvals)));
            rows.push(("needed", or_dash(self.votes_needed)));
        }
        pairs(&rows)
    }
}

/// Submits the operation and prints its result.
pub(crate) async fn submit_operation(
    common: &Common,
    targets: &Targets,
    folders: &[PathBuf],
    operation: &Operation,
) -> Result<(), Failure> {
    submit(targets, folders, operation).await?.print(common)
}

/// Implements `key rotate`. It requests a new view (epoch), in which every committee member gets a
/// new consensus key.
pub(crate) async fn renew(common: &Common) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    submit_operation(common, &targets, &[own_folder(common)?], &Operation::Renew).await
}
