//! Shows `host::rotation` the member's status, and submits the requests for new views that it
//! returns. It runs on the `keys` thread, because it reads a block from the disk.

use std::sync::Arc;

use consortium_committee::{MemberId, View, ViewId};
use consortium_datadir::store::index::Index;
use consortium_host::rotation::{Observation, Rotation};
use consortium_machine::{Span, Time};
use consortium_membership::register::Operation;

use super::own_transaction::OwnTransaction;
use crate::clock::Clock;
use crate::intake::submissions::SubmissionQueue;
use crate::status::SharedStatus;
use crate::threads::identity::MemberIdentity;

const HOUR_MS: u64 = 3_600_000;

/// Requests a new view when the current one is too old, and warns if that does not help.
pub(crate) struct Rotator {
    rotation: Rotation,
    own_transaction: OwnTransaction,
    me: MemberId,
    index: Arc<Index>,
    clock: Clock,
    /// A view and the time of the block that started it, so that each such block is read once.
    opened: (ViewId, Time),
}

impl Rotator {
    /// `period_hours` is the setting `key_rotation_hours`.
    pub(crate) fn new(
        who: &MemberIdentity,
        period_hours: u32,
        index: Arc<Index>,
        clock: Clock,
        queue: SubmissionQueue,
    ) -> Self {
        let period = Span::from_ms(u64::from(period_hours) * HOUR_MS);
        Self {
            rotation: Rotation::new((period_hours > 0).then_some(period)),
            own_transaction: OwnTransaction::new(who, queue, 0),
            me: who.me,
            index,
            clock,
            opened: (ViewId(0), Time(who.genesis.founded_us)),
        }
    }

    /// Submits a request if one is due, and publishes the view's age and the warning in `status`.
    pub(crate) fn tend(&mut self, status: &SharedStatus) {
        let Some(seen) = self.observe(status) else {
            return;
        };
        let assessment = self.rotation.poll(&seen);

        status.set_view_age(assessment.age);
        let warning = assessment
            .is_overdue
            .then(|| overdue_warning(&seen, assessment.age));
        status.findings.set("key_rotation", warning);

        if let Some(expiry) = assessment.request_expiry
            && self.own_transaction.submit_until(
                seen.height,
                expiry,
                Operation::Renew.to_bytes().into(),
            )
        {
            let age_hours = assessment.age.as_ms() / HOUR_MS;
            tracing::info!(view = %seen.view, age_hours, "requesting new consensus keys");
        }
    }

    /// Returns `None` until the replica's thread has checked the clock.
    fn observe(&mut self, status: &SharedStatus) -> Option<Observation> {
        let date = status.trusted_time()?;
        let view = status.view();
        let (height, register) = status.register();
        let (overview, _) = status.overview();

        let is_changing =
            register.is_changed() || register.frozen().is_some() || register.view() != view.id();
        let has_stopped = overview.losses.is_vacant || status.halted().is_some();
        Some(Observation {
            now: self.clock.now(),
            date,
            view: view.id(),
            opened: self.opened(&view),
            height,
            is_changing,
            seat: view.seats().iter().position(|seat| seat.member == self.me),
            seats: view.seats().len(),
            reachable: overview.losses.reachable,
            is_current: !has_stopped && status.behind().is_none(),
        })
    }

    /// Returns the time of the block that started `view`. Such blocks are never pruned, and a new
    /// member fetches all of them.
    fn opened(&mut self, view: &View) -> Option<Time> {
        if self.opened.0 != view.id() {
            let time_us = self.index.time_us(view.opening().height)?;
            self.opened = (view.id(), Time(time_us));
        }
        Some(self.opened.1)
    }
}

fn overdue_warning(seen: &Observation, age: Span) -> String {
    let advice = if seen.reachable < seen.seats {
        format!(
            "Only {} of {} committee members are reachable and can vote, so repair the others",
            seen.reachable, seen.seats
        )
    } else if seen.is_changing {
        "A view change has begun but does not finish, so ask the other operators to check their \
         members' warnings"
            .into()
    } else {
        "To see why, run: consortium key rotate --dir MEMBER_DIR".into()
    };

    format!(
        "the rotation of the consensus keys is overdue: view {} began {} hours ago, which is more \
         than key_rotation_hours allows. {advice}",
        seen.view,
        age.as_ms() / HOUR_MS
    )
}
