//! The timers of one state machine, ordered by deadline.
//!
//! Each timer has at most one deadline, so arming it again replaces the previous one.

use std::collections::{BTreeMap, BTreeSet};

use consortium_machine::{Span, Time};

/// The set of armed timers.
#[derive(Debug)]
pub(crate) struct Timers<T> {
    deadlines: BTreeMap<T, Time>,
    order: BTreeSet<(Time, T)>,
}

impl<T: Ord + Clone> Timers<T> {
    /// Creates an empty set.
    pub(crate) fn new() -> Self {
        Self {
            deadlines: BTreeMap::new(),
            order: BTreeSet::new(),
        }
    }

    /// Arms `timer` to fire at `now + after`.
    pub(crate) fn arm(&mut self, now: Time, timer: T, after: Span) {
        self.cancel(&timer);

        let deadline = now + after;
        self.order.insert((deadline, timer.clone()));
        self.deadlines.insert(timer, deadline);
    }

    /// Cancels `timer` if it is armed.
    pub(crate) fn cancel(&mut self, timer: &T) {
        if let Some(deadline) = self.deadlines.remove(timer) {
            self.order.remove(&(deadline, timer.clone()));
        }
    }

    /// Returns the earliest deadline.
    pub(crate) fn next(&self) -> Option<Time> {
        self.order.first().map(|(deadline, _)| *deadline)
    }

    /// Removes and returns one timer that has expired at `now`.
    pub(crate) fn due(&mut self, now: Time) -> Option<T> {
        if self.next()? > now {
            return None;
        }

        let (_, timer) = self.order.pop_first()?;
        self.deadlines.remove(&timer);
        Some(timer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_armed_timer_expires_once_and_arming_again_replaces_it() {
        let mut timers = Timers::new();
        timers.arm(Time(0), "a", Span(10));
        timers.arm(Time(0), "b", Span(5));
        timers.arm(Time(1), "a", Span(20));
        assert_eq!(timers.next(), Some(Time(5)));
        assert_eq!(timers.due(Time(10)), Some("b"));
        assert_eq!(timers.due(Time(10)), None);
        timers.arm(Time(10), "c", Span(1));
        timers.cancel(&"c");
        assert_eq!(timers.due(Time(21)), Some("a"));
        assert_eq!(timers.next(), None);
    }
}
