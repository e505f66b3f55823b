//! The driver, which feeds the replica its inputs and executes its outputs.
//!
//! The driver works in turns. A turn handles the queued inputs and the expired timers. It then
//! passes all new records to the log, and all new events to the notifier. Many inputs
//! therefore share one disk sync and one wake-up. `turns` decides which thread runs a turn.
//!
//! Invariants (see `machine` and `host::save_barrier`):
//! - Messages and events are released in order, except that bulk messages may overtake. Tested by
//!   `bulk_overtakes_and_votes_do_not`.
//! - An output waits until the log records before it are durable. Only bulk messages are exempt.
//!   Tested by `nothing_after_a_save_leaves_before_it_is_durable`.
//! - A failed log write stops the member, and is never retried. Enforced by `own_turn`.

mod deferred;
mod links;
mod overlay;
mod routine;
mod surplus_votes;
mod turns;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Instant;

use consortium_blocks::Feature;
use consortium_committee::{Kind, MemberId};
use consortium_host::current_reads::Signed;
use consortium_host::save_barrier::{Released, SaveBarrier};
use consortium_machine::{Input, Machine, Outbox, Output, Time, To};
use consortium_membership::register::Register;
use consortium_replica::{Command, Consortium, Event, Heard, Message, Timer};
use consortium_storage::{LogError, Position};
use tokio::sync::watch;

use self::deferred::Deferred;
pub(crate) use self::links::SparseLinks;
pub(crate) use self::overlay::OverlayPorts;
use self::routine::{Heights, Routine};
use self::surplus_votes::SurplusVotes;
use self::turns::Runner;
use super::outputs::OutputPorts;
use crate::clock::Clock;
use crate::clock::timers::Timers;
use crate::clock::trusted_time::Readings;
use crate::peers::outbound::send_overlay;
use crate::status::SharedStatus;
use crate::threads::messages::{
    ApplicationWork, CheckedGroup, InboxItem, KeyWork, News, SyncRequest, ToReplica,
};
use crate::threads::unverified_vote::UnverifiedVote;

/// A time so late that all deferred updates are due.
const AT_ONCE: Time = Time(u64::MAX);

/// The driver's input queues.
pub(crate) struct Sources {
    /// Verified frames and submissions.
    pub(crate) inbox: Receiver<InboxItem>,
    /// Messages from our own threads.
    pub(crate) to_replica: Receiver<ToReplica>,
}

/// The replica with its timers, and the barrier that holds back its outputs until earlier saves are
/// durable.
pub(crate) struct Driver {
    replica: Consortium,
    outbox: Outbox<Consortium>,
    barrier: SaveBarrier<Position>,
    timers: Timers<Timer>,
    clock: Clock,
    ports: OutputPorts,
    overlay: OverlayPorts,
    /// `None` if this member always keeps links to all its peers.
    sparse: Option<SparseLinks>,
    /// The membership list from which the current peers were derived.
    register: Arc<Register>,
    /// The recipients of a broadcast: all other members, and our observers.
    others: Vec<MemberId>,
    observers: Vec<MemberId>,
    shared_status: Arc<SharedStatus>,
    released: Vec<Released<Position>>,
    deferred: Deferred,
    surplus_votes: SurplusVotes,
    routine: Routine,
    /// When the replica is next told the round trips to its peers.
    round_trips_at: Time,
    /// Tells when a link opens or closes, and when a peer's first report arrives.
    presence: watch::Receiver<()>,
}

impl Driver {
    /// Creates the driver. `observers` come from the settings, because the ledger's membership list
    /// does not include observers.
    pub(crate) fn new(
        replica: Consortium,
        observers: Vec<MemberId>,
        ports: OutputPorts,
        overlay: OverlayPorts,
        sparse: Option<SparseLinks>,
        shared_status: Arc<SharedStatus>,
        clock: Clock,
    ) -> Self {
        let register = Arc::clone(replica.ledger().register());
        // Reports may have arrived already.
        let mut presence = ports.net.presence_changes();
        presence.mark_changed();

        Self {
            others: others(&register, &observers, &replica),
            register,
            observers,
            replica,
            outbox: Outbox::new(),
            barrier: SaveBarrier::default(),
            timers: Timers::new(),
            clock,
            ports,
            overlay,
            sparse,
            shared_status,
            released: Vec::new(),
            deferred: Deferred::default(),
            surplus_votes: SurplusVotes::default(),
            routine: Routine::default(),
            round_trips_at: Time(0),
            presence,
        }
    }

