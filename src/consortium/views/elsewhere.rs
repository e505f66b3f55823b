//! Responds to messages from members that are in a different view.
//!
//! If the member is behind us, we send it the certificate that ended its view. If it is ahead, we
//! ask it for blocks. The member sees our response as a message from a different view too, and may
//! respond in turn. To limit this exchange, we back off exponentially for as long as the member
//! stays in the same view.

use std::collections::BTreeMap;

use consortium_committee::{MemberId, ViewId};
use consortium_machine::{Span, Time, To};

use crate::blocks::chain::Chain;
use crate::contract::{Event, Wanted};
use crate::message::Message;
use crate::replica::Out;

/// The initial pause between responses to a member that is in another view. Such a member typically
/// sends many messages in a short time, and one response is enough.
const PAUSE_LEAST: Span = Span::from_ms(250);
/// The pause doubles up to this limit.
const PAUSE_MOST: Span = Span::from_ms(8_000);
/// How many members are asked for blocks per [`PAUSE_LEAST`]. It is low because they all send the
/// same blocks.
const ASKED_MAX: usize = 4;

/// Our last response to one member.
#[derive(Debug)]
struct Answered {
    /// The highest view in which we have seen the member.
    view: ViewId,
    at: Time,
    pause: Span,
}

/// The rate limits for our responses in the current view. The map is bounded, because it contains
/// only peers that are allowed to connect.
#[derive(Debug, Default)]
pub(crate) struct Elsewhere {
    answered: BTreeMap<MemberId, Answered>,
    /// The times of our recent requests for blocks.
    asked: Vec<Time>,
}

impl Elsewhere {
    /// Resets the backoff for a member that has reconnected, because our response may have been
    /// lost.
    pub(crate) fn forget(&mut self, member: &MemberId) {
        self.answered.remove(member);
    }

    /// Returns whether we may respond now to `member`, which is in `view`, and if so records the
    /// response.
    fn answers(&mut self, now: Time, member: MemberId, view: ViewId) -> bool {
        let (view, pause) = match self.answered.get(&member) {
            Some(last) if now - last.at < PAUSE_LEAST => return false,
            Some(last) if view <= last.view && now - last.at < last.pause => return false,
            Some(last) if view <= last.view => (last.view, Span(2 * last.pause.0).min(PAUSE_MOST)),
            Some(_) | None => (view, PAUSE_LEAST),
        };

        let at = now;
        self.answered.insert(member, Answered { view, at, pause });
        true
    }

    /// Returns whether we may request blocks now from `member`, which is in the later `view`, and
    /// if so records the request.
    fn asks(&mut self, now: Time, member: MemberId, view: ViewId) -> bool {
        self.asked.retain(|at| now - *at < PAUSE_LEAST);
        if self.asked.len() >= ASKED_MAX || !self.answers(now, member, view) {
            return false;
        }

        self.asked.push(now);
        true
    }

    /// Handles a message from a member in another view. Normally we request blocks from a member
    /// that is ahead of us. If we have halted, we tell that member instead that we will not vote.
    pub(crate) fn respond(
        &mut self,
        now: Time,
        from: MemberId,
        view: ViewId,
        ours: ViewId,
        chain: &Chain,
        out: &mut Out,
    ) {
        if view < ours {
            if self.answers(now, from, view) {
                let newest = chain.ledger().parts().reconfiguration.height;
                out.emit(Event::Serve(from, Wanted::End(view, newest)));
            }
        } else if chain.has_halted() {
            if self.answers(now, from, view) {
                // If we are on that view's committee, we will never vote in it.
                out.send(To::One(from), Message::Vacant(view));
            }
        } else if view > ours && self.asks(now, from, view) {
            out.send(To::One(from), Message::Request(chain.reach().next()));
        }
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::Digest;

    use super::*;

    fn member(number: u8) -> MemberId {
        MemberId(Digest([number; 32]))
    }

    fn at(ms: u64) -> Time {
        Time(ms * 1_000)
    }

    #[test]
    fn an_echo_ends_at_every_round_trip_below_the_longest_pause() {
        for (round_trip, answers) in [(100, 1), (300, 2), (3_000, 5), (7_999, 6)] {
            let mut elsewhere = Elsewhere::default();
            let comes = |echo: &u64| elsewhere.answers(at(echo * round_trip), member(1), ViewId(1));
            assert_eq!((0..100).take_while(comes).count(), answers, "{round_trip}");
        }
    }

    #[test]
    fn who_stays_behind_is_answered_ever_more_seldom_and_soon_again_once_it_moves() {
        let mut elsewhere = Elsewhere::default();
        let mut answers = |ms, view| elsewhere.answers(at(ms), member(1), ViewId(view));
        let times = (0..=24_000).step_by(250).filter(|ms| answers(*ms, 1));
        let times: Vec<u64> = times.collect();
        assert_eq!(times, [0, 250, 750, 1_750, 3_750, 7_750, 15_750, 23_750]);
        assert!(answers(24_000, 2) && answers(24_250, 2) && !answers(24_500, 2));
        elsewhere.forget(&member(1));
        assert!(elsewhere.answers(at(24_500), member(1), ViewId(2)));
    }

    #[test]
    fn of_a_hundred_that_are_ahead_four_are_asked_at_a_time() {
        let mut elsewhere = Elsewhere::default();
        for (ms, asked) in [(0, 4), (249, 0), (250, 4)] {
            let asks = |number: &u8| elsewhere.asks(at(ms), member(*number), ViewId(2));
            assert_eq!((0..100).filter(asks).count(), asked);
        }
    }
}
