//! Reports the member's status and runs the checks of `/readyz`.
//!
//! Nothing here waits for the replica thread. All values come from the shared status, so the routes
//! respond even if the replica is busy. The checks are described in `docs/operate/monitor.md`.

use consortium_api as api;
use consortium_committee::MemberId;

use super::view_status;
use crate::handle::{Handle, Parts};
use crate::status::of_removal;

/// Returns the member's current status.
pub(crate) fn status(parts: &Parts, retained: api::Retained) -> api::Status {
    let (overview, _) = parts.shared_status.overview();
    let tip = parts.shared_status.tip();
    let view = parts.shared_status.view();
    let (_, register) = parts.shared_status.register();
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
        note: removal
            .as_ref()
            .map(of_removal)
            .or_else(|| parts.shared_status.lapsed())
            .or_else(|| parts.shared_status.halted())
            .or_else(|| view_status::vacancy(&overview, &register, &parts.who.me)),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}

/// Returns the reason why reads from this member may be stale, or `None` if it is up to date.
pub(crate) fn behind(parts: &Parts) -> Option<String> {
    parts.shared_status.behind(parts.who.me)
}

/// Rejects a request that a removed member cannot serve, so that the client asks another member.
pub(crate) fn refuse_if_removed(parts: &Parts) -> Result<(), api::Refusal> {
    let Some(removal) = parts.shared_status.removal() else {
        return Ok(());
    };

    let state = removal.to_string();
    Err(api::Refusal::NotReady { state })
}

/// Runs every readiness check and returns the results.
pub(crate) fn ready(handle: &Handle) -> Vec<api::ReadyCheck> {
    let parts = &handle.parts;
    let view = parts.shared_status.view();
    let sizes = view.sizes();
    let net = parts.net.upgrade();

    // Only committee members count towards the quorum.
    let mut connected: Vec<MemberId> = net.map_or_else(Vec::new, |net| {
        net.connected().into_iter().map(MemberId).collect()
    });
    connected.push(parts.who.me);
    let up = view.seats().iter();
    let up = up.filter(|seat| connected.contains(&seat.member)).count();
    let (overview, held) = parts.shared_status.overview();
    // A member outside the committee may have closed its links to a quorum that it can reach.
    let up = up.max(overview.losses.reachable);

    let lapsed = parts.shared_status.lapsed().or_else(|| {
        view_status::vacancy(&overview, &parts.shared_status.register().1, &parts.who.me)
    });
    let (condition, reason) = parts.shared_status.condition();

    let check = |name: &str, ok: bool, detail: String| api::ReadyCheck {
        name: name.into(),
        ok,
        detail,
    };
    let halted = parts.shared_status.halted();
    let behind = behind(parts);
    let damage = parts.index.tables().damage();
    let removal = parts.shared_status.removal();

    vec![
        check(
            "membership",
            removal.is_none(),
            removal
                .as_ref()
                .map_or_else(|| "not removed".into(), of_removal),
        ),
        check(
            "halted",
            halted.is_none(),
            halted.unwrap_or_else(|| "no".into()),
        ),
        check(
            "log",
            lapsed.is_none(),
            lapsed
                .unwrap_or_else(|| format!("{held} messages are waiting for the log to be synced")),
        ),
        check(
            "tables",
            damage.is_none(),
            damage.unwrap_or_else(|| "no damage found".into()),
        ),
        check(
            "level",
            behind.is_none(),
            behind.unwrap_or_else(|| {
                format!("at height {}", parts.shared_status.tip().header.height)
            }),
        ),
        check(
            "connected",
            up >= sizes.q,
            format!("{up} of {} members, {} needed", sizes.n, sizes.q),
        ),
        check(
            "view",
            condition == api::Condition::Live,
            reason.unwrap_or_else(|| format!("{} {}", view.id(), overview.view_state)),
        ),
        check(
            "ordering",
            overview.role != "observer" || overview.state == "observer",
            format!("{} {}", overview.role, overview.state),
        ),
    ]
}
