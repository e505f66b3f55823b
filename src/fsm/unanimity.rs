//! Decides when to hold back an ACCEPT, in the hope that all members will send the same WRITE.
//!
//! All n WRITEs decide a height, which saves a round of votes and syncs. Waiting for the last WRITE
//! is a gamble, however, because a member may be down, slow or hostile. A member therefore keeps an
//! account of time. A prompt last WRITE adds the time that it saves as *credit*, and a late one
//! takes away what it costs. Without credit, the member sends ACCEPT at once. Safety does not
//! depend on any of this.
//!
//! One member's ACCEPT makes all others send theirs, so waiting pays only if all members do it. A
//! member therefore also stops waiting when it has held back an ACCEPT in vain, and starts again
//! only at certain heights, at which the others start too. Such an ACCEPT costs no credit, or the
//! members could keep using up each other's.
//!
//! Invariants:
//! - We hold back an ACCEPT only while all members can vote and none has sent one. Enforced by
//!   `holds_accept`.
//! - A member that withholds its WRITEs must be prompt again before it can cause another wait.
//!   Tested by `a_member_that_withholds_its_writes_rarely_causes_a_wait`.

use consortium_committee::{Certificate, Height, Kind};
use consortium_machine::{Span, Time};

use super::Timer;
use super::core::{Core, Scene};
use super::instance::Instance;

/// The longest wait for the last WRITE. It is only a backstop, because the credit ends waits that
/// do not pay. A shorter timer would cost the driver two wake-ups for every block.
pub(super) const WAIT_MAX: Span = Span::from_ms(10);
/// We estimate the round of ACCEPTs that waiting saves from the round of WRITEs. The member that
/// writes last measures almost nothing, so the estimate has this minimum.
const ROUND_MIN: Span = Span(500);
/// The least by which a height changes the credit, so that it follows the usual outcome.
const STEP_MIN: Span = Span(250);
/// The most credit that one height earns, so that one slow round cannot pay for a full wait.
const REWARD_MAX: Span = Span::from_ms(2);
/// The credit that a member can save up. After one full wait, too little is left to wait again.
const CREDIT_MAX: Span = Span::from_ms(16);
/// The credit with which a member starts to wait again. It takes several prompt heights to earn.
const CREDIT_TO_RESUME: Span = Span::from_ms(8);
/// A member starts to wait again only at a multiple of this height.
const RESUME_EVERY: u64 = 16;

/// The time between a quorum of WRITEs and the decision at one height.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    /// When the quorum was complete.
    since: Time,
    /// How long a round of ACCEPTs would probably take.
    round: Span,
    /// Whether we are holding back our ACCEPT.
    is_holding: bool,
    /// Whether we have held it back at all.
    has_held: bool,
}

/// The account of how well waiting has paid recently.
#[derive(Debug)]
pub(super) struct Patience {
    credit: Span,
    is_waiting: bool,
}

impl Default for Patience {
    fn default() -> Self {
        Self {
            credit: CREDIT_MAX,
            is_waiting: true,
        }
    }
}

impl Patience {
    /// Returns whether to wait for the last WRITE at `height`.
    fn waits_at(&mut self, height: Height) -> bool {
        if height.0.is_multiple_of(RESUME_EVERY) && self.credit >= CREDIT_TO_RESUME {
            self.is_waiting = true;
        }
        self.is_waiting
    }

    fn reward(&mut self, saved: Span) {
        let reward = saved.clamp(STEP_MIN, REWARD_MAX);
        self.credit = Span(self.credit.0 + reward.0).min(CREDIT_MAX);
    }

    fn charge(&mut self, lost: Span) {
        let cost = lost.max(STEP_MIN);
        self.credit = Span(self.credit.0.saturating_sub(cost.0));
        if self.credit == Span(0) {
            self.is_waiting = false;
        }
    }
}

impl Core {
    /// Returns whether the WRITEs of all members can be expected.
    pub(super) fn expects_unanimity(&self) -> bool {
        self.view.is_unanimous() && self.presence.able_count() == self.view.sizes().n
    }

