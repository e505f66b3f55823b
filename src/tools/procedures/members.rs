//! Interprets the membership list, and what the members report about each other.

use std::cmp::Reverse;

use consortium_api::{MemberEntry, MemberHealth, MemberState, Membership, Status};
use consortium_committee::{MemberId, Sizes};
use consortium_membership::Status::{CaughtUp, Joining, Seated};

use crate::ledger::Ledger;

pub fn entry(list: &Membership, id: MemberId) -> Option<&MemberEntry> {
    list.members.iter().find(|member| member.id == id)
}

/// Returns the entry of the member `id`, unless it is only invited or is on its way out.
pub fn voter(list: &Membership, id: MemberId) -> Option<&MemberEntry> {
    entry(list, id).filter(|member| has_joined(member))
}

pub fn address_of(member: &MemberEntry) -> &str {
    member.addresses.first().map_or("", String::as_str)
}

/// Returns whether the member has joined, and is not on its way out.
pub fn has_joined(member: &MemberEntry) -> bool {
    let joined = [Joining, CaughtUp, Seated];
    joined.iter().any(|status| status.name() == member.status)
}

/// Like [`has_joined`], but excludes a newcomer that has never caught up.
pub fn has_vote(member: &MemberEntry) -> bool {
    has_joined(member) && !member.newcomer
}

/// Returns whether the member `id` has a seat, or has caught up and is not about to get one.
pub(crate) fn is_in_service(list: &Membership, id: MemberId) -> bool {
    entry(list, id).is_some_and(|member| {
        member.status == Seated.name() || member.status == CaughtUp.name() && !list.changed
    })
}

/// Too many members are down for the committee to form the next view.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the next committee needs {needed} of its {count} members, and {} cannot be reached",
    down.join(", ")
)]
pub struct Obstacle {
    pub needed: usize,
    pub count: usize,
    /// The names of the members that are down.
    pub down: Vec<String>,
}

/// Returns why the committee could not form the next view without the member `leaving`.
pub async fn obstacle(ledger: &Ledger, leaving: Option<MemberId>) -> Option<Obstacle> {
    let answers = ledger
        .every(async |api, limit| api.health(limit).await)
        .await;
    let found = answers
        .iter()
        .flatten()
        .map(|health| too_many_down(&health.members, leaving));

    // One member may be cut off or lie, so all that respond must see an obstacle.
    found.collect::<Option<Vec<Obstacle>>>()?.pop()
}

fn too_many_down(members: &[MemberHealth], leaving: Option<MemberId>) -> Option<Obstacle> {
    let staying = members
        .iter()
        .filter(|member| member.seated && Some(member.id) != leaving);
    let count = staying.clone().count();
    let down = staying.filter(|member| member.state == MemberState::Unreachable);
    let down: Vec<String> = down.map(|member| member.name.clone()).collect();

    let tolerated = Sizes::of(count.max(1)).f;
    if down.len() <= tolerated {
        return None;
    }

    Some(Obstacle {
        needed: count - tolerated,
        count,
        down,
    })
}

/// Picks the member whose status represents the whole ledger. Finds the worst condition (live,
/// stalled or dead) that more than f members report, and returns the status of one such member.
pub fn representative<'a>(serving: impl Iterator<Item = &'a Status> + Clone) -> Option<&'a Status> {
    highest(serving, |status| status.views.condition)
}

/// Ranks the members' statuses by the key function `of`, and returns the (f + 1)th highest. At
/// least one correct member then reports that value or a higher one. Observers count only if no
/// committee member responded.
pub fn highest<'a, K: Ord>(
    serving: impl Iterator<Item = &'a Status> + Clone,
    of: impl Fn(&Status) -> K,
) -> Option<&'a Status> {
    let seated = serving.clone().filter(|status| status.views.seated);
    let mut statuses: Vec<&Status> = seated.collect();
    if statuses.is_empty() {
        statuses = serving.collect();
    }

    // The fault threshold f also comes from the members' reports.
    let tolerated = median(statuses.iter().map(|status| status.order.faults_tolerated))?;
    let tolerated = usize::try_from(tolerated).unwrap_or(usize::MAX);

    statuses.sort_by_key(|status| Reverse(of(status)));
    statuses.get(tolerated.min(statuses.len() - 1)).copied()
}

/// Returns the median of values that members reported, which a lying minority cannot shift. Of two
/// middle values it returns the higher.
pub fn median<T: Ord>(reported: impl Iterator<Item = T>) -> Option<T> {
    let mut values: Vec<T> = reported.collect();
    values.sort_unstable();
    let middle = values.len() / 2;
    values.into_iter().nth(middle)
}
