//! When a leader closes a block: at once, or once more has gathered where blocks queue up.
//!
//! In: what is proposed and answered, and when. Out: how long the next block gathers.
//! Holds: a block waits only where the ones before it spent their time in queues, or were quick and
//! served several clients, so that fewer and larger ones are made where each of them keeps
//! processors or disks busy, and not where the time goes to links; on a quiet ledger no transaction
//! waits.
//! Elsewhere: what goes into a block (`pool`), when a height may be proposed (`fsm`).

use std::collections::BTreeMap;

use crate::committee::Height;
use crate::consortium::lap_times::LapTimes;
use crate::machine::{Span, Time};

/// With so many bytes a block is closed at once: what each block costs is little beside them.
pub(crate) const BLOCK_BYTES_GOAL: usize = 512 << 10;
/// A block waits no longer for the one before it, which is about ten times what it costs to make.
const PAUSE_MAX: Span = Span::from_ms(100);
/// Nor for clients that were answered just now and have something new.
const RETURN_MAX: Span = Span::from_ms(10);
/// A block with more bytes is taken to serve several clients.
const CROWD_BYTES: usize = 2048;
/// A block that is answered within this time spent little of it on links.
const QUICK: Span = Span::from_ms(50);

/// How fast our own proposals are answered: certified, or applied where they have no seal.
#[derive(Debug, Default)]
pub(crate) struct Pacing {
    /// Proposals without an answer, and when each was made; bounded by the heights that may be
    /// open.
    open: BTreeMap<Height, Time>,
    /// When the last one was made, and how many bytes of batches it has.
    made: (Time, usize),
    /// When the last answer came, and how many bytes waited then.
    answered: (Time, usize),
    laps: LapTimes,
}

impl Pacing {
    /// We proposed a block with so many bytes of batches.
    pub(crate) fn proposed(&mut self, height: Height, bytes: usize, now: Time) {
        self.open.insert(height, now);
        self.made = (now, bytes);
    }

    /// Everything up to `height` is answered, while `ready` bytes wait.
    pub(crate) fn answered(&mut self, height: Height, ready: usize, now: Time) {
        let later = self.open.split_off(&height.next());
        let answered = std::mem::replace(&mut self.open, later);
        if let Some((_, since)) = answered.last_key_value() {
            self.laps.note(now - *since, now);
            self.answered = (now, ready);
        }
    }

    /// How long the next block still gathers where `ready` bytes wait, `most` at most.
    pub(crate) fn rest(&self, now: Time, ready: usize, most: Span) -> Span {
        let (made, bytes) = self.made;
        let is_queued = self.laps.queued().0 > self.laps.last().0 / 3;
        let (answered, waited) = self.answered;
        let is_crowded =
            self.laps.last() < QUICK && self.laps.last() > Span(0) && bytes > CROWD_BYTES;
        let until = match self.open.is_empty() {
            _ if !is_queued && !is_crowded => return Span(0),
            false => made + PAUSE_MAX.min(most),
            // Those who were answered and those who waited meanwhile share the next block.
            true if is_crowded && waited > 0 && ready < (bytes + waited) / 8 * 7 => {
                answered + Span(self.laps.last().0 / 2).min(most)
            }
            // Whoever waited for the last block comes again.
            true if is_queued && ready < bytes => {
                let returns = Span(self.laps.last().0 / 4);
                answered + returns.min(RETURN_MAX).min(most)
            }
            true => return Span(0),
        };
        Span(until.0.saturating_sub(now.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOST: Span = Span::from_ms(1_000);

    fn at(ms: u64) -> Time {
        Time(ms * 1_000)
    }

    /// A leader whose first two blocks, of 900 bytes each, took so many milliseconds.
    fn paced(first: u64, second: u64) -> Pacing {
        let mut pacing = Pacing::default();
        pacing.proposed(Height(1), 900, at(0));
        pacing.answered(Height(1), 0, at(first));
        pacing.proposed(Height(2), 900, at(1_000));
        pacing.answered(Height(2), 0, at(1_000 + second));
        pacing
    }

    #[test]
    fn a_block_goes_at_once_where_nothing_queues() {
        assert_eq!(Pacing::default().rest(at(0), 1, MOST), Span(0));
        let mut far = paced(200, 210);
        assert_eq!(far.rest(at(1_210), 1, MOST), Span(0));
        far.proposed(Height(3), 900, at(1_210));
        assert_eq!(far.rest(at(1_211), 1, MOST), Span(0), "nor for the other");
    }

    #[test]
    fn behind_a_quick_block_two_crowds_become_one() {
        // (lap in ms, bytes that waited at the answer, bytes now, wait in ms)
        for (lap, waited, ready, wait) in [
            (20, 8_000, 8_000, 10),
            (20, 8_000, 14_000, 0),
            (20, 0, 100, 0),
            (200, 8_000, 8_000, 0),
        ] {
            let mut pacing = Pacing::default();
            pacing.proposed(Height(1), 8_000, at(0));
            pacing.answered(Height(1), waited, at(lap));
            let rest = pacing.rest(at(lap), ready, MOST);
            assert_eq!(
                rest,
                Span::from_ms(wait),
                "{lap} ms, {waited} and {ready} bytes"
            );
        }
    }

    #[test]
    fn where_blocks_queue_up_one_waits_for_the_last_and_for_those_who_come_again() {
        let mut pacing = paced(10, 40);
        assert_eq!(pacing.rest(at(1_040), 900, MOST), Span(0), "all are back");
        assert_eq!(pacing.rest(at(1_040), 1, MOST), Span::from_ms(10));
        assert_eq!(pacing.rest(at(1_050), 1, MOST), Span(0));
        pacing.proposed(Height(3), 900, at(1_050));
        assert_eq!(pacing.rest(at(1_060), 5_000, MOST), Span::from_ms(90));
        assert_eq!(
            pacing.rest(at(1_060), 5_000, Span::from_ms(20)),
            Span::from_ms(10)
        );
        assert_eq!(pacing.rest(at(1_150), 1, MOST), Span(0));
    }
}
