//! Cuts a member's power at a moment at which it knows more than its disk or the other members.
//!
//! These moments last for about one sync, so random crashes rarely hit them.

use crate::event_queue::Happening;
use crate::rng::Rng;
use crate::world::World;

/// A moment that the next ill-timed crash can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    /// A leader has sent a PROPOSE whose record is not durable.
    EarlyProposal,
    /// A member has decided on the WRITEs of all members, possibly as the only one.
    UnanimousDecision,
}

/// A crash that waits for its moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AwaitedCrash {
    moment: Moment,
    after_us: u64,
}

impl World {
    /// Chooses the moment of the next ill-timed crash.
    pub(crate) fn await_crash(&mut self, rng: &mut Rng) {
        let moment = rng.pick(&[Moment::EarlyProposal, Moment::UnanimousDecision]);
        let after_us = match moment {
            Moment::EarlyProposal => 0,
            // The crash may come before or after the decision is durable.
            Moment::UnanimousDecision => rng.below(2 * self.ground.setting.sync_us),
        };
        self.awaited_crash = Some(AwaitedCrash { moment, after_us });
    }

    /// Crashes `member` if a crash is waiting for this `moment`. The member starts again at once.
    pub(crate) fn crash_if_awaited(&mut self, member: usize, moment: Moment) {
        let Some(crash) = self.awaited_crash.take_if(|crash| crash.moment == moment) else {
            return;
        };

        self.count(match moment {
            Moment::EarlyProposal => "crashes after an early proposal",
            Moment::UnanimousDecision => "crashes after a unanimous decision",
        });
        self.later(crash.after_us, Happening::CrashLoop(member, 0));
    }
}
