//! Derives the probe timeout from recent round-trip times.
//!
//! The timeout is the 99th percentile of the last [`KEPT`] direct probes plus 10%, so a single slow
//! response does not change it.

use std::collections::VecDeque;

use consortium_committee::MemberId;
use consortium_machine::Span;

/// The number of samples in the sliding window.
const KEPT: usize = 100;
/// The minimum number of samples needed for an estimate.
const ENOUGH: usize = 10;

/// A sliding window of round-trip times.
#[derive(Debug, Default)]
pub(super) struct RoundTrips {
    /// For each sample, the first bytes of the peer's id and the time in microseconds.
    last: VecDeque<([u8; 4], u32)>,
    percentile: u32,
}

impl RoundTrips {
    pub(super) fn add(&mut self, peer: &MemberId, trip: Span) {
        let trip = u32::try_from(trip.0).unwrap_or(u32::MAX);
        let evicted = if self.last.len() == KEPT {
            self.last.pop_front()
        } else {
            None
        };
        self.last.push_back((head(peer), trip));

        // The percentile stays the same if the old and the new sample are both below it.
        if evicted.is_some_and(|(_, evicted)| evicted.max(trip) < self.percentile) {
            return;
        }

        let mut longest = 0;
        let mut second_longest = 0;
        for &(_, trip) in &self.last {
            second_longest = second_longest.max(longest.min(trip));
            longest = longest.max(trip);
        }
        let is_full = self.last.len() == KEPT;
        self.percentile = if is_full { second_longest } else { longest };
    }

    /// Returns the timeout, or `None` if there are too few samples.
    pub(super) fn timeout(&self) -> Option<Span> {
        (self.last.len() >= ENOUGH).then(|| Span(u64::from(self.percentile) * 11 / 10))
    }

    /// Returns the latest round-trip time to `peer`, if the window contains one.
    pub(super) fn of(&self, peer: &MemberId) -> Option<Span> {
        let last = self.last.iter().rfind(|(of, _)| *of == head(peer));
        last.map(|(_, trip)| Span((*trip).into()))
    }
}

fn head(id: &MemberId) -> [u8; 4] {
    std::array::from_fn(|i| id.0.as_bytes()[i])
}
