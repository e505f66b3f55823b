//! The replica, which routes every input to the right component and coordinates the components.
//!
//! Each component, such as the pool, the chain or the finality gate, keeps its fields private and
//! receives any other state as parameters. Only this module and its children can access all
//! components, so every step that changes several of them is implemented here.
//!
//! After each message, timer or command, `settle` does whatever the input has made possible, for
//! example applying or proposing the next block.

mod batches;
mod blocks;
mod catchup;
mod certificates;
mod engines;
mod gate;
mod overlay;
mod paused;
mod state;
mod time_limits;
mod views;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use consortium_committee::{Certificate, Height, Kind, MemberId, Regency, View, VoterRecord};
use consortium_consensus::EngineInput;
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, PublicKey};
use consortium_fsm::{self as fsm, NormalState, Ordering};
use consortium_machine::{Input, Machine, Outbox, Output, Span, Time, To};
use consortium_membership::Roster;
use consortium_overlays::OverlayInput;

pub use self::state::{Options, Restored};
use crate::blocks::chain::Chain;
use crate::blocks::pacing::Pacing;
use crate::blocks::plugins::DirectEngine;
use crate::blocks::seals::Seals;
use crate::blocks::spread::Spreading;
use crate::catchup::anchor_votes::AnchorVotes;
use crate::catchup::machine::{self, CatchUp};
use crate::checkpoints::Checkpoints;
use crate::contract::{Change, Command, Event, Record, Timer, Wanted};
use crate::faults::Faults;
use crate::forks::{Witnessed, block_of};
use crate::gate::Gate;
use crate::hosted_overlay::HostedOverlay;
use crate::leaderless::Leaderless;
use crate::log_replay::held_by;
use crate::message::{Heard, Message};
use crate::overview::RoundCounts;
use crate::own_delays::OwnDelays;
use crate::pool::Pool;
use crate::pool::dissemination::Dissemination;
use crate::views::Handover;
use crate::views::lost_seats::Vacancies;
use crate::views::peers_ahead::PeersAhead;
use crate::wall_clock::WallClock;

/// One member's replica, a state machine without I/O. See the [module documentation](crate).
pub struct Consortium {
    options: Options,
    view: View,
    ordering: Ordering,
    chain: Chain,
    pool: Pool,
    dissemination: Dissemination,
    seals: Seals,
    pacing: Pacing,
    own_delays: OwnDelays,
    /// What the driver has reported about the executing block with [`Consortium::charge`].
    extra_work: Vec<(PublicKey, Span)>,
    /// When a block last began to execute, and when one was last applied.
    began_at: Time,
    applied_at: Time,
    catchup: CatchUp,
    overlay: HostedOverlay,
    spreading: Spreading,
    /// Makes certified blocks final. Present only if there is no finality gate.
    direct_engine: Option<DirectEngine>,
    /// Holds back certified blocks until all members agree that they are final. Present only if the
    /// ledger's finality engine runs such an agreement protocol.
    gate: Option<Gate>,
    /// Present if the committee orders blocks with a leaderless engine.
    leaderless: Option<Leaderless>,
    witnessed: Witnessed,
    roster: Roster,
    faults: Faults,
    handover: Handover,
    vacancies: Vacancies,
    peers_ahead: PeersAhead,
    checkpoints: Checkpoints,
    anchors: AnchorVotes,
    wall: WallClock,
    time_limits: time_limits::TimeLimits,
    /// The backlog and progress that we last reported to the consensus state machines.
    reported_work: fsm::Work,
    /// Certificates of the heights that were decided while handling the current input. `settle`
    /// writes them to the log.
    decisions: Vec<Certificate>,
    rounds: RoundCounts,
}

/// The outputs that result from one input.
pub(crate) type Out = Outbox<Consortium>;

/// The ledger counts as quiet while the pool holds at most this many bytes. No input then takes
/// much longer than a millisecond.
const QUIET_BYTES_MAX: usize = 128 << 10;

impl Consortium {
    /// Returns whether there is so little to order or to catch up with that every input is cheap.
    pub fn is_quiet(&self) -> bool {
        let is_level = self.chain.pending().len() <= 2 && !self.chain.follows();
        is_level && self.pool.overview().bytes <= QUIET_BYTES_MAX
    }

    /// Returns the height up to which consensus has decided all blocks.
    pub fn decided(&self) -> Height {
        self.ordering.decided()
    }

