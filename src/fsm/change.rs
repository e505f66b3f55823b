//! The actions of a leader change:
//!
//! - Running the progress timer.
//! - Asking for a new leader (the STOP message).
//! - Entering the next leader term (a *regency*).
//! - Reporting our locks and decisions to the new leader (STOP-DATA).
//! - Sending or processing the message that starts the new term (SYNC).
//!
//! The `regency` module describes the protocol and decides which event triggers which action.

use consortium_committee::{Regency, Voter};
use consortium_machine::Span;
use consortium_machine::mutants::{self, Mutant};
use statig::prelude::*;

use super::core::Scene;
use super::message::{Message, Stop, Sync};
use super::regency::{RegencyChange, State, Watch};
use super::slow_leader::Step;
use super::sync::settle;
use super::{Event, Timer};

/// How many timeout periods a complaint about censorship or a slow leader lasts. During this time
/// we keep asking for a new leader even if blocks are being ordered. That gives the other committee
/// members time to notice the same problem.
const COMPLAINT_TIMEOUTS: u64 = 8;

impl RegencyChange {
    /// Updates the timeout after progress and restarts the timer. Returns whether to complain that
    /// the leader is too slow.
    pub(super) fn progress(&mut self, ordered: u64, oldest: Span, context: &mut Scene<'_>) -> bool {
        let slowest = context.core.slowest.take();
        let short_until = context.core.presence.short_until(context.now);
        self.pace.excuse(short_until);
        self.pace.progress(context.now, slowest);
        if self.watch != Watch::Off {
            self.arm(context);
        }

        let step = Step {
            ordered,
            lap: slowest.unwrap_or_default(),
            oldest,
            timeout: self.pace.timeout(),
        };
        let regency = context.core.regency;
        let is_slow = self.guard.is_slow(context.now, regency, &step);
        is_slow && !context.core.is_leading()
    }

    /// Runs the progress timer while we expect something from the leader, and stops it otherwise,
    /// so that an idle leader is not replaced.
    pub(super) fn on_work(&mut self, has_work: bool, context: &mut Scene<'_>) {
        if context.core.seat().is_none() {
            return; // Only committee members can ask for a new leader.
        }

        let is_asking = context.core.asked > context.core.regency;
        let is_open = context.core.has_open() || !context.core.is_synchronised;
        if has_work || is_open || is_asking {
            self.watch(context);
        } else {
            self.pace.rest();
            if self.watch != Watch::Off {
                self.unwatch(context);
            }
        }
    }

    /// Starts the progress timer, unless it is already running.
    pub(super) fn watch(&mut self, context: &mut Scene<'_>) {
        if self.watch == Watch::Off {
            self.pace.begin(context.now);
            self.arm(context);
        }
    }

    pub(super) fn unwatch(&mut self, context: &mut Scene<'_>) {
        self.watch = Watch::Off;
        let timer = Timer::Progress(context.core.regency);
        context.out.cancel(timer);
    }

    pub(super) fn arm(&mut self, context: &mut Scene<'_>) {
        self.arm_half(Watch::First, context);
    }

    pub(super) fn arm_half(&mut self, half: Watch, context: &mut Scene<'_>) {
        self.watch = half;
        let after = self.half(context);
        self.due = context.now + after;

        let timer = Timer::Progress(context.core.regency);
        context.out.arm(timer, after);
    }

    /// Returns the length of one phase of the progress timer. The timer has two equal phases, and
    /// we ask for a new leader after the second. Both phases are halved while we are disconnected
    /// from the leader.
    ///
    /// The shorter timeout rarely removes a working leader, because f + 1 committee members must
    /// ask for a leader change. If n is 3f + 1 or 3f + 2, a leader that is disconnected from f + 1
    /// members cannot reach a quorum anyway. If n is 3f + 3, such a leader may still reach exactly
    /// a quorum, so it may be replaced although it works.
    fn half(&self, context: &Scene<'_>) -> Span {
        let is_lost = context.core.presence.has_lost(context.core.leader());
        let parts = if is_lost { 4 } else { 2 };
        Span(self.pace.timeout().0.div_ceil(parts))
    }

