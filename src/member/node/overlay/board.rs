//! Shares the overlay's state and the received user events with other threads.
//!
//! The replica's thread publishes a recent copy here, so readers never wait for it. The board also
//! remembers the operator's recent signed commands (*orders*), so that a replayed one is not
//! executed twice.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use consortium_committee::MemberId;
use consortium_crypto::Signature;
use consortium_machine::{Span, Time};
use consortium_membership::{Accusation, Liveness};
use consortium_overlays::{Offers, Overlay, OverlayReport, OverlayStats, PeerReport, UserEvent};

use crate::threads::lock;

/// The maximum number of retained user events. The oldest are dropped first.
const EVENTS_MAX: usize = 512;
/// An operator's signed command is accepted only if its timestamp is within this distance of our
/// clock.
pub(crate) const ORDER_LASTS: Span = Span::from_ms(60_000);
/// The maximum number of operator commands that are remembered to detect replays. Further ones are
/// rejected as busy.
const ORDERS_MAX: usize = 1_024;

/// A copy of the overlay's state at one moment.
#[derive(Debug, Default)]
pub(crate) struct OverlayState {
    pub(crate) name: &'static str,
    pub(crate) offers: Offers,
    pub(crate) stats: OverlayStats,
    pub(crate) report: OverlayReport,
    /// The peers for which the overlay has state.
    pub(crate) peers: BTreeMap<MemberId, (PeerReport, Vec<Accusation>)>,
}

impl OverlayState {
    /// Captures the state of `overlay` and of the peers in `ids`.
    pub(crate) fn at<'a>(overlay: &dyn Overlay, ids: impl Iterator<Item = &'a MemberId>) -> Self {
        let of = |id: &MemberId| Some((*id, (overlay.peer(id)?, overlay.accusations(id))));
        Self {
            name: overlay.name(),
            offers: overlay.offers(),
            stats: overlay.stats(),
            report: overlay.report(),
            peers: ids.filter_map(of).collect(),
        }
    }

    /// Returns the number of peers in each liveness state, omitting zero counts.
    pub(crate) fn states(&self) -> Vec<(&'static str, u64)> {
        let count = |state: &Liveness| {
            let peers = self.peers.values();
            let count = peers.filter(|(peer, _)| peer.liveness == *state).count();
            (state.name(), count as u64)
        };
        let counts = Liveness::ALL.iter().map(count);
        counts.filter(|(_, count)| *count > 0).collect()
    }

    /// Returns the overlay's message counters with their names.
    pub(crate) fn messages(&self) -> [(&'static str, u64); 5] {
        [
            ("sent", self.stats.sent),
            ("delivered", self.stats.delivered),
            ("repeated", self.stats.repeated),
            ("dropped", self.stats.dropped),
            ("refused", self.stats.refused),
        ]
    }
}

/// A received user event (an operator's broadcast message), with its sender and a number that
/// counts the events since startup.
pub(crate) type Heard = (u64, MemberId, UserEvent);

/// The outcome of an operator's command whose signature is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// The command was new, and has been executed.
    Fresh,
    /// The command was executed before.
    Repeated,
    /// The command's timestamp is too far from our clock, or is from before this process started,
    /// so we cannot rule out a replay.
    Untimely,
    /// The command was not executed, because the table of recent commands or the work queue is
    /// full.
    Busy,
}

/// The overlay's published state, the user events and the operator's recent commands.
#[derive(Debug)]
pub(crate) struct Board {
    published: Mutex<Arc<OverlayState>>,
    started: Time,
    events: Mutex<VecDeque<Heard>>,
    /// The earliest acceptable timestamp, and the operator's commands that were executed since
    /// then.
    orders: Mutex<(Time, BTreeSet<(Time, Signature)>)>,
}

impl Board {
    /// Creates the shared overlay state of a member that starts at the wall clock time `now`.
    pub(crate) fn new(published: OverlayState, now: Time) -> Self {
        Self {
            published: Mutex::new(Arc::new(published)),
            started: now,
            events: Mutex::default(),
            orders: Mutex::new((now, BTreeSet::new())),
        }
    }