    /// Returns the unanimous decision at `height`, if it is from the current leader term and we
    /// have not sent ACCEPT for it. Other members may need that ACCEPT, because a faulty member can
    /// show its WRITE to only some of us.
    pub(super) fn unaccepted_decision(&self, height: Height) -> Option<&Certificate> {
        let decision = self.instances.get(&height)?.decision()?;
        let ballot = decision.ballot;
        let lock = self
            .promise(height)
            .and_then(|promise| promise.lock.as_ref());
        let is_accepted = lock.is_some_and(|lock| lock.ballot == ballot);

        let is_owed = ballot.kind == Kind::Write && ballot.regency == self.regency && !is_accepted;
        is_owed.then_some(decision)
    }
}

impl Scene<'_> {
    /// Returns whether to hold back the ACCEPT that we could now send at `height`.
    pub(super) fn holds_accept(&mut self, height: Height) -> bool {
        if !self.core.view.is_unanimous() {
            return false;
        }

        let is_expected = self.core.expects_unanimity();
        let instance = self.core.instance(height);
        let is_decided = instance.decision().is_some();
        let is_needed = instance.has_accepts() || !(is_decided || is_expected);

        match instance.wait {
            Some(wait) if wait.is_holding && is_needed => {
                self.stop_holding(height);
                false
            }
            Some(wait) => wait.is_holding,
            None if is_decided => !is_needed,
            None => self.begin_wait(height, is_needed),
        }
    }

    /// Notes that a quorum has written at `height`, and returns whether to wait for the others.
    fn begin_wait(&mut self, height: Height, is_accept_needed: bool) -> bool {
        let is_holding = self.core.patience.waits_at(height) && !is_accept_needed;
        if is_holding {
            self.out.arm(Timer::Unanimity(height), WAIT_MAX);
        }

        let instance = self.core.instance(height);
        let round = self.now - instance.written_at.unwrap_or(self.now);
        instance.wait = Some(Wait {
            since: self.now,
            round: round.clamp(ROUND_MIN, WAIT_MAX),
            is_holding,
            has_held: is_holding,
        });
        is_holding
    }

    fn stop_holding(&mut self, height: Height) {
        let instance = self.core.instance(height);
        if let Some(wait) = instance.wait.as_mut().filter(|wait| wait.is_holding) {
            wait.is_holding = false;
            self.core.patience.is_waiting = false;
            self.out.cancel(Timer::Unanimity(height));
        }
    }

    /// Sends the ACCEPT at `height`, because the last WRITE has not arrived in time.
    pub(super) fn on_wait_over(&mut self, height: Height) {
        let instance = self.core.instances.get(&height);
        if instance.is_some_and(|instance| instance.decision().is_none()) {
            self.stop_holding(height);
            self.try_accept(height);
        }
    }

    /// Sends the ACCEPTs that we hold back, because a member has disconnected.
    pub(super) fn end_waits(&mut self) {
        let is_waiting = |(_, instance): &(&Height, &Instance)| instance.wait.is_some();
        let waiting = self.core.instances.iter().filter(is_waiting);
        let heights: Vec<Height> = waiting.map(|(height, _)| *height).collect();
        for height in heights {
            self.on_wait_over(height);
        }
    }

    /// Updates the credit for a height that `decision` has just decided.
    pub(super) fn settle_wait(&mut self, decision: &Certificate) {
        let height = decision.ballot.height;
        let Some(wait) = self.core.instance(height).wait else {
            return;
        };
        if wait.is_holding {
            self.out.cancel(Timer::Unanimity(height));
        }

        // If we sent ACCEPT at once and the last WRITE still came first, waiting would have paid,
        // whatever we estimated.
        let break_even = wait.since + wait.round;
        let has_beaten_accepts = !wait.has_held && self.now - wait.since < WAIT_MAX;
        let is_prompt = self.now <= break_even || has_beaten_accepts;

        if decision.ballot.kind == Kind::Write && is_prompt {
            self.core.patience.reward(break_even - self.now);
        } else {
            self.core.patience.charge(self.now - break_even);
        }
    }
}
