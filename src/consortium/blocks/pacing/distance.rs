//! Decides how often the leader proposes if the members are far apart.
//!
//! A decision takes three message delays, so a transaction that waits for the previous decision
//! loses one and a half on average. Heights are independent, and the leader can instead propose at
//! even intervals. Proposing for each transaction would be worse, because a burst would fill the
//! window, and everything after it would wait for a decision again.
//!
//! More blocks help only if members mostly wait for the network. A block's latency cannot tell a
//! long link from a slow disk or a busy processor, so the distance comes from the network's pings.
//!
//! A faulty member can respond to pings early or late, but the estimate is the round trip that
//! completes a quorum. Whatever that estimate is, the interval follows the real latency of blocks,
//! and the leader never waits longer than for the previous decision.

use consortium_machine::Span;

/// Members count as distant from this round trip on. Within a site or between the zones of one
/// region it is much shorter, and a block's syncs take about as long as its messages.
const DISTANT: Span = Span::from_ms(8);
/// A block needs two round trips. If it takes more than this many, the members spend more time on
/// their own work than on the network, and further blocks would only add to that work.
const ROUND_TRIPS_MAX: u64 = 4;
/// How many blocks are proposed during the latency of one. A transaction then waits for a third of
/// a message delay on average.
const BLOCKS_PER_LAP: u64 = 6;
/// The shortest interval, so that [`EXPIRY_BLOCKS_MIN`] last for a client's usual timeout of 30 s.
const INTERVAL_MIN: Span = Span::from_ms(10);
/// The shortest expiry that clients choose by default. A ledger that allows less cannot afford
/// additional blocks.
pub(crate) const EXPIRY_BLOCKS_MIN: u32 = 3_000;
/// Each block's latency has a weight of one in this many in the average.
const SMOOTHING: u64 = 8;

/// The network's share in the latency of blocks.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Distance {
    /// The round trip to the peer that completes a quorum, or zero if it is unknown.
    round_trip: Span,
    /// The moving average of the latency of blocks.
    usual_lap: Option<Span>,
}

impl Distance {
    /// Records the round trips to the other committee members, of which a quorum needs `needed`.
    pub(super) fn set_round_trips(&mut self, mut round_trips: Vec<Span>, needed: usize) {
        round_trips.sort_unstable();
        self.round_trip = match round_trips.get(..needed) {
            Some([.., farthest]) => *farthest,
            Some([]) | None => Span(0),
        };
    }

    /// Records the latency of a block.
    pub(super) fn note_lap(&mut self, lap: Span) {
        // One long stall must be forgotten within a few blocks.
        let lap_us = lap.0.min(2 * ROUND_TRIPS_MAX * self.round_trip.0);
        let usual_us = self.usual_lap.map_or(lap_us, |usual| usual.0);
        let usual = Span(((SMOOTHING - 1) * usual_us + lap_us) / SMOOTHING);
        self.usual_lap = self.is_distant().then_some(usual);
    }

    pub(super) fn is_distant(&self) -> bool {
        self.round_trip >= DISTANT
    }

    /// Returns the time that a block's PROPOSE, WRITE, ACCEPT and PERSIST spend on the network.
    pub(super) fn network_lap(&self) -> Span {
        Span(2 * self.round_trip.0)
    }

    /// Returns the time between proposals, of which `undecided_max` may be undecided at once.
    /// Returns `None` unless blocks mostly wait for the network.
    pub(super) fn interval(&self, undecided_max: u64) -> Option<Span> {
        let lap = self.usual_lap?;
        if !self.is_distant() || lap.0 > ROUND_TRIPS_MAX * self.round_trip.0 {
            return None;
        }

        let blocks = BLOCKS_PER_LAP.min(undecided_max);
        Some(Span(lap.0 / blocks).max(INTERVAL_MIN))
    }
}
