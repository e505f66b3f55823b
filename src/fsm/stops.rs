//! Counts STOP messages, which are requests for a leader change.
//!
//! Only each committee member's latest STOP counts, so a member can retract one. A STOP also
//! expires unless it is retransmitted. Without that, unrelated timeouts at different times would
//! eventually add up to a leader change.

use std::collections::BTreeMap;

use consortium_committee::{Regency, Seat};
use consortium_machine::{Span, Time};

/// The lifetime of a STOP, in retransmission periods.
const LIFE: u64 = 8;

/// The leader term and arrival time of each committee member's latest STOP.
#[derive(Debug)]
pub(super) struct Stops {
    latest: BTreeMap<Seat, (Regency, Time)>,
    life: Span,
}

impl Stops {
    /// Creates a tracker that has seen no STOP messages. `resend` is the interval at which members
    /// retransmit a STOP.
    pub(super) fn new(resend: Span) -> Self {
        Self {
            latest: BTreeMap::new(),
            life: Span(resend.0.saturating_mul(LIFE)),
        }
    }

    /// Records a STOP from the committee member `seat`, replacing that member's previous STOP.
    pub(super) fn record(&mut self, seat: Seat, regency: Regency, now: Time) {
        self.latest.insert(seat, (regency, now));
    }

    /// Returns whether the latest STOP from the member `seat` asked for the given leader term.
    pub(super) fn has_asked(&self, seat: Seat, regency: Regency) -> bool {
        let stop = self.latest.get(&seat);
        stop.is_some_and(|(asked, _)| *asked == regency)
    }

    /// Returns the highest leader term that at least `count` committee members are asking for. A
    /// member asks for a term if it has an unexpired STOP for that term or a later one. The member
    /// `apart` is not counted.
    pub(super) fn wanted_by(&self, count: usize, apart: Option<Seat>, now: Time) -> Regency {
        let mut asked: Vec<Regency> = self
            .latest
            .iter()
            .filter(|(seat, (_, at))| Some(**seat) != apart && now - *at <= self.life)
            .map(|(_, (regency, _))| *regency)
            .collect();

        // In descending order, the first `count` members all ask for at least the term of the last.
        asked.sort_unstable_by(|a, b| b.cmp(a));
        asked.get(count - 1).copied().unwrap_or_default()
    }
}
