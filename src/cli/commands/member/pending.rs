//! `member pending`, which lists the ballots, upgrades, agreements and blocked spaces that wait for
//! a member, and the line in `status` that counts them.

use std::collections::{BTreeMap, BTreeSet};

use consortium_datadir::member_dir;
use consortium_procedures::agreements::query;
use consortium_procedures::ledger::Scan;
use consortium_procedures::survey;
use serde::Serialize;

use crate::api::{NamedMember, Signers};
use crate::application::records::{self, Agreement};
use crate::application::words;
use crate::blocks::time;
use crate::cli::commands::member::show::{deadline, names};
use crate::cli::shared::agreements::prospects::Prospects;
use crate::cli::shared::confidential::blocked::problem;
use crate::cli::shared::membership::{ballots, folders, lookup};
use crate::cli::shared::pending::waiting;
use crate::cli::shared::signers::signers;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::Common;
use crate::cli::shell::output::{Output, or_dash, say, table};
use crate::cli::shell::signing::identity;
use crate::cli::shell::target::Targets;
use crate::client::AskError;
use crate::committee::MemberId;
use crate::crypto::Digest;

/// The table abbreviates longer values in an agreement. `accept` shows them in full.
const VALUE_CHARS_MAX: usize = 40;
/// The table abbreviates a longer description of an agreement.
const AGREEMENT_CHARS_MAX: usize = 200;

/// The output of `member pending`.
#[derive(Serialize)]
struct Pending {
    pending: Vec<Decision>,
}

/// Something that a member has been asked to decide.
#[derive(Serialize)]
struct Decision {
    /// One of `ballot`, `upgrade`, `agreement` and `space`.
    kind: &'static str,
    id: Option<Digest>,
    since: Option<String>,
    expires: Option<String>,
    proposer: Option<String>,
    /// Those of the selected members that have not decided.
    waiting_for: Vec<NamedMember>,
    description: String,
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

    let mut pending = Vec::new();
    for mut ballot in ballots(targets, false).await?.ballots {
        ballot.waiting_for.retain(|member| own.contains(&member.id));
        pending.push(Decision {
            kind: "ballot",
            id: Some(ballot.id),
            expires: deadline(&ballot),
            since: ballot.opened_time,
            proposer: ballot.proposer.map(|member| member.name),
            waiting_for: ballot.waiting_for,
            description: ballot.description,
        });
    }
    pending.extend(upgrades(targets, &own).await?);

    let names = signers(targets).await?;
    let members = names
        .signers
        .iter()
        .filter(|signer| signer.client.is_none());
    let members =
        members.map(|signer| NamedMember::new(MemberId::of(&signer.key), signer.member.clone()));
    let members = Vec::from_iter(members.filter(|member| own.contains(&member.id)));
    pending.extend(agreements(targets, &members, &names).await?);
    pending.extend(blocked_spaces(targets, &members, &names).await?);

    pending.retain(|decision| !decision.waiting_for.is_empty());
    let pending = Pending { pending };
    Output::new(common).document(&pending, Pending::table)?;

