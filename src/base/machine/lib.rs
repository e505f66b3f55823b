//! The interface between a protocol and the driver that runs it.
//!
//! Every protocol is a deterministic state machine without I/O (the "sans-I/O" style). It receives
//! messages, timer events and commands, and appends the effects that it wants to an [`Outbox`]. The
//! current time is a parameter, and any randomness comes from a seed given at construction. The
//! same code therefore runs on real disks and sockets in `node` and in the deterministic simulator
//! in `sim`.
//!
//! The driver must follow these rules:
//! - It performs the outputs in order.
//! - [`Output::Save`] is a barrier. No later send or event takes effect until the record is
//!   durable, so a member never forgets a vote that another member has seen.
//! - Bulk messages may overtake a save, because they carry data and make no promise. A PROPOSE may
//!   overtake the saves of data, but not those of votes.
//!
//! A timer is identified by what it guards, such as progress in a given regency, so a machine can
//! safely ignore one that fires late.

pub mod business_mutants;
pub mod mutants;
pub mod simulation;

use std::fmt;
use std::ops::{Add, Sub};

/// A monotonic time in microseconds since an epoch that the driver chooses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u64);

/// A duration in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span(pub u64);

impl Span {
    /// Creates a duration of `ms` milliseconds.
    pub const fn from_ms(ms: u64) -> Self {
        Self(ms * 1_000)
    }

    /// Returns the duration in milliseconds, rounded down.
    pub const fn as_ms(self) -> u64 {
        self.0 / 1_000
    }
}

impl Add<Span> for Time {
    type Output = Time;
    fn add(self, span: Span) -> Time {
        Time(self.0.saturating_add(span.0))
    }
}

impl Sub for Time {
    type Output = Span;
    fn sub(self, earlier: Time) -> Span {
        Span(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.as_ms())
    }
}

/// An input to a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input<M: Machine + ?Sized> {
    /// A message from a peer.
    Message {
        /// The sender, as authenticated by the connection.
        from: M::Peer,
        /// The message. If [`Machine::Heard`] is a `Verified` type, its signatures and size limits
        /// have already been checked.
        message: M::Heard,
    },
    /// A timer has fired. The machine ignores it if it is no longer relevant.
    Timer(M::Timer),
    /// A request from the code that drives the machine, or that code's response to an event that
    /// the machine emitted earlier.
    Command(M::Command),
}

/// An effect that a machine requests. The driver performs outputs in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output<M: Machine + ?Sized> {
    /// Append a record to the log. Later sends and events wait until it is durable.
    Save(M::Record),
    /// Send a message. Delivery is not guaranteed.
    Send {
        /// The recipients.
        to: To<M::Peer>,
        /// The message to send.
        message: M::Message,
    },
    /// Start a timer, replacing any pending timer with the same identity.
    Arm {
        /// The identity of the timer.
        timer: M::Timer,
        /// The delay until it fires.
        after: Span,
    },
    /// Cancel a timer if it is pending.
    Cancel(M::Timer),
    /// Report an event to the code that drives the machine, which may respond with a command.
    Emit(M::Event),
}

/// The recipients of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum To<P> {
    /// A single peer.
    One(P),
    /// All other members of the current committee.
    Committee,
    /// All other members, whether or not they are on the committee.
    Members,
}

/// A deterministic protocol state machine that performs no I/O.
pub trait Machine {
    /// The identifier of a peer.
    type Peer: Clone + fmt::Debug + PartialEq + Eq;
    /// A message as it is sent.
    type Message: Clone + fmt::Debug + PartialEq + Eq;
    /// A message as it is received. If this is a `Verified` type, the driver has checked its
    /// signatures and size limits.
    type Heard: Clone + fmt::Debug + PartialEq + Eq;
    /// The identity of a timer.
    type Timer: Clone + fmt::Debug + PartialEq + Eq + Ord;
    /// A request from the code that drives the machine.
    type Command: Clone + fmt::Debug + PartialEq + Eq;
    /// A record for the durable log.
    type Record: Clone + fmt::Debug + PartialEq + Eq;
    /// A notification for the code that drives the machine.
    type Event: Clone + fmt::Debug + PartialEq + Eq;

    /// Processes one input at time `now` and appends the resulting effects to `out`. It never fails
    /// or blocks. Invalid input from a peer is ignored or reported as a fault event.
    fn handle(&mut self, now: Time, input: Input<Self>, out: &mut Outbox<Self>);
}

/// The effects that a machine has requested, in order.
#[derive(Debug)]
pub struct Outbox<M: Machine + ?Sized> {
    outputs: Vec<Output<M>>,
}

impl<M: Machine + ?Sized> Default for Outbox<M> {
    fn default() -> Self {
        Self {
            outputs: Vec::new(),
        }
    }
}

impl<M: Machine + ?Sized> Outbox<M> {
    /// Creates an empty outbox.
    pub fn new() -> Self {
        Self::default()
    }

    /// Requests that `record` be made durable before any later send or event.
    pub fn save(&mut self, record: M::Record) {
        self.outputs.push(Output::Save(record));
    }

    /// Requests that `message` be sent to `to`.
    pub fn send(&mut self, to: To<M::Peer>, message: M::Message) {
        self.outputs.push(Output::Send { to, message });
    }

    /// Requests that `timer` fire after the delay `after`.
    pub fn arm(&mut self, timer: M::Timer, after: Span) {
        self.outputs.push(Output::Arm { timer, after });
    }

    /// Requests that `timer` be cancelled.
    pub fn cancel(&mut self, timer: M::Timer) {
        self.outputs.push(Output::Cancel(timer));
    }

    /// Reports `event` to the code that drives the machine.
    pub fn emit(&mut self, event: M::Event) {
        self.outputs.push(Output::Emit(event));
    }

    /// Removes and returns all outputs, in order.
    pub fn drain(&mut self) -> impl Iterator<Item = Output<M>> + '_ {
        self.outputs.drain(..)
    }

    /// Returns whether there are no outputs.
    pub fn is_empty(&self) -> bool {
        self.outputs.is_empty()
    }

    /// Returns the outputs in order, without removing them.
    pub fn as_slice(&self) -> &[Output<M>] {
        &self.outputs
    }
}