    pub(crate) fn publish(&self, published: OverlayState) {
        *lock(&self.published) = Arc::new(published);
    }

    pub(crate) fn published(&self) -> Arc<OverlayState> {
        Arc::clone(&lock(&self.published))
    }

    /// Records a user event, unless it predates our start. Neighbours resend old events to a member
    /// that has restarted.
    pub(crate) fn record_event(&self, origin: MemberId, event: UserEvent) {
        if event.time_us() < self.started.0 {
            return;
        }

        let mut events = lock(&self.events);
        let number = events.back().map_or(0, |(last, ..)| last + 1);
        if events.len() == EVENTS_MAX {
            events.pop_front();
        }
        events.push_back((number, origin, event));
    }

    /// Returns the retained events from number `from` on, and the number of the next event.
    pub(crate) fn events(&self, from: u64) -> (Vec<Heard>, u64) {
        let events = lock(&self.events);
        let since = events.iter().filter(|(number, ..)| *number >= from);
        let next = events.back().map_or(0, |(last, ..)| last + 1);
        (since.cloned().collect(), next)
    }

    /// Checks the timestamp of an operator's command against the wall clock time `now`. Runs a new
    /// command with the closure `carry_out`, and remembers it if the closure returns true.
    pub(crate) fn order(
        &self,
        now: Time,
        time: Time,
        signature: Signature,
        carry_out: impl FnOnce() -> bool,
    ) -> Order {
        let (earliest, orders) = &mut *lock(&self.orders);
        // The earliest acceptable timestamp never decreases, even if the clock is set back.
        // Otherwise an old command that we no longer remember could be replayed.
        *earliest = Time(now.0.saturating_sub(ORDER_LASTS.0)).max(*earliest);
        orders.retain(|(time, _)| time >= earliest);

        if time < *earliest || time > now + ORDER_LASTS {
            Order::Untimely
        } else if orders.contains(&(time, signature)) {
            Order::Repeated
        } else if orders.len() < ORDERS_MAX && carry_out() {
            orders.insert((time, signature));
            Order::Fresh
        } else {
            Order::Busy
        }
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::Digest;

    use super::*;

    #[test]
    fn an_order_is_carried_out_once_and_only_near_its_time() {
        let second = |count: u64| Time(count * 1_000_000);
        let board = Board::new(OverlayState::default(), second(100));
        let signature = Signature([0; 64]);
        for (now, time, has_room, judged) in [
            (101, 99, true, Order::Untimely),
            (101, 162, true, Order::Untimely),
            (101, 101, false, Order::Busy),
            (101, 101, true, Order::Fresh),
            (161, 101, true, Order::Repeated),
            (162, 101, true, Order::Untimely),
            (101, 101, true, Order::Untimely),
        ] {
            assert_eq!(
                board.order(second(now), second(time), signature, || has_room),
                judged
            );
        }
        let time = |number| Time(second(200).0 + number);
        let taken = |number: &u64| {
            board.order(second(200), time(*number), signature, || true) == Order::Fresh
        };
        assert_eq!((0..1_100).filter(taken).count(), ORDERS_MAX);
    }

    #[test]
    fn an_event_of_before_the_start_does_not_come_again() {
        let board = Board::new(OverlayState::default(), Time(5));
        for time in [4, 5] {
            let event = UserEvent::new(time, "deploy".into(), String::new());
            board.record_event(MemberId(Digest::ZERO), event.expect("it fits"));
        }
        let (events, _) = board.events(0);
        assert_eq!((events.len(), events[0].2.time_us()), (1, 5));
    }

    #[test]
    fn the_newest_events_are_kept_under_their_numbers() {
        let board = Board::new(OverlayState::default(), Time(0));
        for time in 0..600 {
            let event = UserEvent::new(time, "deploy".into(), String::new());
            board.record_event(MemberId(Digest::ZERO), event.expect("it fits"));
        }
        let (events, next) = board.events(0);
        assert_eq!((events.len(), events[0].0, next), (512, 88, 600));
        assert_eq!(board.events(599).0[0].2.time_us(), 599);
    }
}
