//! Runs one Twins scenario on five ordering machines, without blocks, clients or disks.
//!
//! Messages are delivered at most once and in the order in which they were sent. Saves complete
//! immediately.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use consortium_committee::{Height, MemberId, Regency, Seat, SeatKey, View, ViewId, Voter};
use consortium_crypto::internal::simulated_key;
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, Domain, SecretKey};
use consortium_fsm::{
    Command, Event, Message, Options, Ordering, PaceOptions, Payload, Resumed, Timer, Work,
};
use consortium_machine::simulation::{Due, Timeline};
use consortium_machine::{Input, Machine, Outbox, Output, Span, Time, To};

use super::{NODES, Partition, Rules};
use crate::oracles::choices::{Choices, Committee};

/// The number of committee members, one of which is run by two machines.
pub(super) const SEATS: usize = 4;
/// The number of heights to decide. Consensus runs on both at the same time.
const HEIGHTS: Height = Height(2);
/// After the network heals, both heights must be decided within this many leader terms: one for
/// each correct leader and one for the duplicated member.
const REGENCIES_MAX: u64 = 4;
/// The maximum number of deliveries and timeouts after the network heals.
const STEPS_MAX: usize = 20_000;

/// A message in transit between two machines.
struct Wire {
    from: usize,
    to: usize,
    message: Message,
}

/// One consensus state machine, and the blocks that it has decided.
struct Node {
    seat: Seat,
    machine: Ordering,
    decided: BTreeMap<Height, Digest>,
}

/// The state of one scenario.
pub(super) struct Stage {
    nodes: Vec<Node>,
    /// The faulty committee member, which two machines run.
    doubled: Seat,
    wires: VecDeque<Wire>,
    rules: Rules,
    /// The votes that are held back for the next round.
    held: VecDeque<Wire>,
    choices: Choices,
    /// The clock and the timers. Messages take no virtual time, and wait in `wires` instead.
    timeline: Timeline<Timer, !>,
    may_lead: bool,
    broken: Option<String>,
}

impl Stage {
    /// Starts the machines without letting them propose. The leader of term number `doubled` is the
    /// member that runs twice.
    pub(super) fn new(doubled: usize, rules: Rules) -> Self {
        let view = view().unanimous(rules.is_unanimous);
        let leader = |regency: usize| view.leader(Regency(regency as u64));
        // The machines are numbered in the order in which they become leader.
        let seats = (0..SEATS).chain([doubled]).map(leader);
        let node = |seat: Seat| Node {
            machine: machine(&view, seat),
            seat,
            decided: BTreeMap::new(),
        };
        let mut stage = Self {
            doubled: leader(doubled),
            nodes: seats.map(node).collect(),
            wires: VecDeque::new(),
            rules,
            held: VecDeque::new(),
            choices: Choices::default(),
            timeline: Timeline::new(NODES),
            may_lead: false,
            broken: None,
        };

        stage.timeline.advance_to(Time(1));
        for node in 0..NODES {
            stage.input(node, Input::Command(Command::Start));
            stage.input(node, Input::Command(Command::Work(work(Height(0)))));
        }

        stage.deliver(&Partition::WHOLE, false);
        stage.may_lead = true;
        stage
    }

    /// Runs one round with the network partitioned into `groups`.
    pub(super) fn round(&mut self, round: usize, groups: &Partition) -> Result<(), String> {
        self.wires.append(&mut self.held);
        self.deliver(groups, false);

        for node in 0..NODES {
            // The progress timer must expire twice to start a leader change. The first expiry only
            // asks the other members for their status.
            for _half in 0..2 {
                let is_progress = |timer: &Timer| matches!(timer, Timer::Progress(_));
                let progress = self.timeline.timers(node).copied().find(is_progress);
                if round > 0
                    && let Some(timer) = progress
                {
                    self.fire(node, timer);
                } else {
                    self.lead(node);
                }
            }
        }

        self.deliver(groups, true);
        self.verdict()
    }

