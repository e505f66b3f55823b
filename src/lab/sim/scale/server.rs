//! One member of a scale experiment, on its own machine with one processor and one disk.
//!
//! It follows the driver in `node::replica::driver`. The member does one thing at a time, so each
//! output is delayed by the processor time of all earlier work. The member runs all waiting tasks,
//! and then syncs their log records together.

use std::collections::HashSet;
use std::rc::Rc;

use bytes::Bytes;
use consortium_committee::{Height, MemberId};
use consortium_crypto::Digest;
use consortium_host::execute;
use consortium_machine::{Input, Time, To};
use consortium_replica::{
    Applied, Change, Command, Consortium, Denied, Event, Message, Timer, Verdict, log_records,
    serve,
};

use super::cluster::{Happening, Shared};
use super::costs::{Purpose, Work, nanoseconds};
use super::frame::Frame;
use super::load::{OPERATION_BYTES, Request};
use crate::actors::member::{Leaving, Member, Running};
use crate::disks::log::Disk;
use crate::world::{BEGINNING_US, Ground};

/// How long a client waits after a rejection that does not say when to retry.
const RETRY_MS: u64 = 50;

/// A task that waits for a member's processor.
pub(super) enum Task {
    Frame(Rc<Frame>),
    Request(Box<Request>),
    Command(Box<Command>),
    /// A timer expired. The number increases whenever the timer is set, so that the expiry is
    /// ignored if the timer has been set again since.
    Timer(Timer, u64),
    /// A sync completed, which made this many records durable.
    Synced(usize),
    /// A postponed log sync may now be due. Syncs are postponed while no output waits for them.
    Lingered,
}

/// A member together with its processor and disk.
pub(super) struct Server {
    index: usize,
    id: MemberId,
    running: Running,
    disk: Disk,
    /// The time until which its processor is busy.
    clock_ns: u64,
    /// The waiting tasks. If there are any, an event that runs them has been scheduled.
    inbox: Vec<Task>,
    /// The signatures that this member has created or verified. The set is never iterated, so its
    /// order cannot affect the results.
    known: HashSet<Digest>,
    /// The latest message that its overlay signed.
    envelope: Bytes,
    /// The deadline of the save barrier for which a [`Task::Lingered`] has been scheduled.
    lingers_until: Option<Time>,
    /// The unanswered requests, each with its block's height once it has executed.
    open: Vec<(Option<Height>, Box<Request>)>,
}

impl Server {
    pub(super) fn new(index: usize, mut member: Member, ground: &Ground) -> Self {
        let booted = ground.boot(
            &member.identity,
            &member.keys,
            &mut member.disk,
            Time(BEGINNING_US),
        );
        let mut running = booted.expect("an empty disk must be recoverable").running;
        running.reports_admissions = false;

        Self {
            index,
            id: member.id,
            running,
            disk: member.disk,
            clock_ns: 0,
            inbox: Vec::new(),
            known: HashSet::new(),
            envelope: Bytes::new(),
            lingers_until: None,
            open: Vec::new(),
        }
    }

    /// Queues a task until the member's processor is free.
    pub(super) fn enqueue(&mut self, now_ns: u64, task: Task, shared: &mut Shared) {
        if self.inbox.is_empty() {
            self.clock_ns = self.clock_ns.max(now_ns);
            shared
                .queue
                .push(self.clock_ns, Happening::Turn(self.index));
        }
        self.inbox.push(task);
    }

    /// Runs all waiting tasks in the driver's order: local completions, then messages, then timers.
    pub(super) fn turn(&mut self, shared: &mut Shared) {
        let mut tasks = std::mem::take(&mut self.inbox);
        tasks.sort_by_key(|task| match task {
            Task::Synced(_) | Task::Command(_) => 0,
            Task::Frame(_) | Task::Request(_) => 1,
            Task::Timer(..) | Task::Lingered => 2,
        });

        for task in tasks {
            match task {
                Task::Frame(frame) => self.on_frame(&frame, shared),
                Task::Request(request) => self.submit(request, shared),
                Task::Command(command) => self.handle(Input::Command(*command), shared),
                Task::Timer(timer, number) if self.running.take_timer(&timer, number) => {
                    self.handle(Input::Timer(timer), shared);
                }
                Task::Synced(upto) => self.synced(upto, shared),
                Task::Timer(..) | Task::Lingered => {}
            }
        }

        self.sync(shared);
    }