    fn start(&mut self) {
        self.read_clocks();
        self.replica.use_engine_thread();
        self.prepare_overlay();
        self.tend_links();
        self.handle(Input::Command(Command::Start));
        self.finish_turn(Runner::Owner);
    }

    /// Passes on everything that was held back, and says goodbye to the peers.
    fn stop(&mut self) {
        if let Some(last) = self.barrier.take_last() {
            self.ports.log.save(last);
        }

        self.pass_deferred(AT_ONCE, Runner::Owner);
        self.end_overlay();
    }

    /// Runs one turn.
    fn turn(&mut self, sources: &Sources, runner: Runner) -> Result<Drained, LogError> {
        self.tend_overlay();
        self.report_round_trips();
        let has_planned = self.tend_links();

        let drained = match self.drain(sources, runner.inputs_max())? {
            Drained::Nothing if has_planned || self.is_late() => Drained::Some,
            // The `replica` thread runs at least twice a second, and is woken for frames from
            // removed members.
            Drained::Nothing if runner == Runner::Owner && self.tend_membership() => Drained::Some,
            drained @ (Drained::Some | Drained::More) => drained,
            drained @ (Drained::Nothing | Drained::End) => return Ok(drained),
        };

        self.finish_turn(runner);
        Ok(drained)
    }