    /// Heals the network, and checks that both heights are decided soon.
    pub(super) fn heal(&mut self) -> Result<(), String> {
        self.wires.append(&mut self.held);

        let regency = |node: &Node| node.machine.regency().0;
        let most = self.nodes.iter().map(regency).max().unwrap_or_default();
        let most = Regency(most.0 + REGENCIES_MAX);

        for _ in 0..STEPS_MAX {
            self.verdict()?;
            if self.is_done() {
                return Ok(());
            }
            if let Some(late) = self.nodes.iter().find(|node| regency(node) > most) {
                let regency = late.machine.regency().0;
                return Err(format!(
                    "the run reached regency (leader term) {regency} without a decision"
                ));
            }

            match self.wires.pop_front() {
                Some(wire) => self.arrive(wire),
                None => self.next_timer()?,
            }
        }

        Err(format!("nothing is decided within {STEPS_MAX} steps"))
    }

    fn verdict(&mut self) -> Result<(), String> {
        self.broken.take().map_or(Ok(()), Err)
    }

    /// Returns whether every correct member has decided every height.
    fn is_done(&self) -> bool {
        let mut correct = self.nodes.iter().filter(|node| node.seat != self.doubled);
        correct.all(|node| node.machine.decided() >= HEIGHTS)
    }

    /// Delivers the messages in transit within each side of the partition, until no machine waits
    /// for a last WRITE any more. If `holds_votes` is set, the votes that end a round wait.
    fn deliver(&mut self, groups: &Partition, holds_votes: bool) {
        while !self.wires.is_empty() {
            while let Some(wire) = self.wires.pop_front() {
                let ends_round = matches!(&wire.message, Message::Vote(vote)
                    if vote.ballot.kind == self.rules.held);
                if ends_round && holds_votes {
                    self.held.push_back(wire);
                } else if groups.is_together(wire.from, wire.to) {
                    self.arrive(wire);
                }
            }

            for node in 0..NODES {
                let is_wait = |timer: &Timer| matches!(timer, Timer::Unanimity(_));
                let waits: Vec<_> = self
                    .timeline
                    .timers(node)
                    .copied()
                    .filter(is_wait)
                    .collect();
                for timer in waits {
                    self.fire(node, timer);
                }
            }
        }
    }

    fn arrive(&mut self, wire: Wire) {
        let from = self.nodes[wire.from].seat;
        let message = vouch(wire.message); // Twins sign validly.
        self.input(wire.to, Input::Message { from, message });
    }

    fn next_timer(&mut self) -> Result<(), String> {
        let next = self.timeline.pop();
        let (node, Due::Timer(timer)) =
            next.ok_or("no message is in transit and no timer is armed")?;
        self.fire(node, timer);
        Ok(())
    }

    fn fire(&mut self, node: usize, timer: Timer) {
        self.timeline.cancel(node, &timer);
        self.input(node, Input::Timer(timer));
    }

