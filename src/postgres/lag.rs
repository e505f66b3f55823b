//! What `share` and `apply` tell while they run: notes, progress, and how far they are behind.
//!
//! Source: `docs/use/postgres.md`. In: counts. Out: calls of a [`Report`].
//! Elsewhere: bars, metrics and the file that `status` reads (`cli`).

use std::time::{Duration, SystemTime};

/// So often lag is measured, and the tables' definitions are looked at.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What is on one side and not yet on the other.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Lag {
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    /// The age of the oldest of it.
    pub(crate) seconds: f64,
}

/// Who hears of the work.
pub(crate) trait Report {
    /// Something that a person should know.
    fn note(&self, text: &str);
    /// What the work waits for; none once it goes on.
    fn waits(&self, why: Option<&str>);
    /// A long act begins, of about so many rows; the one before is over.
    fn begin(&self, what: &'static str, rows: u64);
    /// So many of them are done.
    fn advance(&self, rows: u64);
    /// The long act is over.
    fn end(&self);
    /// What was just measured.
    fn lag(&self, lag: Lag);
}

/// Seconds since `time`; 0 where that is to come.
pub(super) fn age(time: SystemTime) -> f64 {
    time.elapsed().unwrap_or_default().as_secs_f64()
}
