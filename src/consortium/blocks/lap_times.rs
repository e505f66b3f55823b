//! Estimates queueing delay from the durations of a repeated operation. Each duration is called a
//! *lap*.
//!
//! We assume that the fastest recent lap involved no queueing. Any extra time in another lap counts
//! as queueing delay. The recorded minimum is slowly raised, so that a permanently slower network
//! is not mistaken for a queue forever. When the queueing delay is high, the leader builds larger
//! blocks.

use consortium_machine::{Span, Time};

/// The interval, in microseconds, after which the recorded minimum lap time is raised by 1%. The
/// minimum therefore doubles in about 70 intervals.
const FORGOTTEN_US: u64 = 1_000_000;
/// The maximum number of 1% increases that are applied to the minimum lap time after a long pause.
/// After that many, the old minimum is irrelevant anyway.
const STEPS_MAX: u64 = 2_000;

/// The latest duration of a repeated operation (a *lap*), and the shortest recent duration.
#[derive(Clone, Debug, Default)]
pub(super) struct LapTimes {
    last: Span,
    /// The shortest recent duration, and a timestamp. The duration is raised by 1% at regular
    /// intervals, and the timestamp records up to when that has been done.
    fastest: Option<(Span, Time)>,
}

impl LapTimes {
    /// Records a lap that ended at `now`.
    pub(super) fn note(&mut self, took: Span, now: Time) {
        self.last = took;

        let (mut fastest, mut at) = self.fastest.unwrap_or((took, now));
        let steps = (now - at).0 / FORGOTTEN_US;
        for _ in 0..steps.min(STEPS_MAX) {
            fastest.0 = fastest.0.saturating_add(fastest.0 / 100 + 1);
        }
        at = at + Span(steps * FORGOTTEN_US);

        self.fastest = Some((fastest.min(took), at));
    }

    /// Returns the duration of the last lap.
    pub(super) fn last(&self) -> Span {
        self.last
    }

    /// Returns the shortest recent duration, or zero before the first lap.
    pub(super) fn fastest(&self) -> Span {
        self.fastest.map_or(Span(0), |(fastest, _)| fastest)
    }

    /// Returns the estimated queueing delay of the last lap.
    pub(super) fn queued(&self) -> Span {
        Span(self.last.0.saturating_sub(self.fastest().0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What was queued of the last of these laps, in milliseconds, one behind the other.
    fn queued(laps_ms: impl IntoIterator<Item = u64>) -> u64 {
        let (mut times, mut now) = (LapTimes::default(), Time(0));
        for lap in laps_ms {
            now = now + Span::from_ms(lap);
            times.note(Span::from_ms(lap), now);
        }
        times.queued().as_ms()
    }

    #[test]
    fn what_a_lap_takes_beyond_the_fastest_was_spent_in_queues() {
        assert_eq!(queued([]), 0);
        assert_eq!(queued([10]), 0);
        assert_eq!(queued([200, 200, 200]), 0, "links are slow, nothing queues");
        assert_eq!(queued([10, 10, 40]), 30);
        assert_eq!(queued([40, 10]), 0);
    }

    #[test]
    fn links_that_became_slow_are_no_queue_for_ever() {
        let after = |laps| queued(std::iter::once(5).chain(std::iter::repeat_n(100, laps)));
        assert_eq!(after(5), 95);
        assert_eq!(after(3_100), 0, "five minutes for twenty times as long");
    }
}