    /// Gives a consensus state machine one input. If the machine emits events, this also gives it
    /// the follow-up inputs that a real replica would provide.
    fn input(&mut self, node: usize, input: Input<Ordering>) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let mut out = Outbox::new();
            self.nodes[node]
                .machine
                .handle(self.timeline.now(), input, &mut out);
            for output in out.drain() {
                match output {
                    Output::Save(_) => {}
                    Output::Send { to, message } => self.send(node, to, &message),
                    Output::Arm { timer, after } => self.timeline.arm(node, timer, after),
                    Output::Cancel(timer) => self.timeline.cancel(node, &timer),
                    Output::Emit(event) => inputs.extend(self.on_event(node, event)),
                }
            }
        }

        self.lead(node);
    }

    /// Lets a machine propose if it leads. Its payload differs from that of every other machine.
    fn lead(&mut self, node: usize) {
        let Some((height, _)) = self.nodes[node].machine.next_height() else {
            return;
        };
        if height > HEIGHTS || !self.may_lead {
            return;
        }

        let regency = self.nodes[node].machine.regency().0;
        let bytes = Bytes::from(format!("{node} in {regency} for {height}"));
        let digest = Digest::of(Domain::Proposal, &bytes);
        let payload = Payload { digest, bytes };
        self.input(node, Input::Command(Command::Propose(height, payload)));
    }

    fn send(&mut self, from: usize, to: To<Seat>, message: &Message) {
        let own = self.nodes[from].seat;
        if let Message::Vote(vote) = message {
            let committee = Committee {
                seats: SEATS,
                is_unanimous: self.rules.is_unanimous,
            };
            let is_correct = |seat| seat != self.doubled.index();
            if let Err(what) = self
                .choices
                .on_vote(own.index(), vote.ballot, committee, is_correct)
            {
                self.breaks(what);
            }
        }

        for (index, node) in self.nodes.iter().enumerate() {
            let is_meant = match to {
                To::One(seat) => node.seat == seat,
                To::Committee | To::Members => true,
            };
            if is_meant && node.seat != own {
                self.wires.push_back(Wire {
                    from,
                    to: index,
                    message: message.clone(),
                });
            }
        }
    }

    fn on_event(&mut self, node: usize, event: Event) -> Option<Input<Ordering>> {
        match event {
            Event::Check(height, payload) => {
                let verdict = Command::Checked(height, payload.digest, true);
                return Some(Input::Command(verdict));
            }
            Event::Decided(height, payload, _) => {
                self.nodes[node].decided.insert(height, payload.digest);
                let mut others = self.nodes.iter().map(|other| other.decided.get(&height));
                if others.any(|digest| digest.is_some_and(|digest| *digest != payload.digest)) {
                    self.breaks(format!("two decisions at height {height}"));
                }
            }
            Event::Ordered(height) => {
                return Some(Input::Command(Command::Work(work(height))));
            }
            Event::Lapsed(_) if self.nodes[node].seat == self.doubled => {}
            Event::Lapsed(_) => self.breaks("a correct member reported a rolled-back log".into()),
            Event::Fault(seat, _) if seat == self.doubled => {}
            Event::Fault(seat, _) => {
                self.breaks(format!("correct seat {seat} was accused"));
            }
            Event::Split(height) => {
                self.breaks(format!("conflicting decisions at height {height}"))
            }
            Event::Regency(..) | Event::Behind(_) => {}
        }
        None
    }

    fn breaks(&mut self, what: String) {
        self.broken.get_or_insert(what);
    }
}

/// Returns the pending work after every height up to `ordered` has been decided.
fn work(ordered: Height) -> Work {
    Work {
        is_due: ordered < HEIGHTS,
        ordered: ordered.0,
        ..Work::default()
    }
}

fn secret(seat: usize) -> SecretKey {
    let seed = Digest::of(
        Domain::Audit,
        &[u8::try_from(seat).expect("a committee index must fit in u8")],
    );
    simulated_key(seed.0, Digest::ZERO)
}

fn view() -> View {
    let seats = (0..SEATS).map(|seat| SeatKey {
        member: MemberId::of(&secret(seat).public()),
        key: Some(secret(seat).public()),
    });
    let chain = Digest::of(Domain::Chain, b"twins");
    View::new(ViewId(0), chain, seats.collect(), &chain).expect("members and keys must be distinct")
}

fn machine(view: &View, seat: Seat) -> Ordering {
    let resumed = Resumed {
        voter: Voter::new(view, secret(seat.index())),
        certificate: None,
        applied: Height(0),
        payloads: Vec::new(),
        decisions: Vec::new(),
        is_fresh: false,
    };

    let options = Options {
        window: HEIGHTS.0,
        ahead_max: 1_000,
        resend: Span::from_ms(100),
        pace: PaceOptions {
            first: Span::from_ms(1_000),
            least: Span::from_ms(200),
            most: Span::from_ms(60_000),
        },
    };
    Ordering::new(view.clone(), options, resumed)
}
