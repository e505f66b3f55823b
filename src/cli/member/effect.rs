//! Checks that a change of the membership can take effect, and waits until it has.

use std::path::Path;
use std::time::Duration;

use consortium_datadir::contacts::{CONTACTS_FILE, Contacts};
use tokio::time::{sleep, timeout};

use super::membership;
use super::submit_operation::OperationResult;
use crate::api::{MemberEntry, MemberHealth, MemberState, Membership};
use crate::cli::failure::{Exit, Failure};
use crate::cli::target::Targets;
use crate::cli::terminal;
use crate::committee::{MemberId, Sizes};
use crate::membership::Status;
use crate::membership::register::Operation;

/// The pause between two looks. A view change takes a few times as long.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// Waits until `is_reached` returns true, and returns false if that takes longer than `limit`.
pub(super) async fn until(limit: Duration, is_reached: impl AsyncFn() -> bool) -> bool {
    let poll = async {
        while !is_reached().await {
            sleep(POLL_EVERY).await;
        }
    };
    timeout(limit, poll).await.is_ok()
}

/// Waits for at most `--timeout` until the list of members satisfies `is_reached`.
pub(super) async fn until_listed(
    targets: &Targets,
    is_reached: impl Fn(&Membership) -> bool,
) -> bool {
    let look = async || {
        membership(targets, false)
            .await
            .is_ok_and(|list| is_reached(&list))
    };
    until(targets.limit, look).await
}

/// Returns the result of a `vote`. A vote that failed because the other members decided the ballot
/// first counts as a success.
pub(super) async fn unless_overtaken(
    targets: &Targets,
    operation: &Operation,
    vote: Result<OperationResult, Failure>,
    is_decided: impl Fn(&Membership) -> bool,
) -> Result<OperationResult, Failure> {
    if vote
        .as_ref()
        .is_err_and(|failure| failure.exit == Exit::Refused)
        && let Ok(list) = membership(targets, false).await
        && is_decided(&list)
    {
        return Ok(OperationResult::in_effect(operation.name(), list.height));
    }
    vote
}

pub(super) fn entry(list: &Membership, id: MemberId) -> Option<&MemberEntry> {
    list.members.iter().find(|member| member.id == id)
}

pub(super) fn address_of(member: &MemberEntry) -> &str {
    member.addresses.first().map_or("", String::as_str)
}

pub(super) fn has_vote(member: &MemberEntry) -> bool {
    let voting = [Status::Joining, Status::CaughtUp, Status::Seated];
    voting.iter().any(|status| status.name() == member.status)
}

/// Returns whether the member `id` has a seat, or has caught up and is not about to get one.
pub(super) fn is_in_service(list: &Membership, id: MemberId) -> bool {
    entry(list, id).is_some_and(|member| {
        member.status == Status::Seated.name()
            || member.status == Status::CaughtUp.name() && !list.changed
    })
}

/// Saves `list` in `dir`, so that the member finds the others when it starts.
pub(super) async fn remember(
    targets: &Targets,
    dir: &Path,
    list: &Membership,
) -> Result<(), Failure> {
    let saved = Contacts::reported(*targets.rules().await?.chain(), list).save(dir);
    saved.map_err(|error| Failure::file(&dir.join(CONTACTS_FILE), &error))
}

/// Explains why the committee could not form the next view without the member `leaving`, if too
/// many of the others are down. Earlier releases do not report this, so they pass the check.
pub(super) async fn obstacle(targets: &Targets, leaving: Option<MemberId>) -> Option<String> {
    let answers = targets
        .every(async |api, limit| api.health(limit).await)
        .await;
    let found = answers
        .iter()
        .flatten()
        .map(|health| too_many_down(&health.members, leaving));

    // One member may be cut off or lie, so all that respond must see an obstacle.
    found.collect::<Option<Vec<String>>>()?.pop()
}

fn too_many_down(members: &[MemberHealth], leaving: Option<MemberId>) -> Option<String> {
    let staying = members
        .iter()
        .filter(|member| member.seated && Some(member.id) != leaving);
    let count = staying.clone().count();
    let down = staying.filter(|member| member.state == MemberState::Unreachable);
    let down: Vec<String> = down
        .map(|member| terminal::line(&member.name).to_string())
        .collect();

    let tolerated = Sizes::of(count.max(1)).f;
    if down.len() <= tolerated {
        return None;
    }

    Some(format!(
        "the next committee needs {} of its {count} members, and {} cannot be reached",
        count - tolerated,
        down.join(", ")
    ))
}
