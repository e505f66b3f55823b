//! The clock, timers and scheduled events of a set of simulated nodes.
//!
//! Invariants:
//! - The clock never goes backwards. Enforced by `advance_to`.
//! - A timer fires at most once, and not before the time for which it was last armed. Tested by
//!   `a_timer_fires_once_when_it_was_last_armed_for_unless_it_is_cancelled`.

use std::collections::BTreeMap;

use super::Queue;
use crate::{Span, Time};

/// Something that happens at a node.
#[derive(Debug, PartialEq, Eq)]
pub enum Due<K, E> {
    /// A timer expired.
    Timer(K),
    /// The time of a scheduled event, such as the arrival of a message, has come.
    Event(E),
}

type Queued<K, E> = Due<(K, u64), E>;

/// Virtual time for nodes that are numbered from 0, with timers of type `K` and events of type `E`.
pub struct Timeline<K, E> {
    now: Time,
    /// A timer is queued with a serial number. It stays in the queue if it is cancelled or armed
    /// again, and is skipped then because `armed` no longer has that number.
    queue: Queue<(usize, Queued<K, E>)>,
    armed: Vec<BTreeMap<K, u64>>,
    serial: u64,
}

impl<K: Clone + Ord, E> Timeline<K, E> {
    /// Creates a timeline for the given number of nodes, at time zero.
    pub fn new(nodes: usize) -> Self {
        Self {
            now: Time(0),
            queue: Queue::default(),
            armed: vec![BTreeMap::new(); nodes],
            serial: 0,
        }
    }

    /// Returns the virtual time.
    pub fn now(&self) -> Time {
        self.now
    }

    /// Moves the clock forward to `time`, unless it is already later.
    pub fn advance_to(&mut self, time: Time) {
        self.now = self.now.max(time);
    }

    /// Schedules `event` at `node` after the delay `after`.
    pub fn schedule(&mut self, node: usize, after: Span, event: E) {
        let at = self.now + after;
        self.queue.push(at.0, (node, Due::Event(event)));
    }

    /// Starts a timer of `node`, replacing any pending timer with the same identity.
    pub fn arm(&mut self, node: usize, timer: K, after: Span) {
        self.serial += 1;
        self.armed[node].insert(timer.clone(), self.serial);

        let at = self.now + after;
        self.queue
            .push(at.0, (node, Due::Timer((timer, self.serial))));
    }

    /// Cancels a timer of `node` if it is pending.
    pub fn cancel(&mut self, node: usize, timer: &K) {
        self.armed[node].remove(timer);
    }

    /// Cancels all timers of `node`, as a crash does.
    pub fn cancel_all(&mut self, node: usize) {
        self.armed[node].clear();
    }

    /// Returns the pending timers of `node`, in order of identity.
    pub fn timers(&self, node: usize) -> impl Iterator<Item = &K> {
        self.armed[node].keys()
    }

    /// Advances the clock to the next timer or event, and returns it with its node.
    pub fn pop(&mut self) -> Option<(usize, Due<K, E>)> {
        self.pop_until(Time(u64::MAX))
    }

    /// Like [`Timeline::pop`], but returns `None` if nothing is due by `until`.
    pub fn pop_until(&mut self, until: Time) -> Option<(usize, Due<K, E>)> {
        loop {
            let (at, (node, due)) = self.queue.pop_until(until.0)?;
            self.advance_to(Time(at));

            match due {
                Due::Event(event) => return Some((node, Due::Event(event))),
                Due::Timer((timer, serial)) if self.armed[node].get(&timer) == Some(&serial) => {
                    self.cancel(node, &timer);
                    return Some((node, Due::Timer(timer)));
                }
                Due::Timer(_) => {}
            }
        }
    }
}
