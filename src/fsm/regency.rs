//! Replaces a leader that has stopped ordering (the synchronization phase of Mod-SMaRt).
//!
//! A *regency* is a leader term, and a *seat* is a committee member.
//!
//! 1. A seat broadcasts STOP if its progress timer expires, a transaction is being censored, or the
//!    leader is unusually slow. It keeps voting in the current regency, and retracts its STOP if
//!    the problem goes away.
//! 2. A seat joins the change after f + 1 STOPs, because at least one of them comes from a correct
//!    seat.
//! 3. After a quorum (q) of STOPs, a seat durably installs the next regency. It sends the new
//!    leader a signed STOP-DATA with its latest block certificate and its locks and decisions for
//!    later heights.
//! 4. The leader collects STOP-DATA from n − f seats and broadcasts them in one SYNC message. Every
//!    seat computes from it which heights are *bound* to an earlier payload (`sync`), and the
//!    leader proposes those payloads again.
//!
//! If no SYNC arrives in time, the same steps replace the new leader, with a longer timeout. STOP
//! and STOP-DATA are retransmitted until then. The actions are implemented in `change`.
//!
//! Invariants:
//! - The installed regency never decreases. Asserted in `enter`.
//! - A seat signs no new WRITE between installing a regency and processing its SYNC. It counts no
//!   other seat's WRITE either. Enforced by `try_write`. Enforced by `on_write`.
//! - STOP makes no promise. Only installing a regency ends a seat's voting in the previous one.
//!   Tested by `a_member_that_has_sent_stop_keeps_voting`.
//!
//! A test checks that this table lists exactly the transitions that change the state:
//!
//! ```text
//! steady     --timeout-->   stopping     no progress in time, and we are not lagging
//! steady     --timeout-->   awaiting     the same, and our STOP completes a quorum
//! steady     --timeout-->   collecting   the same, and we lead the new regency
//! steady     --complain-->  stopping     a transaction was overtaken too often
//! steady     --complain-->  awaiting
//! steady     --complain-->  collecting
//! steady     --progress-->  stopping     the leader is much slower than its predecessors
//! steady     --progress-->  awaiting
//! steady     --progress-->  collecting
//! steady     --stop-->      stopping     f + 1 STOPs, so we join
//! steady     --stop-->      awaiting     q STOPs, so we install the regency
//! steady     --stop-->      collecting   the same, and we lead the new regency
//! steady     --resend-->    awaiting     we restarted with a regency installed but no SYNC
//! steady     --resend-->    collecting
//! stopping   --stop-->      awaiting
//! stopping   --stop-->      collecting
//! stopping   --stop-->      steady       we lead it and already have n - f STOP-DATA
//! stopping   --timeout-->   steady       we are lagging, so the leader is not at fault
//! stopping   --progress-->  steady       the leader made progress after all
//! stopping   --work-->      steady       no work is left, and the others retracted their STOPs
//! stopping   --sync-->      steady       the others changed the leader without us
//! awaiting   --sync-->      steady
//! awaiting   --timeout-->   collecting   no SYNC arrived, and we lead the next regency
//! awaiting   --timeout-->   steady       the same, and we already have n - f STOP-DATA
//! awaiting   --stop-->      collecting
//! awaiting   --stop-->      steady
//! collecting --stop-data--> steady       n - f STOP-DATA, so we send SYNC
//! collecting --sync-->      steady       our own SYNC from before a restart, or a later one
//! collecting --timeout-->   awaiting     too few STOP-DATA arrived
//! collecting --stop-->      awaiting
//! collecting --stop-->      steady
//! ```

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "in statig, `_ => Super` passes an event to the superstate"
)]

use consortium_committee::{Certificate, Regency, Seat, StopData, View};
use consortium_machine::{Span, Time};
use statig::prelude::*;

use super::Options;
use super::collect::Collected;
use super::core::Scene;
use super::message::Sync;
use super::progress_timeout::ProgressTimeout;
use super::slow_leader::SlowLeaderGuard;
use super::stops::Stops;

