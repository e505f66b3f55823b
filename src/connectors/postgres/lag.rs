//! The interface through which `share` and `apply` report notes, progress and lag.
//!
//! `cli` implements it with progress bars, metrics and reports to the member.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant, SystemTime};

/// The interval at which the lag is measured and table definitions are checked for changes.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The changes that have not reached their destination yet.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Lag {
    /// The number of rows.
    pub rows: u64,
    /// The size of those rows in bytes.
    pub bytes: u64,
    /// The age of the oldest of these changes.
    pub seconds: f64,
    /// For how long the WAL or the ledger has had something that is not processed yet. Unlike the
    /// other fields, this does not depend on what other members say about their tables.
    pub unread: Duration,
}

/// Remembers when a stream was first seen to reach the positions that are not processed yet.
#[derive(Debug, Default)]
pub(super) struct Milestones(VecDeque<(u64, Instant)>);

impl Milestones {
    /// Beyond this number, the newest milestone moves forward, which overestimates the lag.
    const MAX: usize = 4096;

    /// Returns the lag of a reader at `done`, if the stream reaches `end` at the time `now`.
    pub(super) fn lag(&mut self, done: u64, end: u64, now: Instant) -> Duration {
        let is_full = self.0.len() >= Self::MAX;
        match self.0.back_mut() {
            Some((last, _)) if is_full || *last == end => *last = end,
            Some(_) | None => self.0.push_back((end, now)),
        }

        // The WAL can be shorter after a failover.
        self.0.retain(|(position, _)| end.min(*position) > done);
        self.0.front().map_or(Duration::ZERO, |(_, at)| now - *at)
    }
}

/// The state of the tables that `share` follows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sharing {
    /// One line for each selected table that is not shared, or not in full.
    pub problems: Vec<String>,
    /// The number of tables whose rows on the ledger may be out of date until a comparison ends.
    pub comparing_tables: u64,
    /// The number of rows that background comparisons have repaired since the process started.
    pub repaired_rows: u64,
}

/// The state of the copies that `apply` maintains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applying {
    /// The members whose changes cannot be applied, each with the reason and the remedy.
    pub paused: BTreeMap<String, String>,
    /// The number of copies that may be out of date until their owner has finished a comparison.
    pub comparing_tables: u64,
    /// The number of copies whose table is no longer shared.
    pub ended_tables: u64,
}

/// Receives the status of a running `share` or `apply`.
pub trait Report {
    /// Reports something that the operator should know.
    fn note(&self, text: &str);
    /// Reports something that is probably a mistake, but does not fail the health check.
    fn warning(&self, text: &str);
    /// Reports why the work is waiting, or `None` when it begins or tries again.
    fn waits(&self, why: Option<&str>);
    /// Starts a long task of approximately `rows` rows, and ends the previous task.
    fn begin(&self, what: &'static str, rows: u64);
    /// Reports the total number of rows that the current task has processed.
    fn advance(&self, rows: u64);
    /// Ends the current task.
    fn end(&self);
    /// Reports how much WAL the slot retains, and the amount at which it will be lost.
    fn slot(&self, retained_bytes: u64, bytes_max: u64);
    /// Reports a problem with a standby of the source, or `None` if there is none.
    fn standby(&self, _problem: Option<String>) {}
    /// Reports the latest lag measurement.
    fn lag(&self, lag: Lag);
    /// Reports the state of the tables that `share` follows.
    fn sharing(&self, sharing: Sharing);
    /// Reports the state of the copies that `apply` maintains.
    fn applying(&self, applying: Applying);
    /// Reports what needs the operator in the schema `ledger`, with one sentence for each problem.
    fn problems(&self, problems: Vec<String>);
}

/// Returns the seconds since `time`, or 0 if it is in the future.
pub(super) fn age(time: SystemTime) -> f64 {
    time.elapsed().unwrap_or_default().as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_oldest_position_that_is_not_processed() {
        let (mut milestones, start) = (Milestones::default(), Instant::now());
        for (second, done, end, want) in [
            (0, 5, 5, 0),
            (60, 5, 6, 0),
            (70, 5, 8, 10),
            (90, 6, 8, 20),
            (95, 7, 7, 0),
        ] {
            let lag = milestones.lag(done, end, start + Duration::from_secs(second));
            assert_eq!(lag.as_secs(), want, "at {second}");
        }
    }
}
