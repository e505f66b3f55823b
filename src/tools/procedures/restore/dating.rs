//! Gives a successor the time at which its predecessor ended.
//!
//! A block is always later than its parent, so the genesis file's time is a lower bound for all of
//! the successor's blocks. It must not come from this machine's clock. If that were slow, inherited
//! versions could be newer than the first block, and a query by height would take them for the
//! successor's own. If it were fast, agreements, ids and history would expire for good.

/// How much later than its predecessor's last block a successor can be dated.
const SPREAD_US: u64 = 1_000_000;
/// A clock that is behind by more than this would make `status --check` warn.
const BEHIND_MAX_US: u64 = 600 * 1_000_000;
/// A running member would not follow its clock further ahead without the operator's confirmation,
/// but a new one has no earlier reading with which to compare it.
const AHEAD_MAX_US: u64 = 60 * 86_400 * 1_000_000;

/// How this machine's clock disagrees with the old ledger's last block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clock {
    Behind,
    FarAhead,
}

/// Returns the time for the genesis file of a successor whose predecessor ended at `end_us`.
pub(super) fn founded_us(end_us: u64, clock_us: u64) -> u64 {
    // The clock only adds a fraction of a second, so that a rehearsal and a later restore with the
    // same founders get different chain ids.
    end_us.saturating_add(clock_us.abs_diff(end_us) % SPREAD_US)
}

impl Clock {
    /// Returns `None` if the clock is plausible.
    pub(super) fn compare(end_us: u64, clock_us: u64) -> Option<Self> {
        if end_us.saturating_sub(clock_us) > BEHIND_MAX_US {
            return Some(Self::Behind);
        }
        (clock_us.saturating_sub(end_us) > AHEAD_MAX_US).then_some(Self::FarAhead)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successor_is_dated_at_the_end_of_its_predecessor_whatever_the_clock_says() {
        let day_us = 86_400 * 1_000_000;
        let end_us = 20_000 * day_us;
        for (clock_us, later_us, verdict) in [
            (0, 0, Some(Clock::Behind)),
            (end_us - day_us - 5, 5, Some(Clock::Behind)),
            (end_us - 5, 5, None),
            (end_us, 0, None),
            (end_us + 30 * day_us + 7, 7, None),
            (end_us + 3650 * day_us + 7, 7, Some(Clock::FarAhead)),
        ] {
            assert_eq!(founded_us(end_us, clock_us), end_us + later_us);
            assert_eq!(Clock::compare(end_us, clock_us), verdict, "{clock_us}");
        }
    }
}