    fn on_frame(&mut self, frame: &Frame, shared: &mut Shared) {
        self.charge(Work::Receive { bytes: frame.bytes }, shared);
        let of_overlay = usize::from(frame.purpose == Purpose::Overlay);
        let signatures = self.learn(&frame.signatures) + of_overlay;
        self.charge(Work::Check { signatures }, shared);

        let from = frame.from;
        let message = frame.heard.clone();
        self.handle(Input::Message { from, message }, shared);
    }

    fn submit(&mut self, request: Box<Request>, shared: &mut Shared) {
        let submission = request.submission.clone();
        let (signed, group) = &*submission;
        let bytes = group.transactions.len() * OPERATION_BYTES;
        self.charge(Work::Receive { bytes }, shared);
        self.charge(Work::Check { signatures: 1 }, shared);
        self.learn(&[signed.check(shared.ground.view.chain()).name()]);

        self.open.push((None, request));
        self.handle(Input::Command(Command::Submit(submission)), shared);
    }

    fn handle(&mut self, input: Input<Consortium>, shared: &mut Shared) {
        let mut leaving = Vec::new();
        self.running.handle(self.now(), input, &mut leaving);
        self.carry_out(leaving, shared);
    }

    fn now(&self) -> Time {
        Time(BEGINNING_US + self.clock_ns / 1_000)
    }

    /// Starts a log sync if the save barrier asks for one and no sync is running.
    fn sync(&mut self, shared: &mut Shared) {
        if self.running.is_writing() {
            return;
        }

        let now = self.now();
        if let Some(group) = self.running.barrier.take_group(now) {
            let records = group.records.iter().cloned();
            let bytes = records
                .map(|record| log_records::encode(record).1.len())
                .sum();
            self.charge(Work::Sync { bytes }, shared);
            self.running.write(group, &mut self.disk);
            let wait_ns = nanoseconds(shared.costs.sync_wait_us);
            self.later(wait_ns, Task::Synced(self.disk.written()), shared);
        } else if let Some(deadline) = self.running.barrier.deadline()
            && self.lingers_until.replace(deadline) != Some(deadline)
        {
            self.later((deadline - now).0 * 1_000, Task::Lingered, shared);
        }
    }

    fn synced(&mut self, upto: usize, shared: &mut Shared) {
        let is_durable = self.disk.synced(upto);
        assert!(
            is_durable,
            "a disk sync must not fail in a scale experiment"
        );

        let mut leaving = Vec::new();
        self.running.release(&mut leaving);
        self.carry_out(leaving, shared);
    }

    fn carry_out(&mut self, leaving: Vec<Leaving>, shared: &mut Shared) {
        for what in leaving {
            match what {
                Leaving::Send(to, message) => self.send(to, &message, shared),
                Leaving::Emit(event) => self.on_event(event, shared),
                Leaving::Arm(timer, after, number) => {
                    self.later(after.0 * 1_000, Task::Timer(timer, number), shared);
                }
                Leaving::Bytes(..) | Leaving::Later(..) | Leaving::Wake(..) => {
                    unreachable!("a scale experiment must not have Byzantine members")
                }
            }
        }
    }

    fn send(&mut self, to: To<MemberId>, message: &Message, shared: &mut Shared) {
        let ground = &shared.ground;
        let checker = &ground.frame_checkers[&ground.view.id()];
        let frame = Rc::new(Frame::new(checker, self.id, message));

        let count = ground.by_id.len();
        let receivers: Vec<usize> = match to {
            To::One(member) => vec![ground.by_id[&member]],
            // Start with the next member, so that no member is always the last to receive.
            To::Committee | To::Members => (1..count).map(|n| (self.index + n) % count).collect(),
        };

        // Charge for signing. If an outgoing frame contains a signature that the member has not
        // seen before, the member must have just created it.
        for _ in 0..self.learn(&frame.signatures) {
            self.charge(Work::Sign, shared);
        }

        // The copies of a broadcast share their bytes and one signature. Other messages are signed
        // separately.
        if let Message::Overlay(envelope) = message
            && envelope.as_ptr() != self.envelope.as_ptr()
        {
            self.envelope = envelope.clone();
            self.charge(Work::Sign, shared);
        }

        let purpose = frame.purpose;
        let bytes = frame.bytes;
        for receiver in receivers {
            self.charge(Work::Send { purpose, bytes }, shared);
            let task = Task::Frame(Rc::clone(&frame));
            shared.transmit(self.clock_ns, Happening::Task(receiver, task));
        }
    }

