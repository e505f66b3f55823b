//! Decides when to leave a silent stream for a member that reports having the next event.
//!
//! A large event can take seconds to arrive, and each switch starts its transfer again. A stream
//! therefore gets as much time as all those before it, so that the time doubles with each switch.
//! That time is counted for each member from its own first report, because a faulty member can
//! report an event long before there is one.
//!
//! Invariants:
//! - The members take turns, so a faulty one cannot keep a slow event from arriving. Tested by
//!   `an_event_that_takes_seconds_to_arrive_is_delivered`.
//! - A member's first report causes a switch to it at once. Tested by
//!   `false_reports_on_an_idle_ledger_do_not_delay_the_next_event`.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The longest turn, which is enough for the largest event on a link of 3 Mbit/s.
const TURN_MAX: Duration = Duration::from_secs(25);

/// The members that have reported the next event, in the order of their turns.
#[derive(Default)]
pub(super) struct Offers(VecDeque<Offer>);

struct Offer {
    member: usize,
    since: Instant,
}

impl Offers {
    /// Notes that `member` reports the next event. If the stream that was `opened` has had its
    /// time, returns the member whose turn is next.
    pub(super) fn on_report(&mut self, member: usize, opened: Instant) -> Option<usize> {
        let Some(offer) = self.0.iter().find(|offer| offer.member == member) else {
            let since = Instant::now();
            self.0.push_back(Offer { member, since });
            return Some(member);
        };

        let turn = opened.saturating_duration_since(offer.since);
        if opened.elapsed() < turn.min(TURN_MAX) {
            return None;
        }

        self.0.rotate_left(1);
        self.0.back().map(|offer| offer.member)
    }
}
