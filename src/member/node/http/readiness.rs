//! Reports the member's status, and whether it can serve a request.
//!
//! Nothing here waits for the replica thread. All values come from the shared status, so the routes
//! respond even if the replica is busy.

use consortium_api as api;

use super::{problems, view_status};
use crate::handle::Parts;

/// Returns the member's current status.
pub(crate) fn status(parts: &Parts, retained: api::Retained) -> api::Status {
    let (overview, _) = parts.shared_status.overview();
    let tip = parts.shared_status.tip();
    let view = parts.shared_status.view();
    let sizes = view.sizes();
    let removal = parts.shared_status.removal();
    let state = match tip.header.state {
        Some(root) => Some(root),
        None => parts
            .shared_status
            .provable()
            .and_then(|newest| newest.header.state),
    };

    api::Status {
        member: api::MemberName {
            id: parts.who.me,
            name: parts.who.name.clone(),
            chain: tip.header.chain,
        },
        tip: api::Tip {
            height: tip.header.height,
            group_height: overview.certified,
            digest: tip.digest,
            state_digest: state.unwrap_or_default(),
            sequence: tip.header.receipts.size,
        },
        order: api::Order {
            role: match overview.role {
                "leader" => api::Role::Leader,
                "follower" => api::Role::Follower,
                _ => api::Role::Observer,
            },
            state: removal.map_or(overview.state, |_| "removed").into(),
            view: view.id(),
            regency: overview.regency,
            leader: overview.leader,
            quorum: sizes.q as u64,
            faults_tolerated: sizes.f as u64,
        },
        last_checkpoint: tip.header.checkpoint.height,
        retained,
        faults_seen: overview.faults.values().sum(),
        views: view_status::status(parts),
        note: problems::note(parts),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}

/// Rejects a request that a removed member cannot serve, so that the client asks another member.
pub(crate) fn refuse_if_removed(parts: &Parts) -> Result<(), api::Refusal> {
    let Some(removal) = parts.shared_status.removal() else {
        return Ok(());
    };

    let state = removal.to_string();
    Err(api::Refusal::NotReady { state })
}