    fn on_message(&mut self, now: Time, from: MemberId, heard: Heard, out: &mut Out) {
        // The message may have been verified before a view change, against the old committee.
        if heard.view().is_some_and(|view| view != self.view.id()) {
            return;
        }

        match heard {
            Heard::Order(message) => self.on_order(now, from, message, out),
            Heard::Persist(vote) => {
                self.on_alive(&from);
                self.on_persist(now, vote, out);
            }
            Heard::Batch(batch) => self.on_batch(now, from, batch, out),
            Heard::Held(digests) => self.on_held(now, from, &digests, out),
            Heard::Fetch(digests) => self.pool.on_fetch(from, digests, out),
            Heard::Request(height) => {
                out.emit(Event::Serve(from, Wanted::Blocks(height)));
            }
            // A halted replica ignores fetched blocks, because its state has diverged from the
            // chain.
            Heard::Extent(_) | Heard::Pruned(_) | Heard::Shorter(_) if self.chain.has_halted() => {}
            Heard::Extent(extent) if self.gate.is_some() => {
                self.hold_extent(now, from, extent, out)
            }
            Heard::Extent(extent) => self.on_extent(now, extent, out),
            Heard::Certificate(certificate) => {
                if let Some(gate) = &mut self.gate {
                    gate.on_final(from, block_of(&certificate));
                }
                self.on_certificate(now, certificate, out);
            }
            Heard::Overlay(bytes) => {
                self.drive_overlay(now, OverlayInput::Message { from, bytes }, out);
            }
            Heard::Engine(bytes) if self.gate.is_some() => {
                self.on_gate_frame(now, from, &bytes, out)
            }
            Heard::Engine(bytes) => {
                self.drive_finality(now, EngineInput::Message { from, bytes }, out)
            }
            Heard::Committee(_, bytes) => {
                let certified = self.certified();
                if let Some(leaderless) = &mut self.leaderless {
                    leaderless.note_message(&bytes, certified);
                }
                self.drive_committee(now, EngineInput::Message { from, bytes }, out);
            }
            Heard::Key(key) => self.on_key(now, &key, out),
            Heard::Beacon(freeze, part) => {
                if let Some(draw) = self.handover.draw() {
                    draw.on_beacon(&from, &freeze, part, self.chain.ledger(), &self.view);
                }
            }
            Heard::Vacant(view) => self.on_vacant(from, view),
            Heard::Snapshot(vote) => self.checkpoints.on_vote(vote),
            Heard::Bootstrap(message) => self.on_newcomer(now, from, *message, out),
            Heard::Pruned(first) => self.on_pruned(now, from, first, out),
            Heard::Shorter(height) => {
                self.catch_up(now, machine::Input::Shorter(from, height), out);
            }
            Heard::TimeLimit(limit) => self.on_time_limit(now, from, limit, out),
        }
    }

    fn on_order(&mut self, now: Time, from: MemberId, message: fsm::Heard, out: &mut Out) {
        let Some(seat) = self.view.seat_of(&from) else {
            return;
        };

        if let fsm::Message::Status(status) = &*message {
            self.on_status(from, status, out);
            // Tell the member again if we cannot vote, in case it missed our announcement.
            self.announce_vacancy(To::One(from), out);
        }
        if matches!(&*message, fsm::Message::Vote(_)) {
            self.on_alive(&from);
        }

        let input = Input::Message {
            from: seat,
            message,
        };
        self.drive_fsm(now, input, out);
    }

    /// Passes one input to the consensus state machines and executes their outputs.
    fn drive_fsm(&mut self, now: Time, input: Input<Ordering>, out: &mut Out) {
        let is_paused = self.is_paused();
        if is_paused && !matches!(input, Input::Command(fsm::Command::Certified(..))) {
            return;
        }

        let mut inner = Outbox::new();
        self.ordering.handle(now, input, &mut inner);
        for output in inner.drain() {
            match output {
                // A certificate can open further heights for voting, but a paused replica must not
                // send those votes.
                Output::Send { .. } | Output::Arm { .. } | Output::Emit(_) if is_paused => {}
                Output::Save(fsm::Record::Voter(record)) => {
                    self.rounds.accepts += u64::from(matches!(record, VoterRecord::Locked(_)));
                    out.save(Record::Voter(self.view.id(), record));
                }
                Output::Save(fsm::Record::Payload(height, payload)) => {
                    out.save(Record::Payload(height, payload));
                }
                Output::Save(fsm::Record::Decision(certificate)) => {
                    self.rounds.decisions += 1;
                    self.rounds.unanimous += u64::from(certificate.ballot.kind == Kind::Write);
                    self.decisions.push(certificate);
                }
                Output::Send { to, message } => {
                    let to = match to {
                        To::One(seat) => match self.view.member(seat) {
                            Some(member) => To::One(member),
                            None => continue,
                        },
                        To::Committee => To::Committee,
                        To::Members => To::Members,
                    };
                    out.send(to, Message::Order(message));
                }
                Output::Arm { timer, after } => {
                    if matches!(timer, fsm::Timer::Progress(_)) {
                        self.own_delays.restart(now);
                    }
                    out.arm(Timer::Order(timer), after);
                }
                Output::Cancel(timer) => out.cancel(Timer::Order(timer)),
                Output::Emit(event) => self.on_event(now, event, out),
            }
        }
    }