    fn on_event(&mut self, event: Event, shared: &mut Shared) {
        match event {
            Event::Execute(block) => {
                let transactions = block.operations.len();
                self.charge(Work::Execute { transactions }, shared);
                let executed = Command::Executed(execute(&mut *self.running.app, &block));
                self.later(0, Task::Command(Box::new(executed)), shared);
            }
            Event::Applied(applied) => {
                shared.tally.applied += 1;
                self.note_executed(&applied);
            }
            Event::Certified(certificate) => self.answer(certificate.ballot.height, shared),
            Event::Submitted(group, _, Err(denied)) => self.refuse(&group, denied, shared),
            Event::Serve(member, wanted) => {
                for answer in serve::answer(&self.disk, &wanted) {
                    self.send(To::One(member), &answer, shared);
                }
            }
            Event::Changed(Change::Regency(regency, _)) => {
                shared.regency = shared.regency.max(regency);
            }
            Event::Submitted(.., Ok(())) | Event::Ordered(..) | Event::Changed(_) => {}
            // In an experiment the view never ends, nothing is pruned and no bootstrapping member
            // arrives.
            Event::MakeKey(_) | Event::View(_) | Event::Snapshot(_) | Event::Resaved(..) => {}
            Event::Settled(_) | Event::Anchored(..) | Event::TooFar | Event::Shorter => {}
        }
    }

    /// Marks the client requests that were executed in the block `applied`. A request's
    /// transactions are never split across blocks, so it is enough to look for its first
    /// transaction.
    fn note_executed(&mut self, applied: &Applied) {
        for (height, request) in self.open.iter_mut().filter(|(height, _)| height.is_none()) {
            let group = &request.submission.1;
            let name = (group.transactions[0].sequence, group.client);
            let mut answers = applied.answers.iter();
            let answer = answers.find(|answer| (answer.sequence, answer.client) == name);
            if let Some(Verdict::Executed(executed)) = answer.map(|answer| &answer.verdict) {
                *height = Some(executed.height);
            }
        }
    }

    fn answer(&mut self, certified: Height, shared: &mut Shared) {
        let is_durable = |height: Option<Height>| height.is_some_and(|at| at <= certified);
        while let Some(place) = self.open.iter().position(|(at, _)| is_durable(*at)) {
            let (_, request) = self.open.remove(place);
            self.charge(Work::Answer, shared);
            shared.transmit(self.clock_ns, Happening::Answer(request));
        }
    }

    /// Rejects a request. The client retries with the same transactions, and its latency keeps
    /// accumulating.
    fn refuse(&mut self, group: &Digest, denied: Denied, shared: &mut Shared) {
        let mut open = self.open.iter();
        let place = open.position(|(_, request)| request.submission.1.digest == *group);
        let place = place.expect("a member must reject only requests that are still pending");
        let (_, request) = self.open.remove(place);
        self.charge(Work::Answer, shared);
        shared.tally.refusals += 1;

        let rest_ms = match denied {
            Denied::Busy { retry_after_ms } => retry_after_ms,
            Denied::Expired { .. } | Denied::NotListed | Denied::NotReady { .. } => RETRY_MS,
        };
        let after_ns = rest_ms * 1_000_000 + 2 * nanoseconds(shared.costs.link_us);
        self.later(after_ns, Task::Request(request), shared);
    }

    /// Records `signatures` as known, and returns how many were new.
    fn learn(&mut self, signatures: &[Digest]) -> usize {
        let before = self.known.len();
        self.known.extend(signatures);
        self.known.len() - before
    }

    fn charge(&mut self, work: Work, shared: &mut Shared) {
        let price_ns = shared.costs.price_ns(work);
        self.clock_ns += price_ns;
        shared.tally.busy_ns[self.index] += price_ns;
        shared.tally.counts.add(work, price_ns);
    }

    fn later(&self, after_ns: u64, task: Task, shared: &mut Shared) {
        let happening = Happening::Task(self.index, task);
        shared.queue.push(self.clock_ns + after_ns, happening);
    }
}