    /// Shortens the running timer after the connection to the leader is lost. Reconnecting does not
    /// extend it again, so a leader gains no time from a flapping connection.
    pub(super) fn hurry(&mut self, context: &mut Scene<'_>) {
        if self.watch == Watch::Off {
            // The timeout shrinks gradually while the ledger is idle, but not while the leader is
            // disconnected. Apply the reduction for the idle time up to now.
            self.pace.earn(context.now);
        }

        self.pace.doubt(context.now);

        let is_on = self.watch != Watch::Off && context.core.seat().is_some();
        if is_on && context.now + self.half(context) < self.due {
            self.arm_half(self.watch, context);
        }
    }

    /// Handles the end of one half of the progress timer and starts the next half. After the first
    /// half, it asks all committee members for their status, in case we only missed messages.
    /// Returns whether it was the first half.
    pub(super) fn pass_half(&mut self, context: &mut Scene<'_>) -> bool {
        if self.watch != Watch::First {
            self.arm_half(Watch::First, context);
            return false;
        }

        self.questioned_at = context.now;
        context.ask_all();
        self.arm_half(Watch::Second, context);
        true
    }

    /// Asks for a leader change because of censorship or slowness, at most once in a leader term.
    pub(super) fn complain(&mut self, context: &mut Scene<'_>) -> Outcome<State> {
        if !self.start_complaint(context) {
            return Handled;
        }

        self.ask(context.core.regency.next(), context);
        self.count(context, Some(State::Stopping {}))
    }

    /// Records our first complaint in this term, and returns whether to ask for a new leader.
    pub(super) fn start_complaint(&mut self, context: &Scene<'_>) -> bool {
        let regency = context.core.regency;
        let is_first = self.complained != Some(regency);
        self.complained = Some(regency);
        if !is_first || context.core.seat().is_none() {
            return false;
        }

        let duration = Span(self.pace.timeout().0.saturating_mul(COMPLAINT_TIMEOUTS));
        self.complaint_until = context.now + duration;
        true
    }

    /// Asks for the leader term `regency`, unless we are already asking for a later one.
    pub(super) fn ask(&mut self, regency: Regency, context: &mut Scene<'_>) {
        if regency > context.core.asked {
            context.core.asked = regency;
            self.asked_at = context.now;
        }

        self.send_stop(context);
        context.arm_resend();
    }

    /// Retracts our STOP by sending one that names the current leader term. A leader that has
    /// resigned keeps asking.
    pub(super) fn retract(&mut self, context: &mut Scene<'_>) -> Outcome<State> {
        if context.core.has_resigned() {
            return Handled;
        }

        context.core.asked = context.core.regency;
        self.send_stop(context);
        Transition(State::Steady {})
    }

    /// Broadcasts STOP (a request for a leader change) for the leader term that we want, and counts
    /// it as our own vote.
    pub(super) fn send_stop(&mut self, context: &mut Scene<'_>) {
        let Some(seat) = context.core.seat() else {
            return;
        };

        let regency = context.core.asked;
        if mutants::is(Mutant::StopOnce) && self.stops.has_asked(seat, regency) {
            return;
        }

        self.stops.record(seat, regency, context.now);
        let stop = Stop {
            view: context.core.view.id(),
            regency,
            seat,
        };
        if context.core.has_resigned() && regency > context.core.regency {
            context.send(Message::Resign(stop));
        } else {
            context.send(Message::Stop(stop));
        }
    }

    pub(super) fn retransmit(&mut self, context: &mut Scene<'_>) {
        self.send_stop(context);
        self.send_stop_data(context);
    }

