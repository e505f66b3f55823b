//! A deterministic discrete-event simulation of overlays, over links with delay, loss and
//! partitions.
//!
//! The simulation does not send the overlays any member lists or link states. Each experiment does
//! that itself, because telling every member about every link would take quadratic time.
//!
//! Invariants:
//! - The same seed produces the same steps.
//! - A timer that is armed again fires only once.
//! - Timers that were armed before a crash never fire after a restart.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use bytes::Bytes;
use consortium_machine::{Span, Time};
use consortium_membership::directory::{Directory, Place};
use consortium_membership::{DATAGRAM_BYTES_MAX, Overlay, OverlayInput, OverlayOutput};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::Group;

/// The network's delay and loss.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Links {
    /// The minimum and maximum message delay. Each datagram gets its own random delay. All messages
    /// on one link get the same delay, so that they arrive in order.
    pub(crate) delay: (Span, Span),
    /// The fraction of datagrams that are lost.
    pub(crate) datagram_loss: f64,
    /// The fraction of other messages that are lost.
    pub(crate) link_loss: f64,
    /// Returns whether all messages from the first member to the second are dropped.
    pub(crate) is_cut: fn(usize, usize) -> bool,
}

impl Links {
    /// A local network without loss.
    pub(crate) const LOCAL: Self = Self {
        delay: (Span(400), Span(600)),
        datagram_loss: 0.0,
        link_loss: 0.0,
        is_cut: |_, _| false,
    };
}

/// The result of one input to a member's overlay, as shown to an experiment.
#[derive(Debug)]
pub(crate) struct Step<'a, O> {
    /// The simulated time of the step.
    pub(crate) now: Time,
    /// The index of the member.
    pub(crate) member: usize,
    /// The member's overlay after the step.
    pub(crate) machine: &'a O,
    /// The actions that the overlay requested.
    pub(crate) outputs: &'a [OverlayOutput],
}

/// One overlay per member, and the messages and timers in flight.
pub(crate) struct World<O> {
    /// The network conditions. A change applies to messages sent afterwards.
    pub(crate) links: Links,
    directory: Arc<Directory>,
    members: Vec<Member<O>>,
    now: Time,
    agenda: Agenda,
    /// For each stalled member, the time until which its incoming and outgoing messages are
    /// delayed.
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

/// For each timer, the serial number of its pending event, or 0 if it is not running.
#[derive(Default)]
struct Timers {
    /// Low timer ids are stored inline, because large simulations are dominated by cache misses.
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
    /// Creates a simulation at time zero. `make` creates the overlay for each member index.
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

    /// Returns the simulated time.
    pub(crate) fn now(&self) -> Time {
        self.now
    }

    /// Returns a member's overlay.
    pub(crate) fn machine(&self, member: usize) -> &O {
        &self.members[member].machine
    }

    /// Returns the simulation's random number generator, for use by experiments.
    pub(crate) fn rng(&mut self) -> &mut Xoshiro256PlusPlus {
        &mut self.rng
    }

    /// Calls `act` on a member's overlay, performs the resulting actions and returns them.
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

    /// Passes an input to a member, performs the resulting actions and returns them.
    pub(crate) fn tell(&mut self, member: usize, input: OverlayInput) -> &[OverlayOutput] {
        self.act(member, |machine, now, out| machine.handle(now, input, out))
    }

    /// Crashes a member. Its timers stop, and messages to it are lost.
    pub(crate) fn crash(&mut self, member: usize) {
        self.members[member].is_up = false;
        self.members[member].timers = Timers::default();
    }

    /// Restarts a member with a new overlay.
    #[cfg(test)]
    pub(crate) fn restart(&mut self, member: usize, machine: O) {
        self.members[member] = Member {
            machine,
            is_up: true,
            timers: Timers::default(),
        };
    }

    /// Delays a member's incoming and outgoing messages until `until`. Its timers keep running.
    pub(crate) fn hold(&mut self, member: usize, until: Time) {
        self.held.insert(member, until);
    }

    /// Processes all events up to `until`, and calls `watch` after each step.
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

    /// Converts an event whose time has come into an overlay input. Returns `None` if the event is
    /// stale, lost or postponed.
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
                let to = to.expect("an overlay must send only to members in the member list");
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
        let loss = if is_datagram {
            links.datagram_loss
        } else {
            links.link_loss
        };
        if (links.is_cut)(from, to) || (loss > 0.0 && self.rng.random_bool(loss)) {
            return;
        }
        let (delays, pair) = (links.delay.0.0..=links.delay.1.0, from.min(to) as u64);
        let pair = self.seed ^ (pair << 32 | from.max(to) as u64);
        let delay = Span(if is_datagram {
            self.rng.random_range(delays)
        } else {
            Xoshiro256PlusPlus::seed_from_u64(pair).random_range(delays)
        });
        let event = Event::Message(from as Place, bytes.clone());
        self.agenda.push(self.free_at(from) + delay, to, event);
    }
}

enum Event {
    Message(Place, Bytes),
    Timer(u64),
}

/// The event queue, ordered by time and then by insertion.
///
/// Only the current time slice is kept in a heap, so that the heap stays small however many timers
/// are running.
#[derive(Default)]
struct Agenda {
    /// The events that are due in or before the current time slice.
    soon: BinaryHeap<Due>,
    later: BTreeMap<u64, Vec<Due>>,
    slice: u64,
    events: Vec<Option<(usize, Event)>>,
    free: Vec<usize>,
    serial: u64,
}

/// An event's time, serial number and index in `events`.
type Due = Reverse<(Time, u64, usize)>;

/// The length of a time slice.
const SLICE_US: u64 = 1 << 14;

impl Agenda {
    /// Schedules an event and returns its serial number.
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

    /// Removes the next event unless it is scheduled after `until`, and returns it with its time,
    /// serial number and member.
    fn pop(&mut self, until: Time) -> Option<(Time, u64, usize, Event)> {
        if self.soon.is_empty() {
            let (slice, entries) = self.later.pop_first()?;
            self.slice = slice;
            self.soon.extend(entries);
        }
        let Reverse((at, serial, index)) = *self.soon.peek().filter(|next| next.0.0 <= until)?;
        self.soon.pop();
        self.free.push(index);
        let (member, event) = self.events[index]
            .take()
            .expect("a queued event must be taken only once");
        Some((at, serial, member, event))
    }
}
