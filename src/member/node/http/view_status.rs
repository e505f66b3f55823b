//! Describes the current view and this member's place on the committee, for the member's status.

use consortium_api::{SeatEntry, ViewStatus};
use consortium_committee::MemberId;
use consortium_membership::register::Register;
use consortium_replica::Overview;

use crate::handle::Parts;

/// Returns the `views` part of the member's status.
pub(crate) fn status(parts: &Parts) -> ViewStatus {
    let (overview, _) = parts.shared_status.overview();
    let view = parts.shared_status.view();
    let (height, register) = parts.shared_status.register();
    let (condition, reason) = parts.shared_status.condition();

    let rotation = u64::from(register.present_rules().rotation_blocks);
    let age = height.0.saturating_sub(view.opening().height.0);
    let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let seat = |member: &MemberId| SeatEntry {
        id: *member,
        name: register
            .get(member)
            .map_or_else(String::new, |listed| listed.name.clone()),
        lost: overview.losses.lost.contains(member),
    };

    ViewStatus {
        state: overview.view_state.into(),
        rotation_in: (rotation > 0).then(|| rotation.saturating_sub(age)),
        due: register.is_changed() || rotation > 0 && age >= rotation,
        keys: count(overview.keys.0),
        keys_named: count(overview.keys.1),
        seated: view.seat_of(&parts.who.me).is_some(),
        has_key: view.seat_of(&parts.who.me).is_some() && !overview.losses.is_vacant,
        reachable: count(overview.losses.reachable),
        committee: view.seats().iter().map(|held| seat(&held.member)).collect(),
        condition,
        reason,
    }
}

/// Returns a note for the operator if this member is on the committee but does not have the key
/// with which it must vote.
pub(crate) fn vacancy(overview: &Overview, register: &Register, me: &MemberId) -> Option<String> {
    // Return no note if the log was rolled back or the state has diverged. These two cases are
    // reported separately, as `wiped` and `failed`.
    if !overview.losses.is_vacant || matches!(overview.state, "wiped" | "failed") {
        return None;
    }

    let view = overview.view;
    let mut seats = register.seats().iter();
    let seat = seats.find(|seat| seat.member == *me);
    let certified = register.get(me).and_then(|own| own.consensus());
    let waits = certified.is_some() && seat.is_some_and(|seat| seat.key != certified);

    Some(if waits {
        format!(
            "seated without a key: this member does not vote in view {view}. It is on the \
             committee, but its new key only takes effect in the next view"
        )
    } else {
        format!(
            "seated without a key: this member does not vote in view {view}. It is on the \
             committee, but has no usable consensus key. To register a new key, stop the \
             member and run: consortium rejoin --dir MEMBER_DIR --api URL --start"
        )
    })
}