    fn command_fsm(&mut self, now: Time, command: fsm::Command, out: &mut Out) {
        self.drive_fsm(now, Input::Command(command), out);
    }

    fn on_event(&mut self, now: Time, event: fsm::Event, out: &mut Out) {
        match event {
            fsm::Event::Check(height, payload) => self.on_check(now, height, &payload, out),
            fsm::Event::Decided(height, payload, _) => self.chain.queue_decided(height, &payload),
            fsm::Event::Ordered(_) => {}
            fsm::Event::Behind(certificate) => {
                self.on_certificate(now, vouch(certificate), out);
            }
            fsm::Event::Regency(regency, is_synchronised) => {
                self.on_regency(regency, is_synchronised, out);
            }
            fsm::Event::Fault(seat, evidence) => {
                self.faults.accuse(&self.view, seat, evidence, out)
            }
            fsm::Event::Split(height) => self.halt_at(now, height, None, out),
            fsm::Event::Lapsed(lapse) => {
                let holder = self.view.member(lapse.holder).unwrap_or(self.options.me);
                out.emit(Event::Changed(Change::Lapsed(holder, lapse.promise)));
                self.count_losses();
                self.announce_vacancy(To::Members, out);
            }
        }
    }

    /// Handles a leader change. The batches of discarded proposals can be proposed again. If we are
    /// a follower, we tell the new leader which batches we hold, and retransmit our own batches. If
    /// we were the previous leader, some of our small batches are now sent for the first time,
    /// because we had planned to embed them in our own proposals.
    fn on_regency(&mut self, regency: Regency, is_synchronised: bool, out: &mut Out) {
        let Some(leader) = self.view.member(self.view.leader(regency)) else {
            return;
        };

        out.emit(Event::Changed(Change::Regency(regency.0, leader)));

        // A running pacing timer is harmless.
        self.pacing.restart();
        self.handover.unpropose_control();

        let closed = self.ordering.decided().max(self.chain.reach());
        self.pool.unpropose_above(closed);
        for (height, digests) in self.still_open().split_off(&closed.next()) {
            self.pool.mark_proposed(height, &digests);
        }
        self.pool.excuse();

        if !is_synchronised || leader == self.options.me {
            return;
        }

        self.send_batches(To::Committee, out);
        self.pool.acknowledge_all(leader, out);
    }

    /// Returns, by height, the batches that are still part of a proposal after a leader change.
    /// They must not go into new proposals. Two kinds of proposal survive a leader change:
    ///
    /// - Proposals that may have been decided. The new leader must repeat them.
    /// - Proposals that we made in this leader term before a restart.
    ///
    /// The result also includes batches that we are still fetching for a proposal. The new leader
    /// may have to repeat that proposal too, so the pool must accept its batches from any member.
    fn still_open(&self) -> BTreeMap<Height, Vec<Digest>> {
        let held = self.ordering.holdings().into_iter();
        let payloads = held.filter_map(|record| match record {
            fsm::Record::Payload(height, payload) => Some((height, payload)),
            fsm::Record::Voter(_) | fsm::Record::Decision(_) => None,
        });

        let is_open = |(height, _): &(Height, fsm::Payload)| {
            self.ordering.is_bound(*height) || self.ordering.has_proposed(*height)
        };
        let payloads: Vec<_> = payloads.filter(is_open).collect();
        let mut open = held_by(&payloads);

        for ((height, _), missing) in self.catchup.waiting() {
            open.entry(*height).or_default().extend(missing);
        }
        open
    }

    fn command(&mut self, now: Time, command: Command, out: &mut Out) {
        match command {
            Command::Start => {
                self.start_plugins(now, out);
                if self.is_paused() {
                    return self.report_pause(out);
                }

                self.begin_view(now, out);
                self.count_losses();
                self.resume(now, out);
                self.dissemination.arm_spread(&self.pool, out);
            }
            Command::Accuse(fault) => self.faults.report(fault, out),
            Command::Key(key) => self.on_own_key(now, *key, out),
            Command::Enter(id, secret, is_fresh) => self.enter(now, id, secret, is_fresh, out),
            Command::Elsewhere(from, view) => self.on_elsewhere(now, from, view, out),
            Command::Taken(taken) => self.on_taken(now, taken, out),
            Command::Resave(number) => self.resave(number, out),
            Command::Settle(number) => {
                self.save_again(out);
                out.emit(Event::Settled(number));
            }
            Command::Submit(submission) => self.submit(now, submission, 0, out),
            Command::Executed(execution) => self.on_executed(now, execution, out),
            Command::Connected(member) => {
                self.drive_overlay(now, OverlayInput::Reachable(member, true), out);
                self.on_connected(now, member, out);
            }
            Command::Disconnected(member) => {
                self.drive_overlay(now, OverlayInput::Reachable(member, false), out);
                self.on_disconnected(now, &member, out);
            }
        }
    }

