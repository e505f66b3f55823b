//! The `replica` thread, which feeds the replica its inputs and executes its outputs.
//!
//! The thread runs a loop, and each iteration is called a turn. A turn handles the queued inputs
//! and the expired timers. It then passes all new records to the log, and all new events to the
//! notifier thread. Many inputs therefore share one disk sync and one wake-up.
//!
//! Invariants (see `machine` and `host::save_barrier`):
//! - Outputs are executed in order.
//! - An output waits until the log records before it are durable. Only bulk messages are exempt.
//! - A failed log write stops the member, and is never retried.

mod overlay;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, TrySendError};
use std::time::{Duration, Instant};

use consortium_committee::MemberId;
use consortium_host::save_barrier::{Released, SaveBarrier};
use consortium_machine::{Input, Machine, Outbox, Output, Time, To};
use consortium_membership::register::Register;
use consortium_replica::log_records::Name;
use consortium_replica::{Command, Consortium, Event, Message, Timer};
use consortium_storage::{LogError, Position};

pub(crate) use self::overlay::OverlayPorts;
use super::outputs::OutputPorts;
use crate::clock::Clock;
use crate::messages::{
    ApplicationWork, CheckedGroup, InboxItem, KeyWork, News, SyncRequest, ToReplica,
};
use crate::outbound::send_overlay;
use crate::status::SharedStatus;
use crate::timers::Timers;
use crate::wakeup::Wakeup;

/// The maximum number of inputs in one turn.
const TURN_INPUTS_MAX: usize = 512;
/// The longest time for which the thread sleeps.
const SLEEP_MAX: Duration = Duration::from_millis(500);
/// The notifier thread is not woken for each saved log record that needs no indexing, such as a
/// vote. It is woken once this many notifications have accumulated.
const NEWS_HELD_MAX: usize = 256;

/// The driver's input queues.
pub(crate) struct Sources {
    /// Verified frames and submissions.
    pub(crate) inbox: Receiver<InboxItem>,
    /// Messages from our own threads.
    pub(crate) to_replica: Receiver<ToReplica>,
    /// Wakes the driver when either queue receives something.
    pub(crate) wakeup: Arc<Wakeup>,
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
    /// The membership list from which the current peers were derived.
    register: Arc<Register>,
    /// The recipients of a broadcast: all other members, and our observers.
    others: Vec<MemberId>,
    observers: Vec<MemberId>,
    shared_status: Arc<SharedStatus>,
    released: Vec<Released<Position>>,
    news: Vec<News>,
}