    /// Returns when the next turn is needed even if no input arrives.
    fn deadline(&self) -> Option<Time> {
        let timer = if self.barrier.is_full() {
            None
        } else {
            self.timers.next()
        };
        let deadlines = [
            timer,
            self.barrier.deadline(),
            self.deferred.deadline(),
            self.routine.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns whether buffered log records or deferred updates have waited long enough.
    fn is_late(&self) -> bool {
        self.deadline().is_some_and(|at| self.clock.now() >= at)
    }

    fn read_clocks(&mut self) {
        let now = Readings {
            monotonic: self.clock.now(),
            wall: Clock::wall(),
            newest_block: Time(self.replica.ledger().tip().timestamp_us),
        };

        self.replica.set_wall(now.monotonic, now.wall);
        let trusted = self.ports.trusted_time.tend(now, &self.shared_status);
        self.replica.set_trusted_time(trusted);
    }

    /// Handles the queued inputs, up to `inputs_max`, and then the expired timers.
    fn drain(&mut self, sources: &Sources, inputs_max: usize) -> Result<Drained, LogError> {
        self.read_clocks();

        let mut count = 0;
        let mut surplus = 0;
        while count + surplus < inputs_max {
            match sources.to_replica.try_recv() {
                Ok(ToReplica::End) => return Ok(Drained::End),
                Ok(message) => {
                    count += 1;
                    self.on_message(message)?;
                    continue;
                }
                Err(TryRecvError::Disconnected) => return Ok(Drained::End),
                Err(TryRecvError::Empty) => {}
            }

            // The log is stalled. Leave external inputs in their bounded queues as backpressure.
            if self.barrier.is_full() {
                return Ok(Drained::of(count));
            }
            match sources.inbox.try_recv() {
                Ok(InboxItem::Inputs(inputs)) => {
                    count += inputs.len();
                    for input in inputs {
                        self.handle(input);
                    }
                }
                Ok(InboxItem::Vote(vote)) => {
                    let is_handled = self.on_vote(vote);
                    count += usize::from(is_handled);
                    surplus += usize::from(!is_handled);
                }
                Ok(InboxItem::Groups(groups)) => {
                    count += groups.len();
                    for group in groups {
                        self.submit(group);
                    }
                }
                Err(TryRecvError::Disconnected) => return Ok(Drained::End),
                Err(TryRecvError::Empty) => break,
            }
        }

        let has_more = count + surplus >= inputs_max;
        while let Some(timer) = self.timers.due(self.clock.now()) {
            count += 1;
            self.handle(Input::Timer(timer));
        }

        Ok(if has_more {
            Drained::More
        } else {
            Drained::of(count)
        })
    }

    /// Verifies and handles a vote, unless it is surplus. Returns whether the replica got any
    /// input.
    fn on_vote(&mut self, vote: UnverifiedVote) -> bool {
        let kind = vote.ballot().kind;
        let decided = self.replica.decided();
        let earlier = self.surplus_votes.before_vote(vote.from(), kind, decided);
        let has_earlier = earlier.is_some();
        self.verify_surplus(earlier);

        if vote.is_surplus(&self.replica) {
            if kind == Kind::Persist {
                let heights = &self.shared_status.heights;
                heights.on_mentioned(vote.from(), vote.ballot().height);
            }
            self.surplus_votes.keep(vote);
            return has_earlier;
        }

        for input in self.ports.checks.check_frames([vote.into_frame()]) {
            self.handle(input);
        }
        true
    }

    /// Verifies and handles surplus votes that may matter after all.
    fn verify_surplus(&mut self, votes: impl IntoIterator<Item = UnverifiedVote>) {
        let view = self.replica.view().id();
        for vote in votes.into_iter().filter(|vote| vote.ballot().view == view) {
            for input in self.ports.checks.check_frames([vote.into_frame()]) {
                self.step(input);
            }
        }
    }

    /// Handles a message from one of our own threads.
    fn on_message(&mut self, message: ToReplica) -> Result<(), LogError> {
        match message {
            ToReplica::End => unreachable!("`drain` must handle the request to stop"),
            ToReplica::Ask(question) => {
                // The caller may go on to read the block of the answer from the index.
                self.deferred.hurry();
                question(self.replica.ledger());
            }
            ToReplica::Command(command) => self.handle(Input::Command(command)),
            ToReplica::Executed(execution, extra_work) => {
                self.replica.charge(extra_work);
                self.handle(Input::Command(Command::Executed(execution)));
            }
            ToReplica::Computed(job) => {
                let now = self.clock.now();
                self.replica.finish_job(now, job, &mut self.outbox);
                self.take_outputs(now);
            }
            ToReplica::Notice(notice) => self.notice(notice),
            ToReplica::UserEvent(event) => {
                let now = self.clock.now();
                self.replica.send_user_event(now, event, &mut self.outbox);
                self.take_outputs(now);
            }
            ToReplica::LinkCommittee => self.link_committee(),
            ToReplica::RequestBlocks(peer) => {
                self.replica.request_blocks(peer, &mut self.outbox);
                self.take_outputs(self.clock.now());
            }
            ToReplica::Prune(before) => self.ports.log.prune(before),
            #[cfg(test)]
            ToReplica::StallLog(until) => self.ports.log.stall(until),
            ToReplica::Durable(number, positions) => {
                self.barrier.durable(number, positions?, &mut self.released);
                let is_writing = self.barrier.writing() > 0;
                self.replica.on_log(self.clock.now(), is_writing);
                self.carry_out();
            }
        }
        Ok(())
    }

    /// Passes a client's transactions to the replica, or responds from memory if they have already
    /// executed.
    fn submit(&mut self, CheckedGroup { group, read_bytes }: CheckedGroup) {
        if let Some(answers) = self.replica.recall(&group.1) {
            self.barrier
                .recall(group.1.digest, answers, &mut self.released);
            return self.carry_out();
        }

        let now = self.clock.now();
        self.replica
            .submit_reading(now, group, read_bytes, &mut self.outbox);
        self.take_outputs(now);
    }

    fn handle(&mut self, input: Input<Consortium>) {
        let earlier = self.surplus_votes.before(&input, self.replica.decided());
        self.verify_surplus(earlier);
        self.step(input);
    }

    fn step(&mut self, input: Input<Consortium>) {
        // Ignore removed members. They can still connect, and frames that they sent earlier may
        // still be queued.
        if let Input::Message { from, .. }
        | Input::Command(Command::Connected(from) | Command::Elsewhere(from, _)) = &input
            && self.ports.membership.mailbox.removed_at(from).is_some()
        {
            return;
        }

        if let Input::Command(Command::Connected(member)) = &input
            && self.may_have_restarted(member)
        {
            self.ports.membership.upgrade.on_connected();
        }
        if let Input::Command(command) = &input {
            self.on_link_change(command);
        }

        let now = self.clock.now();
        if let Input::Message {
            from,
            message: Heard::Pruned(first),
        } = &input
            && self
                .ports
                .membership
                .is_stranded(*from, *first, &self.replica)
        {
            self.outbox.emit(Event::TooFar);
        }

        self.shared_status.heights.on_input(Instant::now(), &input);
        if !self.is_foreign(now, &input) {
            self.replica.handle(now, input, &mut self.outbox);
        }
        self.take_outputs(now);
    }

    /// Takes the replica's outputs, holds back those that must wait for a log sync, and updates the
    /// timers.
    fn take_outputs(&mut self, now: Time) {
        // The outputs may contain a vote, which readers must know of before anybody else can.
        self.shared_status.set_signed(Signed::of(&self.replica));

        for output in self.outbox.drain() {
            match output {
                Output::Save(record) => {
                    let name = self.replica.name_of(&record);
                    self.barrier.save_named(name, record);
                }
                Output::Send { to, message } => {
                    self.barrier.send(to, message, &mut self.released);
                }
                // Clients are not told about admission to the pool, only about later stages.
                Output::Emit(Event::Submitted(.., Ok(()))) => {}
                // If a block can postpone transactions, their clients wait for the results.
                Output::Emit(Event::Ordered(..)) if may_postpone(&self.replica) => {}
                Output::Emit(event) => self.barrier.emit(event, &mut self.released),
                Output::Arm { timer, after } => self.timers.arm(now, timer, after),
                Output::Cancel(timer) => self.timers.cancel(&timer),
            }
        }

        self.carry_out();
    }

    /// Executes the outputs that no longer wait for a log sync.
    fn carry_out(&mut self) {
        if self.released.is_empty() {
            return;
        }

        let now = self.clock.now();
        let mut all = std::mem::take(&mut self.released);
        for released in all.drain(..) {
            match released {
                Released::Send(to, message) => self.send(to, &message),
                Released::Saved(name, position) => {
                    self.deferred.push(now, News::Saved(name, position));
                }
                Released::Recalled(group, answers) => {
                    self.deferred.push(now, News::Recalled(group, answers));
                }
                Released::Emit(Event::Execute(block)) => {
                    self.ports.execute(ApplicationWork::Block(block));
                    self.pass_certified(AT_ONCE);
                }
                Released::Emit(Event::Snapshot(base)) => {
                    self.ports.execute(ApplicationWork::Snapshot(base));
                }
                Released::Emit(Event::Serve(member, wanted)) => {
                    self.deferred.hurry();
                    self.ports.serve(member, SyncRequest::Wanted(wanted));
                }
                Released::Emit(Event::Anchored(member, standing)) => {
                    self.deferred.hurry();
                    self.ports.serve(member, SyncRequest::Anchor(standing));
                }
                Released::Emit(Event::MakeKey(call)) => {
                    self.replan_links();
                    let register = Arc::clone(self.replica.ledger().register());
                    self.ports.keys(KeyWork::Answer(call, register));
                }
                Released::Emit(Event::View(view)) => self.ports.keys(KeyWork::Enter(view)),
                Released::Emit(event) => {
                    if let Event::Certified(certificate) = &event
                        && let height = certificate.ballot.height
                        && let Some(earlier) = self.deferred.hold_certified(now, height)
                    {
                        self.ports.execute(ApplicationWork::Certified(earlier));
                    }
                    self.deferred.push(now, News::Event(event));
                }
            }
        }

        self.released = all; // Reuse the allocation.
        self.ports.flush();
    }

    fn send(&mut self, to: To<MemberId>, message: &Message) {
        if let To::One(member) = to
            && matches!(message, Message::Overlay(_))
        {
            let may_be_lost = message.may_be_datagram(self.replica.hosted_overlay());
            return send_overlay(&self.ports.net, member, message, may_be_lost);
        }

        self.open_links(to, message);
        let frame = message.to_bytes();
        match to {
            To::One(member) => self.ports.send(&[member], message, frame),
            To::Members => self.ports.send(&self.others, message, frame),
            To::Committee => {
                let me = self.replica.me();
                let seats = self.replica.view().seats().iter().map(|seat| seat.member);
                let seats: Vec<MemberId> = seats.filter(|member| *member != me).collect();
                self.ports.send(&seats, message, frame);
            }
        }
    }

    /// Updates the peers and the checks of operations if the register has changed.
    fn update_peers(&mut self) {
        let register = self.replica.ledger().register();
        if Arc::ptr_eq(register, &self.register) {
            return;
        }

        let before = std::mem::replace(&mut self.register, Arc::clone(register));
        self.ports.checks.use_rules(self.register.rules_in_effect());
        self.others = others(&self.register, &self.observers, &self.replica);
        let height = self.replica.ledger().height();
        self.ports.membership.meet(&before, &self.register, height);
        self.replan_links();
    }

    /// Runs the periodic tasks for joining and removed members. Returns whether this gave the
    /// replica any input.
    fn tend_membership(&mut self) -> bool {
        if let Some(work) = self.ports.membership.call_for_next_identity(&self.replica) {
            self.ports.keys(work);
        }

        let restricted =
            self.ports
                .membership
                .tend(self.clock.now(), &self.replica, &self.ports.members);
        for member in &restricted {
            self.handle(Input::Command(Command::Disconnected(*member)));
        }
        !restricted.is_empty()
    }

    /// Ends a turn: submits records to the log, sends events to the notifier and publishes the
    /// status.
    fn finish_turn(&mut self, runner: Runner) {
        let heights = Heights {
            applied: self.replica.ledger().height(),
            certified: self.replica.certified(),
        };
        let is_routine_due = self.routine.is_due(self.clock.now(), heights);

        // A new block can change the rules, which the directory must require before it is stored.
        self.update_peers();
        if is_routine_due {
            self.tend_membership();
        }

        let now = self.clock.now();
        if let Some(group) = self.barrier.take_group(now) {
            self.ports.log.save(group);
            if self.barrier.writing() == 1 {
                self.replica.on_log(now, true);
            }
        }
        while let Some(job) = self.replica.take_job(now) {
            self.ports.compute(job);
        }

        self.ports.is_quiet = self.replica.is_quiet();
        if is_routine_due {
            self.publish_status(now);
        }
        self.pass_deferred(now, runner);
    }

    fn publish_status(&mut self, now: Time) {
        let status = &self.shared_status;
        if self.presence.borrow_and_update().has_changed() {
            status.heights.on_presence(self.ports.net.presence());
        }

        status.set(self.overview(), self.barrier.held());
        status.count_remembered(self.replica.ledger());
        status.refuses(self.replica.untimely());
        status.suggest_group_cost(self.replica.suggested_group_cost(now));
    }

    /// Passes on the updates for the notifier and the executor that are due at `now`.
    fn pass_deferred(&mut self, now: Time, runner: Runner) {
        let has_clients = || self.ports.pending_replies.count() > 0;
        if let Some(news) = self.deferred.take_news(now, has_clients)
            && let Err(news) = self.ports.notifier.pass(news, runner == Runner::Owner)
        {
            self.deferred.restore_news(news);
        }

        self.pass_certified(now);
    }

    fn pass_certified(&mut self, now: Time) {
        if let Some(height) = self.deferred.take_certified(now) {
            self.ports.execute(ApplicationWork::Certified(height));
        }
    }
}

/// Returns whether the next block may leave transactions to a later one.
fn may_postpone(replica: &Consortium) -> bool {
    let rules = replica.ledger().rules_in_effect();
    rules.has(Feature::Postponement)
}

/// Returns all other members and the observers.
fn others(register: &Register, observers: &[MemberId], replica: &Consortium) -> Vec<MemberId> {
    let members = register.members().filter(|(_, member)| member.is_met());
    let all = members.map(|(id, _)| id).chain(observers);
    let others: BTreeSet<MemberId> = all.filter(|id| **id != replica.me()).copied().collect();
    others.into_iter().collect()
}

/// The result of a turn.
enum Drained {
    /// The turn handled all queued inputs.
    Some,
    /// The turn reached its limit, so more inputs may be queued.
    More,
    /// There was nothing to do.
    Nothing,
    /// The driver was told to stop.
    End,
}

impl Drained {
    fn of(count: usize) -> Self {
        match count {
            0 => Drained::Nothing,
            _ => Drained::Some,
        }
    }
}