    let answers = [
        (
            "ballot",
            "vote with `consortium ballot approve ID` or `consortium ballot reject ID`",
        ),
        ("upgrade", "consent with `consortium upgrade consent`"),
        (
            "agreement",
            "answer with `consortium agreement accept ID` or `consortium agreement reject ID`",
        ),
    ];
    for (kind, answer) in answers {
        if pending.pending.iter().any(|decision| decision.kind == kind) {
            say(format!("next: {answer}"));
        }
    }
    Ok(())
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

/// Returns the upgrades to which another member has consented.
async fn upgrades(targets: &Targets, own: &BTreeSet<MemberId>) -> Result<Vec<Decision>, Failure> {
    let mut answers = targets
        .every(async |api, limit| api.upgrade(limit).await)
        .await;
    // A member of an earlier release does not know of upgrades.
    answers.retain(
        |answer| !matches!(answer, Err(AskError::Problem(problem)) if problem.status == 404),
    );
    if answers.is_empty() {
        return Ok(Vec::new());
    }

    let mut statuses = targets.responses(answers)?;
    statuses.sort_by_key(|status| (own.contains(&status.member), status.height));
    let Some(status) = statuses.pop() else {
        return Ok(Vec::new());
    };

    let steps = status.steps.iter().filter(|step| !step.consents.is_empty());
    let decisions = steps.map(|step| {
        let members = status
            .members
            .iter()
            .map(|member| NamedMember::new(member.id, member.name.clone()));
        let has_consented =
            |member: &NamedMember| step.consents.iter().any(|by| by.member == member.id);
        let (consenting, mut missing): (Vec<_>, Vec<_>) = members.partition(has_consented);
        missing.retain(|member| own.contains(&member.id));
        Decision {
            kind: "upgrade",
            id: None,
            since: None,
            expires: None,
            proposer: Some(names(&consenting)),
            waiting_for: missing,
            description: format!("upgrade the ledger to {}", step.to),
        }
    });
    Ok(decisions.collect())
}

async fn agreements(
    targets: &Targets,
    members: &[NamedMember],
    names: &Signers,
) -> Result<Vec<Decision>, Failure> {
    let scan = Scan::start(targets).await?;
    let mut found = BTreeMap::new();
    let mut prospects = Prospects::new(names.clone());
    for member in members {
        let mut next = scan.first(query(&member.name)).await?;
        while let Some(page) = next {
            let space_of = async |key| survey::containing(&scan, key).await;
            for agreement in waiting(&page, &member.name, &mut prospects, space_of).await? {
                let entry = found.entry((agreement.proposer.time_us, agreement.id));
                let decision = entry.or_insert_with(|| decision(agreement));
                decision.waiting_for.push(member.clone());
            }
            next = scan.next(&page).await?;
        }
    }

    Ok(found.into_values().collect())
}

async fn blocked_spaces(
    targets: &Targets,
    members: &[NamedMember],
    names: &Signers,
) -> Result<Vec<Decision>, Failure> {
    let owners = Vec::from_iter(members.iter().map(|member| member.name.as_str()));
    let spaces = survey::spaces(targets, Some(&owners)).await?;

    let decisions = spaces.iter().filter_map(|space| {
        let is_owner =
            |member: &&NamedMember| space.owner.accounts().any(|account| account == member.name);
        Some(Decision {
            kind: "space",
            id: None,
            since: None,
            expires: None,
            proposer: None,
            waiting_for: members.iter().filter(is_owner).cloned().collect(),
            description: problem(&space.blocked(names)?),
        })
    });
    Ok(decisions.collect())
}

fn decision(agreement: &Agreement) -> Decision {
    let operation = records::Operation::Transact(agreement.transaction.clone()).to_json();
    let mut what = words::describe(records::PLUGIN.name, &operation, VALUE_CHARS_MAX);
    if let Some((end, _)) = what.char_indices().nth(AGREEMENT_CHARS_MAX) {
        what.replace_range(end.., "…");
    }

    Decision {
        kind: "agreement",
        id: Some(agreement.id),
        since: Some(time::write(agreement.proposer.time_us)),
        expires: Some(time::write(agreement.deadline_us)),
        proposer: agreement.proposer.signer.clone(),
        waiting_for: Vec::new(),
        description: format!("until {}: {what}", time::write(agreement.deadline_us)),
    }
}

impl Pending {
    fn table(&self) -> String {
        if self.pending.is_empty() {
            return "no ballot, upgrade or agreement is waiting".into();
        }

        let rows = self.pending.iter().map(|decision| {
            vec![
                decision.kind.to_owned(),
                or_dash(decision.id),
                or_dash(decision.since.as_ref()),
                or_dash(decision.expires.as_ref()),
                or_dash(decision.proposer.as_ref()),
                names(&decision.waiting_for),
                decision.description.clone(),
            ]
        });
        let heads = [
            "kind",
            "id",
            "since",
            "expires",
            "from",
            "waiting_for",
            "what",
        ];
        table(&heads, &rows.collect::<Vec<_>>())
    }
}
