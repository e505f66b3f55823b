//! Overlays under virtual time, joined by links that delay, lose and can be cut.
//!
//! In: machines, inputs, faults. Out: each step of a machine, to whoever watches.
//! Holds: the same seed gives the same steps; a timer that is armed again runs out once; nothing
//! of a member's earlier life runs out in a later one. Elsewhere: keys (`group`).
//!
//! The world tells no machine of lists or links: an experiment does, since telling everybody of
//! everybody takes the square of the members.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use bytes::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::Group;
use crate::machine::{Span, Time};
use crate::membership::directory::{Directory, Place};
use crate::membership::{DATAGRAM_BYTES_MAX, Overlay, OverlayInput, OverlayOutput};

/// What happens to a message on its way.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Links {
    /// The least and the most time that it takes. Each datagram draws its own; a link has one
    /// for good, so what it carries stays in order.
    pub(crate) delay: (Span, Span),
    /// The share that is lost of what may travel as a datagram.
    pub(crate) datagram_loss: f64,
    /// The share that is lost of the rest.
    pub(crate) link_loss: f64,
    /// Whether nothing gets from the first member to the second.
    pub(crate) is_cut: fn(usize, usize) -> bool,
}

impl Links {
    /// A local network that loses nothing.
    pub(crate) const LOCAL: Self = Self {
        delay: (Span(400), Span(600)),
        datagram_loss: 0.0,
        link_loss: 0.0,
        is_cut: |_, _| false,
    };
}

/// One input that a machine took.
#[derive(Debug)]
pub(crate) struct Step<'a, O> {
    /// When.
    pub(crate) now: Time,
    /// Which member's.
    pub(crate) member: usize,
    /// The machine after it.
    pub(crate) machine: &'a O,
    /// What it wants done.
    pub(crate) outputs: &'a [OverlayOutput],
}

/// A machine for each member of a group, and what is under way between them.
pub(crate) struct World<O> {
    /// It holds for what is sent from now on.
    pub(crate) links: Links,
    directory: Arc<Directory>,
    members: Vec<Member<O>>,
    now: Time,
    agenda: Agenda,
    /// Until when a member's messages wait, in both directions.
    held: BTreeMap<usize, Time>,
    outputs: Vec<OverlayOutput>,
    seed: u64,
    rng: Xoshiro256PlusPlus,
}

struct Member<O> {
    machine: O,
    is_up: bool,
    timers: Timers,
}

/// For each timer that runs, the serial of the event that is meant; 0 for the others.
#[derive(Default)]
struct Timers {
    /// Those with low numbers stand beside the machine: a large world waits mostly for memory.
    low: [u64; 4],
    high: BTreeMap<u64, u64>,
}

impl Timers {
    fn serial(&self, timer: u64) -> u64 {
        let low = usize::try_from(timer).ok().and_then(|i| self.low.get(i));
        *low.or_else(|| self.high.get(&timer)).unwrap_or(&0)
    }

    fn set(&mut self, timer: u64, serial: u64) {
        match usize::try_from(timer)
            .ok()
            .and_then(|i| self.low.get_mut(i))
        {
            Some(low) => *low = serial,
            None if serial == 0 => _ = self.high.remove(&timer),
            None => _ = self.high.insert(timer, serial),
        }
    }
}

impl<O: Overlay> World<O> {
    /// A world at time zero whose machines `make` makes, by the number of their member.
    pub(crate) fn new(group: &Group, links: Links, seed: u64, make: impl Fn(usize) -> O) -> Self {
        let directory = Arc::clone(group.directory());
        let member = |i| Member {
            machine: make(i),
            is_up: true,
            timers: Timers::default(),
        };
        Self {
            links,
            members: (0..directory.len()).map(member).collect(),
            directory,
            now: Time(0),
            agenda: Agenda::default(),
            held: BTreeMap::new(),
            outputs: Vec::new(),
            seed,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
        }
    }

    /// The virtual time.
    pub(crate) fn now(&self) -> Time {
        self.now
    }

    /// The machine of a member.
    pub(crate) fn machine(&self, member: usize) -> &O {
        &self.members[member].machine
    }

    /// The world's chance, for experiments to draw from.
    pub(crate) fn rng(&mut self) -> &mut Xoshiro256PlusPlus {
        &mut self.rng
    }

    /// Lets `act` at a member's machine now, and carries out what that wants; gives its outputs.
    pub(crate) fn act(
        &mut self,
        member: usize,
        act: impl FnOnce(&mut O, Time, &mut Vec<OverlayOutput>),
    ) -> &[OverlayOutput] {
        let mut outputs = std::mem::take(&mut self.outputs);
        outputs.clear();
        act(&mut self.members[member].machine, self.now, &mut outputs);
        for output in &outputs {
            self.carry_out(member, output);
        }
        self.outputs = outputs;
        &self.outputs
    }

    /// Gives a member an input now; gives its outputs, which are carried out.
    pub(crate) fn tell(&mut self, member: usize, input: OverlayInput) -> &[OverlayOutput] {
        self.act(member, |machine, now, out| machine.handle(now, input, out))
    }

    /// The member takes no more steps; what is sent to it is lost.
    pub(crate) fn crash(&mut self, member: usize) {
        self.members[member].is_up = false;
        self.members[member].timers = Timers::default();
    }

