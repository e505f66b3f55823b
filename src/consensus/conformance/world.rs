//! A deterministic simulation of a network of hosts. Each host is a node that runs one consensus
//! engine.
//!
//! Hosts provide exactly the guarantees in the documentation of `consensus`, so an engine that
//! relies on more will fail. Time is simulated, but signatures are real.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use consortium_committee::{MemberId, Sizes};
use consortium_crypto::{Digest, Domain, SecretKey, Verifier};
use consortium_machine::simulation::{Due, Timeline};
use consortium_machine::{Span, Time, To};
use rand::rngs::ChaCha12Rng;
use rand::{RngExt as _, SeedableRng as _};

use super::oracle::Oracle;
use super::scenario::{Crashes, Faulty, Feed, Links, Scenario};
use super::{MEMBERS_MAX, Subject};
use crate::{
    Agreed, Engine, EngineInput, EngineOutput, EngineSetup, Finality, JournalRecord, Mark,
    Participant,
};

/// The mean message delay.
const DELAY: Span = Span::from_ms(10);
/// The time between consecutive blocks.
const PACE: Span = Span::from_ms(25);
/// The time at which lossy or partitioned links become reliable.
const SETTLED: Time = Time(Span::from_ms(4_000).0);
/// How long a lagging member waits before it adopts a block that others report as final.
const LAG: Span = Span::from_ms(2_000);
/// The time within which an engine must finish a scenario, if the engine runs an agreement
/// protocol. Scenarios with a fork use `FORK_DEADLINE` instead.
const DEADLINE: Span = Span::from_ms(600_000);
const FORK_DEADLINE: Span = Span::from_ms(15_000);
/// Limits the length of a run. With n members, an engine is considered not to terminate after
/// `STEPS_MAX` × n³ events.
const STEPS_MAX: u64 = 10_000;

/// One run of a scenario.
pub(super) struct World<'a> {
    subject: Subject<'a>,
    scenario: Scenario,
    pub(super) agrees: bool,
    rng: ChaCha12Rng,
    /// The founders and the two members that may join, sorted by id.
    members: Vec<Member>,
    /// The simulated nodes, sorted by member. A silent member has none, and a twin (a Byzantine
    /// member that runs twice) has two.
    pub(super) hosts: Vec<Host>,
    timeline: Timeline<u64, Event>,
    /// For each item, the number of correct simulated nodes that have finalized it.
    emitters: BTreeMap<Digest, usize>,
    pub(super) oracle: Oracle,
    pub(super) cost: Cost,
}

impl<'a> World<'a> {
    pub(super) fn new(subject: Subject<'a>, scenario: Scenario) -> Result<Self, String> {
        if !(1..=MEMBERS_MAX).contains(&subject.members) {
            return Err(format!("use 1 to {MEMBERS_MAX} members"));
        }

        let mut rng = ChaCha12Rng::seed_from_u64(subject.seed);
        let mut members: Vec<_> = (0..subject.members + 2)
            .map(|_| Member::new(rng.random()))
            .collect();
        members.sort_by_key(|member| member.id);

        let mut world = Self {
            subject,
            scenario,
            agrees: false,
            rng,
            members,
            hosts: Vec::new(),
            timeline: Timeline::new(0),
            emitters: BTreeMap::new(),
            oracle: Oracle::new(scenario),
            cost: Cost::default(),
        };

        let probe = world.make(&Host::new(0, false, true), [0; 32])?;
        world.agrees = probe.agrees();
        world.assign_roles(probe.finality());
        world.timeline = Timeline::new(world.hosts.len());

        for i in 0..world.hosts.len() {
            world.boot(i)?;
        }
        world.plan_crashes();
        Ok(world)
    }