    fn on_timer(&mut self, now: Time, timer: Timer, out: &mut Out) {
        match timer {
            Timer::Order(progress @ fsm::Timer::Progress(_)) => {
                let executing = self.chain.executing();
                let is_executing = executing.is_some_and(|block| block.has_transactions);
                match self.own_delays.extension(now, is_executing) {
                    Some(extension) => out.arm(timer, extension),
                    None => self.drive_fsm(now, Input::Timer(progress), out),
                }
            }
            Timer::Order(timer) => self.drive_fsm(now, Input::Timer(timer), out),
            Timer::Flush => {
                self.dissemination.on_flush_timer();
                self.flush(now, out);
            }
            Timer::Propose => {} // `settle` checks after every input whether to propose.
            Timer::Fetch => self.catch_up(now, machine::Input::Timer, out),
            Timer::Tell => self.spread_newest(now, out),
            Timer::Remind => self.remind(out),
            Timer::Committee(timer) => self.drive_committee(now, EngineInput::Timer(timer), out),
            Timer::Gate => self.on_gate_tick(now, out),
            Timer::Engine(timer) => self.drive_finality(now, EngineInput::Timer(timer), out),
            Timer::Overlay(timer) => self.drive_overlay(now, OverlayInput::Timer(timer), out),
            Timer::Spread => {
                let own: Vec<_> = self.to_spread().cloned().collect();
                self.dissemination.spread_more(&own, &self.pool, out);
            }
            Timer::Held => self.dissemination.broadcast_acks(now, &self.pool, out),
            Timer::Key => {
                let is_assembling = self.ordering.assembly().is_some();
                self.handover.on_timer(is_assembling, out);
            }
            Timer::Snapshot => {
                let voter = self.ordering.voter();
                self.checkpoints.on_timer(&self.chain, voter, out);
            }
        }
    }

    /// Does the follow-up work after an input, such as applying or proposing the next block.
    /// `before` is the state of the `normal` state machine before that input.
    fn settle(&mut self, now: Time, before: NormalState, out: &mut Out) {
        if self.is_paused() {
            return;
        }

        self.check_awaited(now, out);
        self.pass_gate(now, out);
        self.apply(now, out);
        self.lead(now, out);
        self.order_without_leader(now, out);
        if !self.decisions.is_empty() {
            self.apply(now, out); // A committee of one has just decided its own proposal.
        }

        // Save the decisions last, so that execution need not wait for the disk sync. This is safe
        // because the votes for each decided proposal are durable at their signers. Our record is
        // needed only to help members that missed the decision.
        for certificate in self.decisions.drain(..) {
            out.save(Record::Decision(certificate));
        }

        // A batch that has waited only briefly does not count as a backlog that the leader has
        // caused.
        let patience = Span(self.ordering.timeout().0 / 2);
        let oldest = self.pool.oldest_wait(now);

        // Tell consensus whether we expect progress, which decides whether its timer runs.
        let is_open = self.chain.has_pending() || self.ordering.has_open();
        let is_due =
            self.pool.has_work() || is_open || self.needs_successor() || self.is_control_due();
        let work = fsm::Work {
            is_due: is_due && !self.waits_for_gate(),
            oldest: oldest.filter(|wait| *wait >= patience).unwrap_or_default(),
            ordered: self.chain.ordered(),
        };
        if work != self.reported_work || work.is_due {
            self.reported_work = work;
            self.command_fsm(now, fsm::Command::Work(work), out);
        }

        let state = self.ordering.normal_state();
        if state != before {
            // Check whether we have just started voting. Any earlier non-voting state counts, and
            // not only the last startup state. If we are the only committee member, a single input
            // takes us through all the startup states.
            if !before.votes() {
                self.seal_again(now, out);
            }
            out.emit(Event::Changed(Change::State(state.name())));
        }

        if self.gate.as_ref().is_some_and(Gate::is_dirty) {
            self.settle(now, state, out); // Our own vote has just completed a certificate.
        }
    }
}

impl Machine for Consortium {
    type Peer = MemberId;
    type Message = Message;
    type Heard = Heard;
    type Timer = Timer;
    type Command = Command;
    type Record = Record;
    type Event = Event;

    fn handle(&mut self, now: Time, input: Input<Self>, out: &mut Out) {
        if self.is_paused() && !self.is_wanted_while_paused(&input) {
            return;
        }

        let before = self.ordering.normal_state();
        match input {
            Input::Message { from, message } => self.on_message(now, from, message, out),
            Input::Timer(timer) => self.on_timer(now, timer, out),
            Input::Command(command) => self.command(now, command, out),
        }

        self.settle(now, before, out);
    }
}
