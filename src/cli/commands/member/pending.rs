//! `member pending`, which shows what waits for a member, each with the command that decides it.
//!
//! The items are collected by `consortium_business_procedures::pending`.

use std::collections::BTreeSet;

use consortium_business_procedures::pending::{self, Item, Matter, Source};
use consortium_business_procedures::rulebook::{Error, Plan, Proposed};
use consortium_datadir::member_dir;
use serde::Serialize;
use serde_json::Value;

use crate::api::NamedMember;
use crate::blocks::time;
use crate::cli::commands::member::show::{deadline, names};
use crate::cli::shared::confidential::{advice, blocked};
use crate::cli::shared::effects;
use crate::cli::shared::membership::{folders, lookup};
use crate::cli::shared::rulebook::{plan_json, plan_text};
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::Common;
use crate::cli::shell::output::{Output, or_dash, say, table};
use crate::cli::shell::signing::identity;
use crate::cli::shell::target::Targets;
use crate::cli::shell::terminal;
use crate::committee::MemberId;
use crate::crypto::Digest;
use consortium_records::CLOSING_WAIT_SECONDS;

/// The output of `member pending`.
#[derive(Serialize)]
struct Pending {
    pending: Vec<Decision>,
    /// What could not be read, so that `pending` may be incomplete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unavailable: Vec<Unavailable>,
}

/// Something that a member has been asked to decide.
#[derive(Default, Serialize)]
struct Decision {
    /// One of `ballot`, `upgrade`, `agreement`, `blocked_agreement`, `space`, `owner_request`,
    /// `closing_request`, `closing`, `rulebook` and `readers`.
    kind: &'static str,
    id: Option<Digest>,
    since: Option<String>,
    expires: Option<String>,
    proposer: Option<String>,
    /// Those of the selected members that have not decided.
    waiting_for: Vec<NamedMember>,
    description: String,
    /// What agreeing would freeze or remove.
    effect: Option<String>,
    /// How to decide, with the command.
    next_step: String,
    /// What a rulebook would change.
    #[serde(skip_serializing_if = "Option::is_none")]
    plan: Option<Value>,
    #[serde(skip)]
    plan_text: Option<String>,
}

#[derive(Serialize)]
struct Unavailable {
    source: &'static str,
    error: String,
}

