//! How long answers took lately, and so how long one is waited for.
//!
//! In: round trips of direct probes. Out: their 99th percentile and a tenth.
//! Holds: the last [`KEPT`] count, so one slow answer among them changes nothing.

use std::collections::VecDeque;

use crate::committee::MemberId;
use crate::machine::Span;

/// Round trips that count; the oldest goes first.
const KEPT: usize = 100;
/// Fewer say nothing yet.
const ENOUGH: usize = 10;

/// See the module's head.
#[derive(Debug, Default)]
pub(super) struct RoundTrips {
    /// The first bytes of who answered, and microseconds.
    last: VecDeque<([u8; 4], u32)>,
    percentile: u32,
}

impl RoundTrips {
    pub(super) fn add(&mut self, peer: &MemberId, trip: Span) {
        let trip = u32::try_from(trip.0).unwrap_or(u32::MAX);
        let gone = self.last.len() == KEPT;
        let gone = gone.then(|| self.last.pop_front()).flatten();
        self.last.push_back((head(peer), trip));
        let is_beside = gone.is_some_and(|(_, gone)| gone.max(trip) < self.percentile);
        if !is_beside {
            let keep = |(first, second): (u32, u32), (_, trip): &(_, u32)| {
                (first.max(*trip), second.max(first.min(*trip)))
            };
            let (first, second) = self.last.iter().fold((0, 0), keep);
            let is_full = self.last.len() == KEPT;
            self.percentile = if is_full { second } else { first };
        }
    }

    /// How long to wait for an answer; none until there were enough.
    pub(super) fn timeout(&self) -> Option<Span> {
        (self.last.len() >= ENOUGH).then(|| Span(u64::from(self.percentile) * 11 / 10))
    }

    /// The last round trip to `peer`, if it is among those kept.
    pub(super) fn of(&self, peer: &MemberId) -> Option<Span> {
        let last = self.last.iter().rfind(|(of, _)| *of == head(peer));
        last.map(|(_, trip)| Span((*trip).into()))
    }
}

fn head(id: &MemberId) -> [u8; 4] {
    std::array::from_fn(|i| id.0.as_bytes()[i])
}
