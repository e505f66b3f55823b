//! `member pending`, which shows what waits for a member, each with the command that decides it.

use std::collections::BTreeSet;

use consortium_api::{NamedMember, OpenBallot};
use consortium_blocks::LedgerRules;
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_datadir::member_dir;
use consortium_procedures::pending;
use serde::Serialize;
use serde_json::Value;

use crate::commands::member::show::{deadline, names};
use crate::shared::membership::{folders, lookup};
use crate::shell::failure::Failure;
use crate::shell::options::Common;
use crate::shell::output::{Output, or_dash, say, table};
use crate::shell::signing::identity;
use crate::shell::target::Targets;
use crate::shell::terminal;

/// The output of `member pending`.
#[derive(Serialize)]
pub struct Pending {
    /// The decisions.
    pub pending: Vec<Decision>,
    /// What could not be read, so that `pending` may be incomplete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unavailable: Vec<Unavailable>,
}

/// Something that a member has been asked to decide.
#[derive(Default, Serialize)]
pub struct Decision {
    /// One of `ballot`, `upgrade`, `agreement`, `blocked_agreement`, `space`, `owner_request`,
    /// `closing_request`, `closing`, `rulebook` and `readers`.
    pub kind: &'static str,
    /// The id by which a command refers to it.
    pub id: Option<Digest>,
    /// When it was proposed.
    pub since: Option<String>,
    /// When it can no longer be decided.
    pub expires: Option<String>,
    /// The name of its proposer.
    pub proposer: Option<String>,
    /// Those of the selected members that have not decided.
    pub waiting_for: Vec<NamedMember>,
    /// A description of the proposal.
    pub description: String,
    /// What agreeing would freeze or remove.
    pub effect: Option<String>,
    /// How to decide, with the command.
    pub next_step: String,
    /// What a rulebook would change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<Value>,
    /// The same for people.
    #[serde(skip)]
    pub plan_text: Option<String>,
}

/// A kind of decision that could not be read.
#[derive(Serialize)]
pub struct Unavailable {
    /// What could not be read.
    pub source: &'static str,
    /// The reason.
    pub error: String,
    /// The same with advice.
    #[serde(skip)]
    pub failure: Failure,
}

/// Lists what waits for `member`, or else for the members in `--dir` or at the given addresses.
pub(crate) async fn run(
    common: &Common,
    targets: &Targets,
    member: Option<&str>,
    collect: impl AsyncFn(&Targets, &BTreeSet<MemberId>) -> Result<Pending, Failure>,
) -> Result<(), Failure> {
    let own = match member {
        Some(text) => [lookup::member(targets, text).await?].into(),
        None => own_ids(common, targets).await?,
    };
    let pending = collect(targets, &own).await?;
    Output::new(common).document(&pending, Pending::text)?;
    for decision in &pending.pending {
        say(terminal::line(&format!("next: {}", decision.next_step)));
    }

    // A script must not take an incomplete list for a complete one.
    match pending.unavailable.into_iter().next() {
        Some(unavailable) => Err(unavailable.failure),
        None => Ok(()),
    }
}

/// Returns the members whose keys are in `--dir`, or else the members that are contacted.
async fn own_ids(common: &Common, targets: &Targets) -> Result<BTreeSet<MemberId>, Failure> {
    let mut folders = folders(common)?;
    folders.retain(|folder| member_dir::has_keys(folder));
    if !folders.is_empty() {
        let ids = folders
            .iter()
            .map(|folder| Ok(MemberId::of(&identity(folder)?.public())));
        return ids.collect();
    }

    let statuses = targets.every(async |api, limit| api.status(limit).await);
    let statuses = targets.responses(statuses.await)?;
    Ok(statuses.iter().map(|status| status.member.id).collect())
}

impl Decision {
    /// Describes an open ballot.
    pub fn of_ballot(ballot: OpenBallot) -> Self {
        Self {
            kind: "ballot",
            id: Some(ballot.id),
            expires: deadline(&ballot),
            since: ballot.opened_time,
            proposer: ballot.proposer.map(|member| member.name),
            description: ballot.description,
            next_step: format!(
                "vote with `consortium ballot approve {}`, or with `ballot reject`",
                ballot.id
            ),
            ..Self::default()
        }
    }

    /// Describes the upgrade `to` which the `consenting` members have agreed.
    pub fn of_upgrade(to: LedgerRules, consenting: &[NamedMember]) -> Self {
        Self {
            kind: "upgrade",
            proposer: Some(names(consenting)),
            description: format!("upgrade the ledger to {to}"),
            next_step: format!(
                "consent with `consortium upgrade consent --format {} --revision {}`",
                to.format(),
                to.revision()
            ),
            ..Self::default()
        }
    }

    fn cells(&self) -> Vec<String> {
        let what = match &self.effect {
            Some(effect) => format!("{} (this {effect})", self.description),
            None => self.description.clone(),
        };
        vec![
            self.kind.to_owned(),
            or_dash(self.id),
            or_dash(self.since.as_ref()),
            or_dash(self.expires.as_ref()),
            or_dash(self.proposer.as_ref()),
            names(&self.waiting_for),
            what,
        ]
    }
}

impl Pending {
    fn text(&self) -> String {
        if self.pending.is_empty() && self.unavailable.is_empty() {
            return "nothing is waiting".into();
        }

        let mut lines = Vec::new();
        if !self.pending.is_empty() {
            let heads = [
                "kind",
                "id",
                "since",
                "expires",
                "from",
                "waiting_for",
                "what",
            ];
            let rows = Vec::from_iter(self.pending.iter().map(Decision::cells));
            lines.push(table(&heads, &rows));
        }

        let plans = self.pending.iter().flat_map(|decision| &decision.plan_text);
        lines.extend(plans.map(|plan| format!("\n{plan}")));

        for Unavailable { source, error, .. } in &self.unavailable {
            lines.push(terminal::line(&format!("cannot list {source}: {error}")));
        }
        lines.join("\n")
    }
}

/// Returns the decisions that every ledger has.
pub(super) async fn ballots_and_upgrades(
    targets: &Targets,
    own: &BTreeSet<MemberId>,
) -> Result<Pending, Failure> {
    let ballots = pending::ballots(&targets.ballots(false).await?, own).into_iter();
    let ballots = ballots.map(|awaited| Decision {
        waiting_for: awaited.waiting_for,
        ..Decision::of_ballot(awaited.ballot)
    });
    let upgrades = pending::upgrades(targets, own).await?.into_iter();
    let upgrades = upgrades.map(|awaited| Decision {
        waiting_for: awaited.waiting_for,
        ..Decision::of_upgrade(awaited.to, &awaited.consenting)
    });

    Ok(Pending {
        pending: ballots.chain(upgrades).collect(),
        unavailable: Vec::new(),
    })
}