impl Driver {
    /// Creates the driver. `observers` come from the settings, because the ledger's membership list
    /// does not include observers.
    pub(crate) fn new(
        replica: Consortium,
        observers: Vec<MemberId>,
        ports: OutputPorts,
        overlay: OverlayPorts,
        shared_status: Arc<SharedStatus>,
        clock: Clock,
    ) -> Self {
        let register = Arc::clone(replica.ledger().register());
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
            shared_status,
            released: Vec::new(),
            news: Vec::new(),
        }
    }

    /// Runs until it is told to stop. If the log fails, it returns the error without releasing any
    /// output that was waiting for the log.
    pub(crate) fn run(mut self, sources: &Sources) -> Result<(), LogError> {
        sources.wakeup.own();
        self.replica.use_engine_thread();
        self.prepare_overlay();
        self.handle(Input::Command(Command::Start));
        self.finish_turn();
        loop {
            let height = self.replica.ledger().height();
            self.shared_status.lag.beat(Instant::now(), height);
            self.tend_overlay();
            match self.drain(sources)? {
                Drained::Some => self.finish_turn(),
                Drained::Nothing if self.is_late() => self.finish_turn(),
                Drained::Nothing if self.tend_membership() => self.finish_turn(),
                Drained::Nothing => {
                    let timer = self.timers.next().filter(|_| !self.barrier.is_full());
                    let deadline = [timer, self.barrier.deadline()].into_iter().flatten().min();
                    let sleep = deadline.map_or(SLEEP_MAX, |at| self.clock.until(at));
                    sources.wakeup.sleep(sleep.min(SLEEP_MAX));
                }
                Drained::End => {
                    if let Some(last) = self.barrier.take_last() {
                        self.ports.save(last);
                    }
                    self.end_overlay();
                    return Ok(());
                }
            }
        }
    }

    /// Returns whether the buffered log records have waited long enough and should now be written
    /// to the log.
    fn is_late(&self) -> bool {
        self.barrier
            .deadline()
            .is_some_and(|at| self.clock.now() >= at)
    }

    /// Handles the queued inputs, up to the limit of one turn, and then the expired timers.
    fn drain(&mut self, sources: &Sources) -> Result<Drained, LogError> {
        self.replica.set_wall(self.clock.now(), Clock::wall());
        let mut count = 0;
        while count < TURN_INPUTS_MAX {
            match sources.to_replica.try_recv() {
                Ok(message) => {
                    count += 1;
                    if self.on_message(message)? {
                        return Ok(Drained::End);
                    }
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
                    inputs.into_iter().for_each(|input| self.handle(input));
                }
                Ok(InboxItem::Groups(groups)) => {
                    count += groups.len();
                    groups.into_iter().for_each(|group| self.submit(group));
                }
                Err(TryRecvError::Disconnected) => return Ok(Drained::End),
                Err(TryRecvError::Empty) => break,
            }
        }
        while let Some(timer) = self.timers.due(self.clock.now()) {
            count += 1;
            self.handle(Input::Timer(timer));
        }
        Ok(Drained::of(count))
    }

    /// Handles a message from one of our own threads. Returns whether the driver must stop.
    fn on_message(&mut self, message: ToReplica) -> Result<bool, LogError> {
        match message {
            ToReplica::End => return Ok(true),
            ToReplica::Recall(client, sequence, reply) => {
                let known = self.replica.ledger().executed(&client, sequence);
                // The caller may have stopped waiting.
                reply.send(known).ok();
            }
            ToReplica::Command(command) => self.handle(Input::Command(command)),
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
            ToReplica::Prune(before) => self.ports.prune(before),
            ToReplica::Durable(number, positions) => {
                self.barrier.durable(number, positions?, &mut self.released);
                self.carry_out();
            }
        }
        Ok(false)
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
        // Ignore removed members. They can still connect, and frames that they sent earlier may
        // still be queued.
        if let Input::Message { from, .. }
        | Input::Command(Command::Connected(from) | Command::Elsewhere(from, _)) = &input
            && self.ports.membership.mailbox.removed_at(from).is_some()
        {
            return;
        }
        if let Input::Command(Command::Connected(_)) = &input {
            self.ports.membership.upgrade.on_connected();
        }
        let now = self.clock.now();
        self.shared_status.lag.on_input(Instant::now(), &input);
        if !self.is_foreign(now, &input) {
            self.replica.handle(now, input, &mut self.outbox);
        }
        self.take_outputs(now);
    }

    /// Takes the replica's outputs, holds back those that must wait for a log sync, and updates the
    /// timers.
    fn take_outputs(&mut self, now: Time) {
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
                Output::Emit(event) => self.barrier.emit(event, &mut self.released),
                Output::Arm { timer, after } => self.timers.arm(now, timer, after),
                Output::Cancel(timer) => self.timers.cancel(&timer),
            }
        }
        self.carry_out();
    }

    /// Executes the outputs that no longer wait for a log sync.
    fn carry_out(&mut self) {
        for released in std::mem::take(&mut self.released) {
            match released {
                Released::Send(to, message) => self.send(to, &message),
                Released::Saved(name, position) => self.news.push(News::Saved(name, position)),
                Released::Recalled(group, answers) => {
                    self.news.push(News::Recalled(group, answers));
                }
                Released::Emit(Event::Execute(block)) => {
                    self.ports.execute(ApplicationWork::Block(block))
                }
                Released::Emit(Event::Snapshot(base)) => {
                    self.ports.execute(ApplicationWork::Snapshot(base));
                }
                Released::Emit(Event::Serve(member, wanted)) => {
                    self.ports.serve(member, SyncRequest::Wanted(wanted));
                }
                Released::Emit(Event::Anchored(member, standing)) => {
                    self.ports.serve(member, SyncRequest::Anchor(standing));
                }
                Released::Emit(Event::MakeKey(call)) => {
                    let register = Arc::clone(self.replica.ledger().register());
                    self.ports.keys(KeyWork::Answer(call, register));
                }
                Released::Emit(Event::View(view)) => self.ports.keys(KeyWork::Enter(view)),
                Released::Emit(event) => {
                    if let Event::Certified(certificate) = &event {
                        let height = certificate.ballot.height;
                        self.ports.execute(ApplicationWork::Certified(height));
                    }
                    self.news.push(News::Event(event));
                }
            }
        }
    }

    fn send(&mut self, to: To<MemberId>, message: &Message) {
        if let (To::One(member), Message::Overlay(_)) = (to, message) {
            let may_be_lost = message.may_be_datagram(self.replica.hosted_overlay());
            return send_overlay(&self.ports.net, member, message, may_be_lost);
        }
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
        self.ports.membership.meet(&before, &self.register);
    }

    /// Runs the periodic tasks for joining and removed members. Returns whether this gave the
    /// replica any input.
    fn tend_membership(&mut self) -> bool {
        let restricted =
            self.ports
                .membership
                .tend(self.clock.now(), &self.replica, &self.ports.members);
        for member in &restricted {
            self.handle(Input::Command(Command::Disconnected(*member)));
        }
        !restricted.is_empty()
    }

    /// Ends one iteration of the driver's loop: submits records to the log, sends events to the
    /// notifier and publishes the status.
    fn finish_turn(&mut self) {
        self.update_peers();
        self.tend_membership();
        while let Some(job) = self.replica.take_job(self.clock.now()) {
            self.ports.compute(job);
        }
        if let Some(group) = self.barrier.take_group(self.clock.now()) {
            self.ports.save(group);
        }
        if self.is_news() {
            self.ports.notify(std::mem::take(&mut self.news));
        }
        self.shared_status
            .set(self.replica.overview(), self.barrier.held());
        self.shared_status.count_remembered(self.replica.ledger());
        self.shared_status.refuses(self.replica.untimely());
    }

    /// Returns whether to wake the notifier. If the only updates are the log positions of saved
    /// votes, they can wait until the next block.
    fn is_news(&self) -> bool {
        let is_plain = |news: &News| matches!(news, News::Saved(Name::Nameless, _));
        self.news.len() >= NEWS_HELD_MAX || !self.news.iter().all(is_plain)
    }
}

/// Returns all other members and the observers.
fn others(register: &Register, observers: &[MemberId], replica: &Consortium) -> Vec<MemberId> {
    let members = register.members().filter(|(_, member)| member.is_met());
    let all = members.map(|(id, _)| id).chain(observers);
    let others: BTreeSet<MemberId> = all.filter(|id| **id != replica.me()).copied().collect();
    others.into_iter().collect()
}

/// Whether one iteration of the driver's loop handled some inputs, found none, or was told to stop.
enum Drained {
    Some,
    Nothing,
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

/// Sends a work item to a bounded queue, and drops the item if the queue is full. Use this only for
/// work that will be requested again.
pub(crate) fn offer<T>(queue: &SyncSender<T>, wanted: T) {
    match queue.try_send(wanted) {
        Ok(()) | Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) => {}
    }
}