    /// Runs until there are no more events. Unless there is a fork, every correct simulated node
    /// must have finalized the height `place` by then.
    pub(super) fn run_to(&mut self, place: u64) -> Result<(), String> {
        let is_forked = self.scenario.fork.is_some();
        let deadline = if !self.agrees {
            Time(u64::MAX)
        } else if is_forked {
            self.now() + FORK_DEADLINE
        } else {
            self.now() + DEADLINE
        };

        let mut steps = 0..STEPS_MAX * (self.subject.members.max(4) as u64).pow(3);
        while let Some((i, due)) = self.timeline.pop_until(deadline) {
            steps.next().ok_or("does not terminate")?;
            match due {
                Due::Timer(timer) => self.drive(i, EngineInput::Timer(timer))?,
                Due::Event(event) => self.step(i, event)?,
            }
        }

        if is_forked {
            return Ok(());
        }

        let lags =
            |host: &&Host| host.is_correct && host.engine.is_some() && host.mark.place != place;
        match self.hosts.iter().find(lags) {
            Some(host) => Err(format!("node {} stuck at {}", host.member, host.mark.place)),
            None if self.timeline.pop().is_none() => Ok(()),
            None => Err(
                "the engine is still active after all items are agreed, but it should be idle"
                    .to_owned(),
            ),
        }
    }

    /// Resets the cost counters and submits the item at height `place` to all simulated nodes.
    pub(super) fn submit_everywhere(&mut self, place: u64) {
        self.cost = Cost::default();
        for i in 0..self.hosts.len() {
            self.hosts[i].depth = 0;
            let item = self.scenario.item(place, false);
            self.post(i, Span(0), EngineInput::Submit(item), 0);
        }
    }

    pub(super) fn now(&self) -> Time {
        self.timeline.now()
    }

    /// Chooses the faulty members and assigns simulated nodes to sides.
    fn assign_roles(&mut self, finality: Finality) {
        let count = self.subject.members;
        let scenario = self.scenario;

        // A probabilistic engine tolerates fewer Byzantine members than a deterministic one.
        // Byzantine members can cause a wrong decision only when the chain forks, so reduce their
        // number only in fork scenarios.
        let tolerates_few = finality != Finality::Certificate && scenario.fork.is_some();
        let correct = match scenario.faulty {
            Faulty::None => count,
            Faulty::Twins if tolerates_few => count - count / 10,
            Faulty::Twins | Faulty::Silent => count - Sizes::of(count).f,
        };

        let shift = self.rng.random_range(0..count);
        for member in 0..count {
            let rank = (member + shift) % count;
            if rank < correct {
                let is_second = rank < correct * scenario.second_percent / 100;
                self.hosts.push(Host::new(member, is_second, true));
            } else if scenario.faulty == Faulty::Twins {
                self.oracle.twins.insert(self.members[member].id);
                self.hosts
                    .extend([false, true].map(|side| Host::new(member, side, false)));
            }
        }

        if scenario.view_end.is_some() {
            self.hosts
                .extend([count, count + 1].map(|member| Host::new(member, false, true)));
        }
    }

    fn plan_crashes(&mut self) {
        let (singles, cuts) = match self.scenario.crashes {
            Crashes::None => (0, 0),
            Crashes::Any => (10, 0),
            Crashes::All => (4, 3),
        };

        let busy = PACE.0 * self.scenario.places;
        for _ in 0..singles {
            let i = self.rng.random_range(0..self.hosts.len());
            let after = Span(self.rng.random_range(0..busy));
            self.timeline.schedule(i, after, Event::CrashSoon);
        }

        for cut in 0..cuts {
            let after = Span(self.rng.random_range(0..busy << cut));
            for i in 0..self.hosts.len() {
                self.timeline.schedule(i, after, Event::PowerCut);
            }
        }
    }

    /// Starts a new engine on simulated node `i` from its durable state. Inputs in flight to it are
    /// lost.
    fn boot(&mut self, i: usize) -> Result<(), String> {
        let host = &mut self.hosts[i];
        host.journal.retain(|record| record.place > host.mark.place);
        self.timeline.cancel_all(i);
        host.life += 1;
        host.engine = None;

        let member = host.member;
        let view = host.view;
        if !self.members_of(view).contains(&member) {
            return Ok(());
        }

        let seed = if self.agrees {
            self.rng.random()
        } else {
            self.members[member].id.0.0
        };
        self.hosts[i].engine = Some(self.make(&self.hosts[i], seed)?);

        self.post(i, Span(0), EngineInput::Start, 0);
        self.feed(i);
        Ok(())
    }