    /// The member begins another life with `machine`.
    #[cfg(test)]
    pub(crate) fn restart(&mut self, member: usize, machine: O) {
        self.members[member] = Member {
            machine,
            is_up: true,
            timers: Timers::default(),
        };
    }

    /// What the member sends and receives waits until `until`, while its timers run.
    pub(crate) fn hold(&mut self, member: usize, until: Time) {
        self.held.insert(member, until);
    }

    /// Takes every step that is due up to `until`, and shows each to `watch`.
    pub(crate) fn run_until(&mut self, until: Time, mut watch: impl FnMut(Step<'_, O>)) {
        while let Some((at, serial, member, event)) = self.agenda.pop(until) {
            self.now = at;
            if let Some(input) = self.input(member, serial, event) {
                self.tell(member, input);
                watch(Step {
                    now: at,
                    member,
                    machine: &self.members[member].machine,
                    outputs: &self.outputs,
                });
            }
        }
        self.now = self.now.max(until);
    }

    /// What a due event is to its member; nothing where it is void or has to wait.
    fn input(&mut self, member: usize, serial: u64, event: Event) -> Option<OverlayInput> {
        match event {
            Event::Timer(timer) => {
                let timers = &mut self.members[member].timers;
                (timers.serial(timer) == serial).then(|| timers.set(timer, 0))?;
                Some(OverlayInput::Timer(timer))
            }
            Event::Message(..) if !self.members[member].is_up => None,
            Event::Message(..) if self.free_at(member) > self.now => {
                self.agenda.push(self.free_at(member), member, event);
                None
            }
            Event::Message(from, bytes) => {
                let from = self.directory.id(from);
                Some(OverlayInput::Message { from, bytes })
            }
        }
    }

    fn free_at(&self, member: usize) -> Time {
        let until = self.held.get(&member).copied();
        until.map_or(self.now, |until| until.max(self.now))
    }

    fn carry_out(&mut self, member: usize, output: &OverlayOutput) {
        match output {
            OverlayOutput::Send { to, bytes } => {
                let to = self.directory.place(to);
                let to = to.expect("an overlay sends to members of its group only");
                self.send(member, to as usize, bytes);
            }
            OverlayOutput::Arm { timer, after } => {
                let event = Event::Timer(*timer);
                let serial = self.agenda.push(self.now + *after, member, event);
                self.members[member].timers.set(*timer, serial);
            }
            OverlayOutput::Cancel(timer) => self.members[member].timers.set(*timer, 0),
            OverlayOutput::Deliver { .. }
            | OverlayOutput::Suspect(_)
            | OverlayOutput::Trust(_)
            | OverlayOutput::Fault(_) => {}
        }
    }

    fn send(&mut self, from: usize, to: usize, bytes: &Bytes) {
        let links = &self.links;
        let machine = &self.members[from].machine;
        let is_datagram = bytes.len() <= DATAGRAM_BYTES_MAX && machine.is_datagram(bytes);
        let loss = match is_datagram {
            true => links.datagram_loss,
            false => links.link_loss,
        };
        if (links.is_cut)(from, to) || (loss > 0.0 && self.rng.random_bool(loss)) {
            return;
        }
        let (delays, pair) = (links.delay.0.0..=links.delay.1.0, from.min(to) as u64);
        let pair = self.seed ^ (pair << 32 | from.max(to) as u64);
        let delay = Span(match is_datagram {
            true => self.rng.random_range(delays),
            false => Xoshiro256PlusPlus::seed_from_u64(pair).random_range(delays),
        });
        let event = Event::Message(from as Place, bytes.clone());
        self.agenda.push(self.free_at(from) + delay, to, event);
    }
}

enum Event {
    Message(Place, Bytes),
    Timer(u64),
}

/// Events by their time, and among equal times in the order in which they were made.
///
/// Only the present slice of time is kept in order, so that the heap stays small however many
/// timers run.
#[derive(Default)]
struct Agenda {
    /// Those up to `slice`.
    soon: BinaryHeap<Due>,
    later: BTreeMap<u64, Vec<Due>>,
    slice: u64,
    events: Vec<Option<(usize, Event)>>,
    free: Vec<usize>,
    serial: u64,
}

/// When an event is due, its serial, and its index in the events of the agenda.
type Due = Reverse<(Time, u64, usize)>;

/// Microseconds of a slice of the agenda.
const SLICE_US: u64 = 1 << 14;

impl Agenda {
    /// Gives the serial of the event.
    fn push(&mut self, at: Time, member: usize, event: Event) -> u64 {
        let index = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[index] = Some((member, event));
        self.serial += 1;
        let entry = Reverse((at, self.serial, index));
        match at.0 / SLICE_US {
            slice if slice <= self.slice => self.soon.push(entry),
            slice => self.later.entry(slice).or_default().push(entry),
        }
        self.serial
    }

    /// The next event, unless it is due after `until`: its time, its serial and its member.
    fn pop(&mut self, until: Time) -> Option<(Time, u64, usize, Event)> {
        if self.soon.is_empty() {
            let (slice, entries) = self.later.pop_first()?;
            self.slice = slice;
            self.soon.extend(entries);
        }
        let Reverse((at, serial, index)) = *self.soon.peek().filter(|next| next.0.0 <= until)?;
        self.soon.pop();
        self.free.push(index);
        let (member, event) = self.events[index].take().expect("an event is due once");
        Some((at, serial, member, event))
    }
}
