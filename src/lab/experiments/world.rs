//! A deterministic discrete-event simulation of overlays, over links with delay, loss and
//! partitions.
//!
//! The simulation does not send the overlays any member lists or link states. Each experiment does
//! that itself, because telling every member about every link would take quadratic time.
//!
//! Invariants:
//! - The same seed produces the same steps. Tested by
//!   `every_experiment_runs_in_the_smallest_world_and_repeats_with_its_seed`.
//! - A timer that is armed again fires only once. Tested by
//!   `a_timer_fires_once_when_it_was_last_armed_for_unless_it_is_cancelled`.
//! - Timers that were armed before a crash never fire after a restart. Enforced by `crash`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use consortium_machine::simulation::{Due, Timeline};
use consortium_machine::{Span, Time};
use consortium_overlays::directory::{Directory, Place};
use consortium_overlays::{DATAGRAM_BYTES_MAX, Notice, Overlay, OverlayInput, OverlayOutput};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use super::Group;

/// The network's delay and loss.
#[derive(Clone, Debug)]
pub(crate) struct Links {
    /// The minimum and maximum message delay. Each datagram gets its own random delay. All messages
    /// on one link get the same delay, so that they arrive in order.
    pub(crate) delay_us: RangeInclusive<u64>,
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
        delay_us: 400..=600,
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
    timeline: Timeline<u64, Message>,
    /// For each stalled member, the time until which its incoming and outgoing messages are
    /// delayed.
    stalled: BTreeMap<usize, Time>,
    outputs: Vec<OverlayOutput>,
    seed: u64,
    rng: Xoshiro256PlusPlus,
}

struct Member<O> {
    machine: O,
    is_up: bool,
}

/// A message in transit.
struct Message {
    from: Place,
    bytes: Bytes,
}

impl<O: Overlay> World<O> {
    /// Creates a simulation at time zero. `make` creates the overlay for each member index.
    pub(crate) fn new(group: &Group, links: Links, seed: u64, make: impl Fn(usize) -> O) -> Self {
        let directory = Arc::clone(group.directory());
        let member = |i| Member {
            machine: make(i),
            is_up: true,
        };
        Self {
            links,
            members: (0..directory.len()).map(member).collect(),
            timeline: Timeline::new(directory.len()),
            directory,
            stalled: BTreeMap::new(),
            outputs: Vec::new(),
            seed,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
        }
    }

    /// Returns the simulated time.
    pub(crate) fn now(&self) -> Time {
        self.timeline.now()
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
        act(
            &mut self.members[member].machine,
            self.timeline.now(),
            &mut outputs,
        );

        for output in &outputs {
            self.carry_out(member, output);
        }
        self.outputs = outputs;
        &self.outputs
    }

    /// Passes an input to a member, performs the resulting actions and returns them.
    pub(crate) fn input(&mut self, member: usize, input: OverlayInput) -> &[OverlayOutput] {
        self.act(member, |machine, now, out| machine.handle(now, input, out))
    }

    /// Passes a notice to a member and performs the resulting actions.
    pub(crate) fn notice(&mut self, member: usize, notice: Notice) {
        self.act(member, |machine, now, out| machine.notice(now, notice, out));
    }

    /// Crashes a member. Its timers stop, and messages to it are lost.
    pub(crate) fn crash(&mut self, member: usize) {
        self.members[member].is_up = false;
        self.timeline.cancel_all(member);
    }

    /// Restarts a member with a new overlay.
    #[cfg(test)]
    pub(crate) fn restart(&mut self, member: usize, machine: O) {
        self.timeline.cancel_all(member);
        self.members[member] = Member {
            machine,
            is_up: true,
        };
    }

    /// Delays a member's messages in both directions until the given time. Its timers still run.
    pub(crate) fn stall_until(&mut self, member: usize, until: Time) {
        self.stalled.insert(member, until);
    }

    /// Processes all events up to the given time, and calls `watch` after each step.
    pub(crate) fn run_until(&mut self, until: Time, mut watch: impl FnMut(Step<'_, O>)) {
        while let Some((member, due)) = self.timeline.pop_until(until) {
            let input = match due {
                Due::Timer(timer) => OverlayInput::Timer(timer),
                Due::Event(_) if !self.members[member].is_up => continue,
                Due::Event(message) if self.stall(member) > Span(0) => {
                    self.timeline.schedule(member, self.stall(member), message);
                    continue;
                }
                Due::Event(Message { from, bytes }) => {
                    let from = self.directory.id(from);
                    OverlayInput::Message { from, bytes }
                }
            };

            self.input(member, input);
            watch(Step {
                now: self.now(),
                member,
                machine: &self.members[member].machine,
                outputs: &self.outputs,
            });
        }

        self.timeline.advance_to(until);
    }

    /// Returns how much longer the messages of `member` are delayed.
    fn stall(&self, member: usize) -> Span {
        let until = self.stalled.get(&member);
        until.map_or(Span(0), |until| *until - self.now())
    }

    fn carry_out(&mut self, member: usize, output: &OverlayOutput) {
        match output {
            OverlayOutput::Send { to, bytes } => {
                let to = self.directory.place(to);
                let to = to.expect("an overlay must send only to members in the member list");
                self.send(member, to as usize, bytes);
            }
            OverlayOutput::Arm { timer, after } => self.timeline.arm(member, *timer, *after),
            OverlayOutput::Cancel(timer) => self.timeline.cancel(member, timer),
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

        let delays = links.delay_us.clone();
        let delay_us = if is_datagram {
            self.rng.random_range(delays)
        } else {
            let pair = (from.min(to) as u64) << 32 | from.max(to) as u64;
            Xoshiro256PlusPlus::seed_from_u64(self.seed ^ pair).random_range(delays)
        };

        let after = Span(self.stall(from).0 + delay_us);
        let message = Message {
            from: from as Place,
            bytes: bytes.clone(),
        };
        self.timeline.schedule(to, after, message);
    }
}