    fn make(&self, host: &Host, seed: [u8; 32]) -> Result<Box<dyn Engine>, String> {
        let plugin = self.subject.plugin;
        let scenario = self.scenario;
        let Member { id, secret } = &self.members[host.member];
        let participants = &self.members[self.members_of(host.view)];
        let setup = EngineSetup {
            chain: Digest::of(Domain::Chain, &[host.view]),
            participants: participants.iter().map(Member::participant).collect(),
            me: Some(*id),
            secret: Some(secret.clone()),
            verifier: Verifier::ed25519(),
            seed,
            emitted: host.mark,
            journal: host
                .journal
                .iter()
                .map(|record| record.bytes.clone())
                .collect(),
        };

        let mut engine = (plugin.make)(setup).map_err(|error| error.to_string())?;
        if host.member == 0
            && (engine.name(), engine.finality())
                != (plugin.name, (plugin.finality)(participants.len()))
        {
            return Err(
                "the engine reports another name or finality than its registered plug-in"
                    .to_owned(),
            );
        }

        engine.configure(self.subject.parameters)?;
        let accepts_all = !host.is_correct;
        engine.judge_by(Arc::new(move |item| {
            accepts_all || scenario.branch_of(item).is_some()
        }));

        Ok(engine)
    }

    fn members_of(&self, view: u8) -> Range<usize> {
        usize::from(view)..self.subject.members + 2 * usize::from(view)
    }

    /// Schedules the items that simulated node `i` submits until its next restart.
    fn feed(&mut self, i: usize) {
        let host = &self.hosts[i];
        let scenario = self.scenario;
        let now = self.now();

        let is_second = host.is_second && (scenario.fork.is_some() || !host.is_correct);
        let end = match scenario.view_end {
            Some(end) if host.view == 0 => end,
            _ => u64::MAX,
        };
        let pace = if scenario.feed == Feed::Flood {
            1
        } else {
            PACE.0
        };

        let places = scenario
            .places_of(is_second)
            .filter(|place| (host.mark.place + 1..=end).contains(place));
        let due: Vec<_> = places
            .map(|place| (place, host.began + Span(place * pace)))
            .collect();

        for (at, (place, when)) in due.iter().enumerate() {
            // A node may miss items that were due before it restarted. Only the newest of those
            // items is guaranteed to be submitted.
            let is_missed = due.get(at + 1).is_some_and(|(_, next)| {
                (self.agrees && *next <= now)
                    || (scenario.feed == Feed::Gaps && self.rng.random_ratio(1, 4))
            });
            let (copies, spread) = match scenario.feed {
                _ if is_missed => continue,
                Feed::Shuffled => (2, pace * scenario.places),
                Feed::InOrder | Feed::Gaps | Feed::Flood => (1, pace),
            };

            for _ in 0..copies {
                let after = Span((*when - now).0 + self.rng.random_range(0..spread));
                let item = scenario.item(*place, is_second);
                self.post(i, after, EngineInput::Submit(item), 0);

                if scenario.is_hostile {
                    let length = self.rng.random_range(0..40);
                    let bytes = (0..length).map(|_| self.rng.random::<u8>()).collect();
                    let from = self.members[self.rng.random_range(0..self.subject.members)].id;
                    self.post(i, after, EngineInput::Message { from, bytes }, 0);
                }
            }
        }
    }

    fn post(&mut self, i: usize, after: Span, input: EngineInput, depth: u32) {
        let life = self.hosts[i].life;
        self.timeline
            .schedule(i, after, Event::Input { life, depth, input });
    }

