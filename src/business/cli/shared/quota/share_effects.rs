//! Says what a change of shares takes from the other accounts, before a member votes on it.
//!
//! A larger share comes out of the common room, so the ballot's own numbers do not show that other
//! accounts could lose all the room that they have beyond their shares.

use std::collections::BTreeSet;
use std::sync::Arc;

use consortium_api::{AccountUsage, ResourceUsage, Usage};
use consortium_blocks::quota::{Division, Resource, UNNAMED};
use consortium_cli::shell::output::say;
use consortium_cli::shell::target::{QUICK, Targets};
use consortium_cli::shell::terminal;
use consortium_crypto::Digest;
use consortium_membership::register::ShareChange;

use crate::shared::quota::amount;

/// Prints the effects of the ballot `id`, if it is about shares and a member reports the usage.
pub(crate) async fn note_ballot(targets: &Targets, id: Digest) {
    let usage = targets.first(async |api, limit| api.usage(limit.min(QUICK)).await);
    let Ok(usage) = usage.await else {
        return;
    };
    let Some(ballot) = usage.share_ballots.iter().find(|ballot| ballot.id == id) else {
        return;
    };

    let share = |resource: &Resource| Some((*resource, *ballot.shares.get(resource.name())?));
    let shares = Resource::ALL.iter().filter_map(share).collect();
    let account = ballot.member.clone().unwrap_or_else(|| UNNAMED.into());
    note(&usage, &ShareChange::new(account, shares));
}

/// Prints the effects of `change`.
pub(crate) fn note(usage: &Usage, change: &ShareChange) {
    for (resource, share) in &change.shares {
        let mut reports = usage.resources.iter();
        if let Some(report) = reports.find(|report| report.resource == resource.name()) {
            let lines = effects(*resource, report, &change.account, *share);
            lines.iter().for_each(|line| say(terminal::line(line)));
        }
    }
}

fn name(account: &AccountUsage) -> &str {
    account.member.as_deref().unwrap_or(UNNAMED)
}

/// Describes what happens if `account` gets `share`, or its default share.
fn effects(
    resource: Resource,
    report: &ResourceUsage,
    account: &str,
    share: Option<u64>,
) -> Vec<String> {
    // Former members are listed without a share and without room.
    let is_current =
        |usage: &&AccountUsage| usage.share > 0 || usage.available > 0 || name(usage) == account;
    let current = report.accounts.iter().filter(is_current);
    let members: BTreeSet<Arc<str>> = current
        .clone()
        .flat_map(|usage| &usage.member)
        .map(|member| member.as_str().into())
        .collect();

    let share = share.unwrap_or_else(|| Division::new(report.limit, &members).share(account));
    let share_of = |usage: &AccountUsage| {
        if name(usage) == account {
            share
        } else {
            usage.share
        }
    };
    let shares = report
        .accounts
        .iter()
        .map(share_of)
        .fold(0, u64::saturating_add);
    let beyond = report
        .accounts
        .iter()
        .map(|usage| usage.used.saturating_sub(share_of(usage)));
    let common = report.limit.saturating_sub(shares);
    let free = common.saturating_sub(beyond.fold(0, u64::saturating_add));

    let what = resource.name();
    let shown = |value| amount(value, resource.is_bytes());
    let mut lines = vec![format!(
        "note: this changes the free common room for {what} from {} to {}",
        shown(report.common_free),
        shown(free)
    )];

    let mut losses = Vec::new();
    for other in current.filter(|usage| name(usage) != account) {
        let open = |free: u64, common| free.saturating_sub(resource.held_back(name(other), common));
        let lost = open(report.common_free, report.common).saturating_sub(open(free, common));
        if lost > 0 {
            let who = other.member.as_deref().unwrap_or("keys without a name");
            let left = other.available.saturating_sub(lost);
            losses.push(format!(
                "{who} from {} to {}",
                shown(other.available),
                shown(left)
            ));
        }
    }
    if !losses.is_empty() {
        lines.push(format!(
            "note: it reduces the available {what} of {}",
            losses.join(", ")
        ));
    }

    if shares > report.limit {
        lines.push(format!(
            "warning: the shares of {what} would add up to {}, which exceeds the limit of {}. \
             Check that every member has the memory and the disk for that",
            shown(shares),
            shown(report.limit)
        ));
    }
    lines
}
