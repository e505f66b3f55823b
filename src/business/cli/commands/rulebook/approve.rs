//! `rulebook propose`, `approve` and `reject`.

use std::path::Path;

use consortium_business_procedures::rulebook::{
    self, Approval, Depth, Outcome, Plan, Records, missing_in_words, possible_readers,
};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;
use consortium_crypto::{Digest, SecretKey};
use consortium_procedures::home::Home;
use consortium_records::{OpenRulebook, Who};
use consortium_rulebook::unpinned;
use serde_json::json;

use crate::commands::rulebook::check;
use crate::commands::rulebook::plan::{self, Named};
use crate::shared::confidential::announce_local;
use crate::shared::explain::{Explained, ask};
use crate::shared::rulebook::{plan_json, plan_text};
use crate::shared::text::joined;

pub(super) async fn propose(
    common: &Common,
    targets: &Targets,
    records: &Records<'_>,
    path: &Path,
    signing: &Signing,
) -> Result<(), Failure> {
    let (text, rulebook) = check::read(path)?;
    let first_owner = rulebook
        .spaces()
        .first()
        .and_then(|space| space.owner.accounts().next());
    let identity = signing.or_member(common, first_owner)?;
    let member = records.member_of(&identity).explained()?;

    let plan = Plan::of_text(records, &text, Some(&member), Depth::Quick)
        .await
        .explained()?;
    check::require_ok(path, &plan.check())?;
    sign(common, targets, records, identity, &plan, None).await
}

pub(super) async fn approve(
    common: &Common,
    targets: &Targets,
    records: &Records<'_>,
    which: &Path,
    signing: &Signing,
) -> Result<(), Failure> {
    let named = Named::of(which)?;
    if let Some(proposed) = named.find(records).await? {
        let awaited = proposed.missing.members.first();
        let identity = signing.or_member(common, awaited.map(String::as_str))?;

        let plan = plan::of_proposal(records, &proposed, Depth::Quick).await?;
        let id = Some(proposed.open.id);
        return sign(common, targets, records, identity, &plan, id).await;
    }

    // A late approver has nothing to approve, but an owner may still owe secrets to new readers.
    let current = records.current().await.explained()?;
    let (Named::File(text), Some(current)) = (&named, current) else {
        return Err(named.not_found());
    };
    if unpinned(&current.text) != unpinned(text) {
        return Err(named.not_found());
    }

    let identity = signing.or_member(common, None)?;
    let home = Home::from_environment(None);
    let granted = rulebook::grant(records, &home, &identity, &current)
        .await
        .explained()?;
    for (prefix, readers) in granted {
        let prefix = terminal::bytes(&prefix);
        say(format!("note: {} can now read {prefix}", names(&readers)));
    }

    let number = current.number;
    print_outcome(common, &Outcome::InEffect { number }, None)
}

/// Shows `plan`, and approves it. Without an `id`, it is proposed first.
async fn sign(
    common: &Common,
    targets: &Targets,
    records: &Records<'_>,
    identity: SecretKey,
    plan: &Plan,
    id: Option<Digest>,
) -> Result<(), Failure> {
    let output = Output::new(common);
    if !output.is_json() {
        output.lines(&plan_text(plan))?;
    }

    let home = Home::from_environment(None);
    let approval = Approval::new(records, &home, identity, plan, id).explained()?;
    if plan.already_in_effect().is_none() {
        ask(
            "Approve this rulebook?",
            "nothing was approved",
            "approve it",
        )?;
    }

    let changed = plan.transitions.iter().filter(|each| each.is_change());
    let readers = changed.flat_map(|each| &each.declared.readers).flatten();
    let mut readers = Vec::from_iter(readers.cloned());
    readers.extend(
        possible_readers(&plan.rulebook)
            .into_iter()
            .map(Who::Member),
    );
    announce_local(common, targets, &readers).await?;

    let mut ignore = |event: !| match event {};
    let outcome = consortium_procedures::run(approval, &mut ignore)
        .await
        .explained()?;
    print_outcome(common, &outcome, Some(plan))
}

fn print_outcome(common: &Common, outcome: &Outcome, plan: Option<&Plan>) -> Result<(), Failure> {
    let (mut document, text, next) = match outcome {
        Outcome::InEffect { number } => (
            json!({"state": "in_effect", "version": number}),
            format!("The rulebook is in effect as version {number}."),
            None,
        ),
        Outcome::Waiting { id, missing } => (
            json!({
                "state": "waiting",
                "id": id,
                "waiting_for": missing.members,
                "others": missing.others,
            }),
            format!("Approved. It waits for {}.", missing_in_words(missing)),
            Some(format!(
                "each of them sees the plan in `consortium member pending`, and runs `consortium \
                 rulebook approve {id}`"
            )),
        ),
        Outcome::Deferred { id, readers } => (
            json!({"state": "deferred", "id": id, "without_reading_key": readers}),
            format!(
                "It is proposed, but you cannot approve it yet, because {} announced no reading \
                 key.",
                if readers.len() == 1 {
                    format!("{} has", names(readers))
                } else {
                    format!("{} have", names(readers))
                }
            ),
            Some(format!(
                "a member announces its key when it approves, and a client when it is added. \
                 Afterwards, run `consortium rulebook approve {id}`"
            )),
        ),
    };

    document["plan"] = plan.map(plan_json).into();
    Output::new(common).document(&document, |_| text)?;
    if let Some(next) = next {
        say(format!("next: {next}"));
    }
    Ok(())
}

fn names<'a>(readers: impl IntoIterator<Item = &'a Who>) -> String {
    terminal::line(&joined(readers, ", "))
}

pub(super) async fn reject(
    common: &Common,
    records: &Records<'_>,
    which: &Path,
    signing: &Signing,
) -> Result<(), Failure> {
    let named = Named::of(which)?;
    let open = match named.find(records).await? {
        Some(proposed) => proposed.open,
        None => own_expired(common, records, &named, signing).await?,
    };
    let identity = signing.or_member(common, Some(&open.proposer))?;
    let is_own = records.member_of(&identity).explained()? == open.proposer;
    let home = Home::from_environment(None);
    rulebook::reject(records, &home, &identity, &open)
        .await
        .explained()?;

    let state = if is_own { "withdrawn" } else { "rejected" };
    let document = json!({"state": state, "id": open.id});
    Output::new(common).document(&document, |_| {
        if is_own {
            "The proposed rulebook is withdrawn."
        } else {
            "Your rejection is recorded. You can still approve the rulebook until it expires."
        }
        .to_owned()
    })
}

/// Returns the signer's own expired proposal, for which it pays until it withdraws it.
async fn own_expired(
    common: &Common,
    records: &Records<'_>,
    named: &Named,
    signing: &Signing,
) -> Result<OpenRulebook, Failure> {
    for open in records.expired_proposals().await.explained()? {
        if !named.matches(&open) {
            continue;
        }

        let identity = signing.or_member(common, Some(&open.proposer))?;
        if records.member_of(&identity).explained()? == open.proposer {
            return Ok(open);
        }
    }
    Err(named.not_found())
}
