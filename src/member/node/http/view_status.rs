//! Describes the current view and this member's place on the committee, for the member's status.

use consortium_api::{SeatEntry, ViewStatus};
use consortium_committee::MemberId;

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
