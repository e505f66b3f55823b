//! Gathers the facts from which the problems follow. Nothing here waits for the replica's thread.

use std::path::Path;
use std::time::{Duration, Instant};

use consortium_api::{Condition, Health};
use consortium_committee::{Height, MemberId};
use consortium_membership::register::Register;
use consortium_replica::Overview;

use super::judge::Source;
use super::kinds;
use super::resources::Resources;
use crate::handle::Parts;
use crate::status::of_removal;

/// The input of the judge. The problems that need a missing part are left out.
#[derive(Default)]
pub(super) struct Facts<'a> {
    pub(super) service: Option<&'a Service>,
    /// All members, as this one sees them.
    pub(super) ledger: Option<&'a Health>,
    pub(super) upkeep: Option<&'a Upkeep>,
}

impl<'a> Facts<'a> {
    pub(super) fn of_service(service: &'a Service) -> Self {
        Self {
            service: Some(service),
            ..Self::default()
        }
    }

    pub(super) fn of_upkeep(upkeep: &'a Upkeep) -> Self {
        Self {
            upkeep: Some(upkeep),
            ..Self::default()
        }
    }
}

/// What a running member knows about its own work. All of it is in memory.
#[derive(Debug, Default)]
pub(super) struct Service {
    pub(super) role: &'static str,
    pub(super) state: &'static str,
    pub(super) height: Height,
    /// The number of outputs that wait for the log to be synced.
    pub(super) outputs_held: usize,
    pub(super) view: u64,
    pub(super) view_state: &'static str,
    pub(super) is_changing_view: bool,
    pub(super) condition: Condition,
    /// Why the view is not live.
    pub(super) reason: Option<String>,
    pub(super) seats: usize,
    pub(super) quorum: usize,
    /// The number of committee members that this member reaches, including itself.
    pub(super) connected: usize,
    /// Why no quorum has confirmed its state, unless the condition of the view explains that.
    pub(super) behind: Option<String>,
    pub(super) removal: Option<String>,
    pub(super) halted: Option<String>,
    pub(super) rolled_back: Option<String>,
    pub(super) table_damage: Option<String>,
    pub(super) seat_key: SeatKey,
    /// How long transactions have been waiting without any block being certified.
    pub(super) waiting_for: Duration,
    /// How long submissions have been slow.
    pub(super) slow_for: Duration,
    /// How long ago the member last observed a fault of another member.
    pub(super) fault_age: Option<Duration>,
}

/// Whether a member has the key for its seat, according to the blocks that it has applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SeatKey {
    /// It has the key or needs none, or it has stopped voting for another reason.
    #[default]
    NotMissing,
    /// It lacks the key, but the ledger has a new one for the next view.
    Replaced,
    Missing,
}

impl Service {
    pub(super) fn of(parts: &Parts) -> Self {
        let status = &parts.shared_status;
        let me = parts.who.me;
        let now = Instant::now();

        let (condition, reason) = status.condition();
        let behind = status.behind_if(condition);

        let (overview, outputs_held) = status.overview();
        let (height, register) = status.register();
        let view = status.view();
        let symptoms = status.symptoms();

        let links = parts.net.upgrade().map(|net| net.connected());
        let links = links.into_iter().flatten().map(MemberId).chain([me]);
        let linked = links.filter(|member| view.seat_of(member).is_some());

        Self {
            role: overview.role,
            state: overview.state,
            height,
            outputs_held,
            view: overview.view,
            view_state: overview.view_state,
            is_changing_view: register.view().0 != overview.view || view.id().0 != overview.view,
            condition,
            reason,
            seats: view.sizes().n,
            quorum: view.sizes().q,
            // A member outside the committee may have closed its links to a quorum that it can
            // reach.
            connected: linked.count().max(overview.losses.reachable),
            behind,
            removal: status.removal().as_ref().map(of_removal),
            halted: status.halted(),
            rolled_back: status.lapsed(),
            table_damage: parts.index.tables().damage(),
            seat_key: seat_key(&overview, &register, &me),
            waiting_for: symptoms.waiting_for(now),
            slow_for: parts.counts.commit_latency.slow_for(now),
            fault_age: symptoms.fault_age(now),
        }
    }

    /// Returns whether a quorum has confirmed that the member's state is the ledger's current one.
    /// Advice that discards a key or data needs this.
    pub(super) fn is_current(&self) -> bool {
        self.condition == Condition::Live && self.behind.is_none() && !self.is_changing_view
    }
}

fn seat_key(overview: &Overview, register: &Register, me: &MemberId) -> SeatKey {
    // A log that was rolled back and a state that has diverged are problems of their own.
    if !overview.losses.is_vacant || matches!(overview.state, "wiped" | "failed") {
        return SeatKey::NotMissing;
    }

    let seat = register.seats().iter().find(|seat| seat.member == *me);
    let certified = register.get(me).and_then(|own| own.consensus());
    if certified.is_some() && seat.is_some_and(|seat| seat.key != certified) {
        SeatKey::Replaced
    } else {
        SeatKey::Missing
    }
}

/// What is known about the member's machine and duties. Gathering it reads a few small files.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    pub(super) resources: Resources,
    /// Whether the member knows that the ledger has blocks which it has not applied.
    pub(super) lacks_blocks: bool,
    /// What other modules and threads have found, each with the name of its kind.
    pub(super) reports: Vec<(&'static str, String)>,
    /// The kinds of warning that the application's services have.
    pub(super) duty_kinds: &'static [&'static str],
}

/// Returns the kinds of warning that the application's services have.
pub(super) fn duty_kinds(parts: &Parts) -> &'static [&'static str] {
    parts
        .services()
        .map_or(&[], |(services, _)| services.kinds())
}

impl Upkeep {
    pub(super) fn of(parts: &Parts) -> Self {
        let mut reports = parts.shared_status.findings.read();
        for kind in kinds::all(&[]) {
            if let Source::Polled(poll) | Source::LedgerState(poll) = kind.source {
                reports.extend(poll(parts).into_iter().map(|text| (kind.name, text)));
            }
        }

        if let Some((services, member)) = parts.services() {
            reports.extend(services.warnings(member));
        }

        Self {
            duty_kinds: duty_kinds(parts),
            resources: Resources::of(parts),
            lacks_blocks: parts.shared_status.lacks_blocks(),
            reports,
        }
    }

    /// Gathers what another process can learn from the member's directory.
    pub(super) fn of_directory(dir: &Path) -> Self {
        let identity = kinds::unfinished_identity(dir).into_iter();
        Self {
            resources: Resources::of_directory(dir),
            lacks_blocks: false,
            duty_kinds: &[],
            reports: identity.map(|text| (kinds::IDENTITY, text)).collect(),
        }
    }
}