    fn step(&mut self, i: usize, event: Event) -> Result<(), String> {
        let now = self.now();
        let host = &mut self.hosts[i];

        match event {
            Event::Input { life, depth, input } if life == host.life => {
                host.depth = host.depth.max(depth);
                self.drive(i, input)?;
            }
            Event::CrashSoon => host.crashes_soon = true,
            Event::PowerCut => self.boot(i)?,
            Event::Finalized(mark) if Some(mark.place) == self.scenario.view_end => {
                host.mark = mark;
                host.view = 1;
                host.began = now;
                host.journal.clear();
                self.boot(i)?;
            }
            Event::Finalized(mark) if self.agrees && mark.place > host.mark.place => {
                self.reach(i, mark);
                self.boot(i)?;
            }
            // These events are stale.
            Event::Input { .. } | Event::Finalized(_) => {}
        }
        Ok(())
    }

    fn drive(&mut self, i: usize, input: EngineInput) -> Result<(), String> {
        let now = self.now();
        let host = &mut self.hosts[i];
        let mut out = Vec::new();
        let Some(engine) = &mut host.engine else {
            return Ok(());
        };

        if let EngineInput::Submit(item) = &input {
            self.oracle.submitted.insert(item.digest);
        }

        let is_message = matches!(input, EngineInput::Message { .. });
        engine.handle(now, input, &mut out);

        // Skip the memory check after a message, because it would cost more than most engines spend
        // on the message itself.
        if !is_message && host.is_correct {
            Oracle::memory(engine.held_bytes(), self.subject.members)?;
        }

        let crashes = !out.is_empty() && std::mem::take(&mut host.crashes_soon);
        if crashes {
            // The simulated node crashes between two outputs, and the remaining outputs are lost.
            out.truncate(self.rng.random_range(0..=out.len()));
        }

        for output in out {
            self.carry_out(i, output)?;
        }

        if crashes { self.boot(i) } else { Ok(()) }
    }

    fn carry_out(&mut self, i: usize, output: EngineOutput) -> Result<(), String> {
        let host = &mut self.hosts[i];
        let me = self.members[host.member].id;

        match output {
            EngineOutput::Save(record) if self.agrees && host.journal.contains(&record) => {}
            EngineOutput::Save(record) => {
                self.cost.saves += 1;
                host.journal.push(record);
            }
            EngineOutput::Send { to, bytes } => {
                let id = |host: &Host| self.members[host.member].id;
                let peers = match to {
                    To::One(peer) => {
                        let first = self.hosts.partition_point(|host| id(host) < peer);
                        first..self.hosts.partition_point(|host| id(host) <= peer)
                    }
                    To::Committee | To::Members => 0..self.hosts.len(),
                };
                for peer in peers {
                    self.send(i, peer, &bytes);
                }
            }
            EngineOutput::Arm { timer, after } => self.timeline.arm(i, timer, after),
            EngineOutput::Cancel(timer) => self.timeline.cancel(i, &timer),
            EngineOutput::Emit(_) | EngineOutput::Fault(_) if !host.is_correct => {}
            EngineOutput::Emit(agreed) => {
                self.oracle.emission(me, host.mark, &agreed)?;
                self.emitted(i, &agreed);
            }
            EngineOutput::Fault(fault) => self.oracle.fault(me, &fault)?,
        }
        Ok(())
    }