    /// Sends our stored report of locks and decisions (STOP-DATA) to the leader. We resend the
    /// stored report instead of building a new one, because signing two different reports for one
    /// leader term would be equivocation.
    pub(super) fn send_stop_data(&mut self, context: &mut Scene<'_>) {
        let leader = context.core.leader();
        let Some(own) = context.core.seat() else {
            return;
        };
        if own == leader {
            return; // The leader has already collected its own report.
        }

        if let Some(message) = self.collected.message(own, context.core.regency) {
            context.send_to(leader, message);
        }
    }

    /// Joins a leader change that f + 1 committee members want. At least one of them is correct, so
    /// faulty members cannot start a change alone.
    pub(super) fn join(&mut self, context: &mut Scene<'_>) {
        let needed = if mutants::is(Mutant::EagerJoin) {
            1
        } else {
            context.core.view.sizes().f + 1
        };

        let joined = self.stops.wanted_by(needed, None, context.now);
        let is_new = joined > context.core.asked.max(context.core.regency);
        if is_new && context.core.seat().is_some() {
            self.ask(joined, context);
        }
    }

    /// Enters the highest leader term that a quorum has requested. If there is none, moves to the
    /// state `otherwise` or stays in the current state.
    pub(super) fn count(
        &mut self,
        context: &mut Scene<'_>,
        otherwise: Option<State>,
    ) -> Outcome<State> {
        let q = context.core.view.sizes().q;
        let wanted = self.stops.wanted_by(q, None, context.now);

        // Signing STOP-DATA commits us to the new leader term, so it must wait until we have
        // checked that our log was not rolled back.
        let may_promise = context.core.seat().is_some() && context.core.is_cleared();
        if wanted > context.core.regency && may_promise {
            return Transition(self.install(wanted, context));
        }

        let Some(state) = otherwise else {
            return Handled;
        };
        self.watch(context);
        Transition(state)
    }

    /// Durably enters the leader term `regency`, and sends its leader our locks and decisions
    /// (STOP-DATA).
    pub(super) fn install(&mut self, regency: Regency, context: &mut Scene<'_>) -> State {
        assert!(
            regency > context.core.regency,
            "the leader term must never decrease"
        );
        assert!(
            context.core.is_cleared(),
            "we must not sign STOP-DATA before the rollback check has passed"
        );

        // Only the time during which a quorum was able to vote says how slow the network is.
        self.unwatch(context);
        let took = if context.core.asked > context.core.regency {
            let short_until = context.core.presence.short_until(context.now);
            context.now - self.asked_at.max(short_until)
        } else {
            Span(0)
        };
        self.end(took, context);
        let is_handover = context.core.is_handing_over();

        let (claims, proofs) = context.core.claims(regency);
        let opening = context.core.view.opening();
        let base = match &context.core.base {
            Some(certificate) => (certificate.ballot.height, certificate.ballot.digest),
            None => (opening.height, opening.digest),
        };

        // The report promises that we vote in no earlier term, so it is saved before it is sent.
        let timeout_us = self.pace.timeout().0;
        let voter = context.core.voter.as_mut();
        let (records, data) = voter
            .expect("a member that takes part in a leader change must have a voting key")
            .stop(regency, base, timeout_us, claims, proofs.clone())
            .expect("our leader-change report (STOP-DATA) must be well formed and for a new term");
        context.save(records);

        context.core.enter(regency, false);
        context.core.asked = context.core.asked.max(regency);
        self.collected.forget_below(regency);
        self.collected.keep(&data, &proofs, &context.core.view);

        context.out.emit(Event::Regency(regency, false));
        if is_handover {
            self.pass_over_absent_leader(context);
        }
        self.gather(context)
    }

    /// Asks at once for the next leader if the successor of a leader that resigned cannot vote, as
    /// far as we know. The request is retracted if that successor sends its SYNC after all.
    fn pass_over_absent_leader(&mut self, context: &mut Scene<'_>) {
        let leader = context.core.leader();
        if context.core.seat() == Some(leader) || context.core.presence.is_able(leader) {
            return;
        }

        context.core.is_vacated = true;
        self.ask(context.core.regency.next(), context);
    }