/// An input to the `regency` machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The progress timer of this leader term has fired. It fires twice: halfway through the
    /// timeout, and at its end.
    Timeout(Regency),
    /// The transaction pool accuses the leader of the given term of censorship, or that leader has
    /// resigned.
    Complain(Regency),
    /// A committee member asks to change to the given leader term.
    Stop(Seat, Regency),
    /// A committee member's report to the new leader (STOP-DATA), with its certificates.
    StopData(StopData, Vec<Certificate>),
    /// The message that starts a leader term (SYNC), from the leader or forwarded by another
    /// member.
    Sync(Sync),
    /// Blocks were decided. The fields are the number of newly ordered items (transactions, and
    /// control blocks such as reconfigurations), and the age of the oldest pending work.
    Progress(u64, Span),
    /// Whether there is work that the leader should order.
    Work(bool),
    /// The connection to the leader went down.
    Lost,
    /// We have confirmed that our log was not rolled back, so we may act on the STOP messages
    /// received so far.
    Cleared,
    /// The resend timer fired, or the member has just started.
    Resend,
}

/// The phase of the progress timer. The timeout is split into two halves, like the two request
/// timeouts in Mod-SMaRt. After the first half we ask peers to resend lost messages, and only after
/// the second half do we blame the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Watch {
    /// The timer is not running.
    Off,
    /// The first half of the timeout. When it expires, we ask all committee members for their
    /// status.
    First,
    /// The second half of the timeout. When it expires, we send STOP to ask for a new leader.
    Second,
}

/// The data of the `regency` machine that is common to all states.
#[derive(Debug)]
pub(super) struct RegencyChange {
    pub(super) stops: Stops,
    pub(super) collected: Collected,
    pub(super) pace: ProgressTimeout,
    pub(super) guard: SlowLeaderGuard,
    pub(super) watch: Watch,
    /// The deadline of the current half of the timer.
    pub(super) due: Time,
    /// The last leader term in which we complained about the leader.
    pub(super) complained: Option<Regency>,
    /// When the first half of the timer last expired and we queried all committee members.
    pub(super) questioned_at: Time,
    /// When we first asked (with STOP) for the leader change that we are currently requesting.
    pub(super) asked_at: Time,
    /// Until this time, we do not retract our request for a leader change (STOP), even if the
    /// leader makes progress.
    pub(super) complaint_until: Time,
    /// The number of events that did not apply in their state.
    pub(super) ignored: u64,
}

impl RegencyChange {
    pub(super) fn new(view: &View, options: &Options) -> Self {
        Self {
            stops: Stops::new(options.resend),
            collected: Collected::default(),
            pace: ProgressTimeout::new(options.pace),
            guard: SlowLeaderGuard::new(view.sizes().n),
            watch: Watch::Off,
            due: Time(0),
            complained: None,
            questioned_at: Time(0),
            asked_at: Time(0),
            complaint_until: Time(0),
            ignored: 0,
        }
    }

    /// Returns the current progress timeout.
    pub(super) fn timeout(&self) -> Span {
        self.pace.timeout()
    }
}

#[state_machine(
    initial = "State::steady()",
    state(derive(Debug, Clone, PartialEq, Eq)),
    superstate(derive(Debug))
)]
impl RegencyChange {
    /// Normal operation under the current leader term.
    #[state(superstate = "synchronised")]
    fn steady(&mut self, context: &mut Scene<'_>, event: &Event) -> Outcome<State> {
        match event {
            // Once the whole timeout has passed, send STOP to ask for a new leader. The exception
            // is when f + 1 committee members are ahead of us: then the leader is working, and we
            // need to catch up.
            Event::Timeout(regency) if *regency == context.core.regency => {
                let was_first_half = self.pass_half(context);
                if was_first_half || context.core.is_behind() {
                    return Handled;
                }

                self.ask(context.core.regency.next(), context);
                self.count(context, Some(State::stopping()))
            }
            // Censorship is treated like a timeout.
            Event::Complain(regency) if *regency == context.core.regency => self.complain(context),
            // A leader that makes progress is still replaced if it is too slow.
            Event::Progress(ordered, oldest) => {
                if self.progress(*ordered, *oldest, context) {
                    return self.complain(context);
                }
                Handled
            }
            // We restarted after entering this leader term, and must obtain the leader's SYNC
            // message again.
            Event::Resend if !context.core.is_synchronised => Transition(self.resume(context)),
            _ => Super,
        }
    }