    fn send(&mut self, i: usize, peer: usize, bytes: &Bytes) {
        let sender = &self.hosts[i];
        let receiver = &self.hosts[peer];
        let crosses = sender.is_second != receiver.is_second;

        // A Byzantine member runs as two copies, one on each side of the network. Each copy mostly
        // sends to its own side, but occasionally also to the other, so that some members hear from
        // both copies.
        let is_withheld = crosses && !sender.is_correct && self.rng.random_ratio(9, 10);
        if sender.member == receiver.member || sender.view != receiver.view || is_withheld {
            return;
        }

        self.cost.messages += 1;
        self.cost.bytes += bytes.len() as u64;
        let from = self.members[sender.member].id;
        let depth = sender.depth + 1;

        let is_unreliable = self.now() < SETTLED;
        let roll = self.rng.random_range(0..100);
        let (copies, delays) = match self.scenario.links {
            Links::Even { loss_percent } if roll < loss_percent => return,
            Links::Even { .. } => (1, DELAY.0..=DELAY.0),
            Links::Parted if is_unreliable && crosses => return,
            Links::Lossy if is_unreliable && roll < 33 => return,
            Links::Lossy if is_unreliable && roll < 43 => (2, 1..=100 * DELAY.0),
            Links::Sound | Links::Parted | Links::Lossy => (1, 1..=2 * DELAY.0),
        };

        for _ in 0..copies {
            let after = Span(self.rng.random_range(delays.clone()));
            let bytes = bytes.clone();
            self.post(peer, after, EngineInput::Message { from, bytes }, depth);
        }
    }

    fn emitted(&mut self, i: usize, agreed: &Agreed) {
        let place = agreed.item.place;
        let digest = agreed.item.digest;
        self.reach(i, Mark { place, digest });

        let faulty_max = Sizes::of(self.members_of(self.hosts[i].view).len()).f;
        let emitters = self.emitters.entry(digest).or_default();
        *emitters += 1;
        if *emitters == faulty_max + 1 {
            for peer in 0..self.hosts.len() {
                let after = Span(LAG.0 + self.rng.random_range(0..10 * PACE.0));
                self.timeline
                    .schedule(peer, after, Event::Finalized(Mark { place, digest }));
            }
        }
    }

    fn reach(&mut self, i: usize, mark: Mark) {
        let host = &mut self.hosts[i];
        host.mark = mark;
        host.journal.retain(|record| record.place > mark.place);

        self.cost.depth = self.cost.depth.max(host.depth);
        self.cost.reached = self.timeline.now();
    }
}

struct Member {
    id: MemberId,
    secret: SecretKey,
}

impl Member {
    fn new(seed: [u8; 32]) -> Self {
        let secret = SecretKey::from_seed(seed);
        let id = MemberId::of(&secret.public());
        Self { id, secret }
    }

    fn participant(&self) -> Participant {
        let key = Some(self.secret.public());
        Participant { id: self.id, key }
    }
}

/// One engine instance and its simulated node's durable state.
pub(super) struct Host {
    member: usize,
    is_second: bool,
    pub(super) is_correct: bool,
    view: u8,
    /// When the simulated node's current view began.
    began: Time,
    /// `None` if the member is not in the view.
    engine: Option<Box<dyn Engine>>,
    journal: Vec<JournalRecord>,
    pub(super) mark: Mark,
    /// The number of times that the simulated node has started.
    life: u32,
    /// Whether the simulated node will crash after performing only some of its engine's next
    /// outputs.
    crashes_soon: bool,
    /// The longest causal chain of messages that has reached this simulated node.
    depth: u32,
}

impl Host {
    fn new(member: usize, is_second: bool, is_correct: bool) -> Self {
        let digest = Digest::of(Domain::Header, b"genesis");
        Self {
            member,
            is_second,
            is_correct,
            view: 0,
            began: Time(0),
            engine: None,
            journal: Vec::new(),
            mark: Mark { place: 0, digest },
            life: 0,
            crashes_soon: false,
            depth: 0,
        }
    }
}

/// A scheduled event at a simulated node.
enum Event {
    Input {
        life: u32,
        depth: u32,
        input: EngineInput,
    },
    /// The node crashes in the middle of its next outputs.
    CrashSoon,
    PowerCut,
    /// More than f members report that they have finalized this block.
    Finalized(Mark),
}

/// The combined costs of all simulated nodes.
#[derive(Default)]
pub(super) struct Cost {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) saves: u64,
    /// The longest causal chain of messages that led to a decision.
    pub(super) depth: u32,
    /// The last time at which a simulated node advanced to a later block.
    pub(super) reached: Time,
}