/// Lists what waits for `member`, or else for the members in `--dir` or at the given addresses.
pub(crate) async fn run(
    common: &Common,
    targets: &Targets,
    member: Option<&str>,
) -> Result<(), Failure> {
    let own = match member {
        Some(text) => [lookup::member(targets, text).await?].into(),
        None => own_ids(common, targets).await?,
    };
    let found = pending::collect(targets, &own).await?;

    let unavailable = found.failures.iter().map(|(source, error)| Unavailable {
        source: source_name(*source),
        error: error.to_string(),
    });
    let pending = Pending {
        pending: found.items.into_iter().map(Decision::of).collect(),
        unavailable: unavailable.collect(),
    };
    Output::new(common).document(&pending, Pending::text)?;
    for decision in &pending.pending {
        say(terminal::line(&format!("next: {}", decision.next_step)));
    }

    // A script must not take an incomplete list for a complete one.
    match found.failures.into_iter().next() {
        Some((_, error)) => Err(error.into()),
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

fn source_name(source: Source) -> &'static str {
    match source {
        Source::Ballots => "ballots and requests of joint owners",
        Source::Upgrades => "upgrades",
        Source::Names => "agreements, spaces and closings",
        Source::Agreements => "agreements",
        Source::BlockedSpaces => "blocked spaces",
        Source::Closings => "closings",
        Source::Rulebooks => "rulebooks",
    }
}

impl Decision {
    fn of(item: Item) -> Self {
        Self {
            waiting_for: item.waiting_for,
            effect: item.effect.as_ref().map(effects::summary),
            ..Self::about(item.matter)
        }
    }

    fn about(matter: Matter) -> Self {
        match matter {
            Matter::Ballot(ballot) => Self {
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
            },
            Matter::Upgrade { to, consenting } => Self {
                kind: "upgrade",
                proposer: Some(names(&consenting)),
                description: format!("upgrade the ledger to {to}"),
                next_step: format!(
                    "consent with `consortium upgrade consent --format {} --revision {}`",
                    to.format(),
                    to.revision()
                ),
                ..Self::default()
            },
            Matter::Agreement {
                id,
                proposer,
                deadline_us,
                summary,
                obstacle: Some(obstacle),
            } => Self {
                kind: "blocked_agreement",
                id: Some(id),
                since: Some(time::write(proposer.time_us)),
                expires: Some(time::write(deadline_us)),
                proposer: proposer.signer,
                description: format!("cannot execute, because {obstacle}: {summary}"),
                next_step: format!(
                    "withdraw it with `consortium agreement reject {id}`, and propose it again if \
                     you still want it. If the ledger was restored, first try `consortium client \
                     restore`"
                ),
                ..Self::default()
            },
            Matter::Agreement {
                id,
                proposer,
                deadline_us,
                summary,
                obstacle: None,
            } => Self {
                kind: "agreement",
                id: Some(id),
                since: Some(time::write(proposer.time_us)),
                expires: Some(time::write(deadline_us)),
                proposer: proposer.signer,
                description: format!("until {}: {summary}", time::write(deadline_us)),
                next_step: format!(
                    "answer with `consortium agreement accept {id}`, or with `agreement reject`"
                ),
                ..Self::default()
            },
            Matter::BlockedSpace(space) => Self {
                kind: "space",
                description: blocked::problem(&space),
                next_step: blocked::remedy(&space),
                ..Self::default()
            },
            Matter::OwnerRequest { prefix, asked_by } => Self {
                kind: "owner_request",
                proposer: Some(asked_by.join(",")),
                description: format!(
                    "change, close or remove the jointly owned space {}",
                    advice::word(&prefix)
                ),
                next_step: format!(
                    "ask {} which `consortium space` command it ran for {}, and run the same one \
                     if you agree",
                    asked_by.join(" or "),
                    advice::word(&prefix)
                ),
                ..Self::default()
            },
            Matter::ClosingRequest(request) => Self {
                kind: "closing_request",
                since: Some(time::write(request.requested_by.time_us)),
                expires: Some(time::write(request.expires_us)),
                proposer: request.requested_by.signer,
                description: format!(
                    "close {}, which needs the agreement of {}",
                    advice::word(&request.prefix),
                    request.awaited.join(",")
                ),
                next_step: format!(
                    "{}. If it needs your agreement, you can decline with `consortium space close \
                     {} --cancel`",
                    agree_to_closing(&request.prefix),
                    advice::word(&request.prefix)
                ),
                ..Self::default()
            },
            Matter::Closing(closing) => Self {
                kind: "closing",
                since: Some(time::write(closing.closed_by.time_us)),
                expires: closing.ready_us.map(|ready_us| {
                    time::write(ready_us.saturating_add(CLOSING_WAIT_SECONDS * 1_000_000))
                }),
                proposer: closing.closed_by.signer,
                description: format!(
                    "drop the frozen records under {} once they are copied",
                    advice::word(&closing.prefix)
                ),
                next_step: agree_to_closing(&closing.prefix),
                ..Self::default()
            },
            Matter::Companions(records) => Self {
                kind: "closing",
                description: format!(
                    "close the documents and private fields of {}",
                    advice::word(&records.prefix)
                ),
                next_step: agree_to_closing(&records.prefix),
                ..Self::default()
            },
            Matter::Rulebook { proposed, plan } => Self::of_rulebook(*proposed, plan),
            Matter::UngrantedReaders {
                prefix,
                readers,
                version,
            } => Self {
                kind: "readers",
                description: format!(
                    "give {} access to {}, as the rulebook says",
                    Vec::from_iter(readers.iter().map(ToString::to_string)).join(","),
                    advice::word(&prefix)
                ),
                next_step: format!(
                    "run `consortium rulebook approve FILE` again with the text in effect, which \
                     `consortium rulebook show {version}` prints"
                ),
                ..Self::default()
            },
        }
    }

    fn of_rulebook(proposed: Proposed, plan: Option<Result<Box<Plan>, Error>>) -> Self {
        let id = proposed.open.id;
        let mut decision = Self {
            kind: "rulebook",
            id: Some(id),
            since: Some(time::write(proposed.proposed_us)),
            expires: Some(time::write(proposed.open.deadline_us)),
            proposer: Some(proposed.open.proposer),
            description: "adopt a new version of the rulebook".to_owned(),
            next_step: format!(
                "answer with `consortium rulebook approve {id}`, or with `rulebook reject`. \
                 `rulebook show` with that id prints its text"
            ),
            ..Self::default()
        };

        match plan {
            Some(Ok(plan)) => {
                decision.plan = Some(plan_json(&plan));
                decision.plan_text = Some(format!("Rulebook {id}\n{}", plan_text(&plan)));
            }
            Some(Err(error)) => decision.description += &format!(", but {error}"),
            None => decision.description += ", whose plan `rulebook plan` shows",
        }
        decision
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

fn agree_to_closing(prefix: &[u8]) -> String {
    format!(
        "consent with `consortium space close {}`",
        advice::word(prefix)
    )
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

        for Unavailable { source, error } in &self.unavailable {
            lines.push(terminal::line(&format!("cannot list {source}: {error}")));
        }
        lines.join("\n")
    }
}