    /// Updates the timeout at the end of a leader term. `change` is the time from our STOP to the
    /// quorum of STOPs.
    fn end(&mut self, change: Span, context: &Scene<'_>) {
        self.guard.rest();
        if context.core.is_handing_over() {
            return self.pace.handed_over();
        }

        let was_silent = context.core.leader_heard < self.questioned_at;
        let short_until = context.core.presence.short_until(context.now);
        self.pace.excuse(short_until);
        self.pace.ended(context.now, change, was_silent);
    }

    /// Resumes a leader change after a restart by resending our STOP and our stored STOP-DATA.
    pub(super) fn resume(&mut self, context: &mut Scene<'_>) -> State {
        let voter = context.core.voter.as_ref();
        if let Some((data, proofs)) = voter.and_then(Voter::stop_data) {
            self.collected.keep(data, proofs, &context.core.view);
        }

        self.send_stop(context);
        self.gather(context)
    }

    /// Starts waiting for the new leader's SYNC or, as the new leader, for STOP-DATA messages. The
    /// leader may already have enough STOP-DATA messages, because these can arrive before it starts
    /// its term.
    pub(super) fn gather(&mut self, context: &mut Scene<'_>) -> State {
        self.arm(context);
        context.arm_resend();

        if context.core.seat() != Some(context.core.leader()) {
            self.send_stop_data(context);
            return State::Awaiting {};
        }
        self.try_sync(context).unwrap_or(State::Collecting {})
    }

    /// As the new leader, broadcasts SYNC and starts our term once n − f members have reported.
    pub(super) fn try_sync(&mut self, context: &mut Scene<'_>) -> Option<State> {
        let sync = self
            .collected
            .sync(&context.core.view, context.core.regency)?;
        context.send(Message::Sync(sync.clone()));
        self.start(sync, context)
    }

    pub(super) fn on_sync(&mut self, sync: Sync, context: &mut Scene<'_>) -> Outcome<State> {
        let core = &context.core;
        let is_old =
            sync.regency < core.regency || (sync.regency == core.regency && core.is_synchronised);
        if is_old {
            self.ignored += 1;
            return Handled;
        }

        // Ignore an invalid SYNC without blaming the leader. A member that forwarded the message
        // may have removed its certificates.
        self.start(sync, context).map_or(Handled, Transition)
    }

    /// Validates the new leader's SYNC message and starts that leader's term, including the
    /// payloads that must be proposed again. Returns `None` if the message is invalid.
    pub(super) fn start(&mut self, sync: Sync, context: &mut Scene<'_>) -> Option<State> {
        let settled = settle(&sync, &context.core.view).ok()?;
        let regency = sync.regency;

        // A SYNC proves that n − f members have entered its term, so we follow them even if we have
        // missed their STOPs.
        if let Some(voter) = &mut context.core.voter {
            let records = voter.install(regency);
            context.save(records);
        }

        self.unwatch(context); // The timer restarts as soon as there is work.
        if regency > context.core.regency {
            self.end(Span(0), context);
        }

        // The order matters, because `enter` clears the bound heights and the counted WRITEs. If we
        // voted in this term before a restart, those votes must be counted again.
        context.core.enter(regency, true);
        context.core.bind(settled.bound);
        context.core.witnessed = settled.witnessed;
        context.core.sync = Some(sync);
        context.resume_votes();
        self.pace.adopt(context.now, settled.timeout_us);

        // If we had already sent STOP to ask for this leader's replacement, retract that request.
        let has_given_up = context.core.asked > regency;
        context.core.asked = regency;
        if has_given_up {
            self.send_stop(context);
        }

        context.arm_resend();
        context.out.emit(Event::Regency(regency, true));

        // The reports say nothing about the heights up to their base. If we lack those blocks, we
        // must fetch them.
        if let Some(base) = settled.base
            && base.ballot.height > context.core.certified()
        {
            context.out.emit(Event::Behind(base));
        }

        context.propose_bound();
        Some(State::Steady {})
    }
}