    /// We have asked for a new leader with STOP, but keep voting under the current one.
    #[state(superstate = "synchronised")]
    fn stopping(&mut self, context: &mut Scene<'_>, event: &Event) -> Outcome<State> {
        match event {
            Event::Timeout(regency) if *regency == context.core.regency => {
                // If f + 1 members are ahead of us, the leader is working and we only lag.
                let was_first_half = self.pass_half(context);
                if !was_first_half && context.core.is_behind() {
                    return self.retract(context);
                }

                self.send_stop(context);
                Handled
            }
            Event::Complain(regency) if *regency == context.core.regency => {
                self.start_complaint(context);
                Handled
            }
            // The leader has made progress, so retract our request for a new leader (STOP). Keep
            // the request if we made it because the leader was censoring transactions or was too
            // slow.
            Event::Progress(ordered, oldest) => {
                self.progress(*ordered, *oldest, context);
                if context.now < self.complaint_until {
                    return Handled;
                }
                self.retract(context)
            }
            Event::Work(has_work) => {
                self.on_work(*has_work, context);

                // Keep our STOP while we have a reason of our own, or while f + 1 other members
                // want the change. One of those is correct, and it may need us for a quorum.
                let needed = context.core.view.sizes().f + 1;
                let others = self
                    .stops
                    .wanted_by(needed, context.core.seat(), context.now);
                let is_called_for = *has_work
                    || context.core.has_open()
                    || others > context.core.regency
                    || context.now < self.complaint_until;
                if is_called_for {
                    return Handled;
                }
                self.retract(context)
            }
            _ => Super,
        }
    }

    /// We have entered a new leader term and are waiting for its leader's SYNC message.
    #[state(superstate = "changing")]
    fn awaiting() -> Outcome<State> {
        Super
    }

    /// We are the leader of a new term, and are waiting for STOP-DATA messages from n − f members.
    #[state(superstate = "changing")]
    fn collecting(&mut self, context: &mut Scene<'_>, event: &Event) -> Outcome<State> {
        match event {
            Event::StopData(data, proofs) => {
                self.collected.keep(data, proofs, &context.core.view);
                self.try_sync(context).map_or(Handled, Transition)
            }
            _ => Super,
        }
    }

    #[superstate(superstate = "listening")]
    fn changing(&mut self, context: &mut Scene<'_>, event: &Event) -> Outcome<State> {
        match event {
            // If no SYNC arrives in time, ask for the next leader.
            Event::Timeout(regency) if *regency == context.core.regency => {
                let was_first_half = self.pass_half(context);
                if was_first_half {
                    self.retransmit(context);
                    return Handled;
                }

                self.ask(context.core.regency.next(), context);
                self.count(context, None)
            }
            Event::Resend => {
                self.retransmit(context);
                Handled
            }
            _ => Super,
        }
    }

    #[superstate(superstate = "listening")]
    fn synchronised(&mut self, context: &mut Scene<'_>, event: &Event) -> Outcome<State> {
        match event {
            // The sender has missed the SYNC of our leader term.
            Event::StopData(data, _) if data.regency <= context.core.regency => {
                context.give_sync(data.seat);
                Handled
            }
            Event::Resend => {
                if context.core.asked > context.core.regency {
                    self.send_stop(context);
                }
                Handled
            }
            _ => Super,
        }
    }

    #[superstate]
    fn listening(&mut self, context: &mut Scene<'_>, event: &Event) -> Outcome<State> {
        match event {
            Event::Stop(seat, regency) => {
                self.stops.record(*seat, *regency, context.now);

                let asked_before = context.core.asked;
                self.join(context);

                // During a leader change, joining a later one does not end the wait for a SYNC.
                let has_joined = context.core.asked > asked_before;
                let otherwise = if has_joined && context.core.is_synchronised {
                    Some(State::stopping())
                } else {
                    None
                };
                self.count(context, otherwise)
            }
            // A report can arrive before we have seen the quorum of STOPs that makes us the leader.
            Event::StopData(data, proofs) => {
                self.collected.keep(data, proofs, &context.core.view);
                Handled
            }
            Event::Cleared => self.count(context, None),
            // Each member computes for itself which payloads must be proposed again, instead of
            // trusting the leader.
            Event::Sync(sync) => self.on_sync(sync.clone(), context),
            Event::Work(has_work) => {
                self.on_work(*has_work, context);
                Handled
            }
            Event::Lost => {
                self.hurry(context);
                Handled
            }
            // The event belongs to an earlier leader term, or a leader change is already in
            // progress.
            Event::Timeout(_) | Event::Complain(_) | Event::Progress(..) | Event::Resend => {
                self.ignored += 1;
                Handled
            }
        }
    }
}

impl State {
    /// Returns whether we have entered a leader term and are waiting for its SYNC.
    pub(super) fn is_changing(&self) -> bool {
        matches!(self, State::Awaiting {} | State::Collecting {})
    }

    /// Returns the name of the state.
    pub(super) fn name(&self) -> &'static str {
        match self {
            State::Steady {} => "steady",
            State::Stopping {} => "stopping",
            State::Awaiting {} => "awaiting",
            State::Collecting {} => "collecting",
        }
    }
}
