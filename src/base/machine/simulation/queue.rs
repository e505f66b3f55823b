//! A priority queue of events, ordered by time and then by insertion.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// The length of a time slice. Read as microseconds, it is a little over a typical message delay.
const SLICE: u64 = 1 << 14;

/// An event's time, its serial number and its index in `Queue::events`.
type Key = Reverse<(u64, u64, usize)>;

/// Future events, in a unit of time that the caller chooses.
///
/// The heap holds only the keys of the current time slice, so that it stays in the processor's
/// cache even if 100,000 members have timers running.
pub struct Queue<T> {
    /// The events that are due in or before the time slice `slice`.
    soon: BinaryHeap<Key>,
    later: BTreeMap<u64, Vec<Key>>,
    slice: u64,
    events: Vec<Option<T>>,
    free: Vec<usize>,
    serial: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            soon: BinaryHeap::new(),
            later: BTreeMap::new(),
            slice: 0,
            events: Vec::new(),
            free: Vec::new(),
            serial: 0,
        }
    }
}

impl<T> Queue<T> {
    /// Schedules `event` for the time `at`.
    pub fn push(&mut self, at: u64, event: T) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[index] = Some(event);

        self.serial += 1;
        let key = Reverse((at, self.serial, index));
        match at / SLICE {
            slice if slice <= self.slice => self.soon.push(key),
            slice => self.later.entry(slice).or_default().push(key),
        }
    }

    /// Removes the earliest event and returns it with its time.
    pub fn pop(&mut self) -> Option<(u64, T)> {
        self.pop_until(u64::MAX)
    }

    /// Like [`Queue::pop`], but leaves events that are scheduled after `until` in the queue.
    pub fn pop_until(&mut self, until: u64) -> Option<(u64, T)> {
        if self.soon.is_empty() {
            let (slice, keys) = self.later.pop_first()?;
            self.slice = slice;
            self.soon.extend(keys);
        }

        let Reverse((at, _, index)) = *self.soon.peek()?;
        if at > until {
            return None;
        }

        self.soon.pop();
        self.free.push(index);
        let event = self.events[index].take();
        Some((at, event.expect("a key must refer to a queued event")))
    }
}
