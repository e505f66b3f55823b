//! Estimates how fast the use of each stored resource grows, from samples of the last weeks.
//!
//! A one-time import must not look like steady growth. The growth over a span is therefore that of
//! the slowest of three consecutive periods, because a burst that is shorter than one period can
//! affect at most two of them. Periods of a day notice new growth soon, and periods of a week
//! notice loads that pause at weekends. The estimate is the larger of the two.
//!
//! The samples are local to this member, and are only used for warnings. If their file is lost,
//! there is no estimate for three days.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use consortium_application::Reader;
use consortium_util::fs::replace_file;
use serde::{Deserialize, Serialize};

use crate::threads::lock;

/// The file with the samples, in a member's directory.
const FILE: &str = "usage.json";

pub(crate) const DAY_US: u64 = 86_400_000_000;
const SAMPLE_EVERY_US: u64 = DAY_US / 4;
/// The number of samples that are kept, which is enough for three of the longest periods.
const SAMPLES_MAX: usize = 100;
const PERIODS_US: [u64; 2] = [DAY_US, 7 * DAY_US];
const PERIODS_COUNT: usize = 3;

#[derive(Debug, Serialize, Deserialize)]
struct Sample {
    time_us: u64,
    /// The use of each resource by each account, under the keys that [`key`] returns.
    used: BTreeMap<String, u64>,
}

fn key(resource: &str, account: &str) -> String {
    format!("{resource}/{account}")
}

/// The samples of one member, oldest first.
#[derive(Debug)]
pub(crate) struct UsageHistory {
    path: PathBuf,
    samples: Mutex<Vec<Sample>>,
}

impl UsageHistory {
    /// Loads the samples of the member in `dir`, or none if their file is missing or damaged.
    pub(crate) fn open(dir: &Path) -> Self {
        let path = dir.join(FILE);
        let samples = serde_json::from_slice(&fs::read(&path).unwrap_or_default());
        let samples = Mutex::new(samples.unwrap_or_default());
        Self { path, samples }
    }

    /// Takes a sample of `state` if one is due.
    pub(crate) fn observe(&self, now_us: u64, state: &dyn Reader) {
        self.add(now_us, || {
            let mut used = BTreeMap::new();
            for stored in state.usage().resources {
                for (account, amount) in stored.accounts.iter() {
                    used.insert(key(stored.resource.name(), account), *amount);
                }
            }
            used
        });
    }

    fn add(&self, time_us: u64, used: impl FnOnce() -> BTreeMap<String, u64>) {
        let mut samples = lock(&self.samples);
        let is_recent = |sample: &Sample| sample.time_us.abs_diff(time_us) < SAMPLE_EVERY_US;
        if samples.last().is_some_and(is_recent) {
            return;
        }

        // The clock may have been set back.
        samples.retain(|sample| sample.time_us < time_us);
        let used = used();
        samples.push(Sample { time_us, used });
        let excess = samples.len().saturating_sub(SAMPLES_MAX);
        samples.drain(..excess);

        let text = serde_json::to_vec(&*samples).expect("samples should serialize to JSON");
        drop(samples);
        if let Err(error) = replace_file(&self.path, &text) {
            tracing::warn!(%error, "cannot write {FILE}, so a restart resets the estimates");
        }
    }

    /// Returns by how much the use of `resource` by `account` steadily grows in a day, if it is
    /// `used` at `now_us`. Returns `None` if it does not grow, or if there are too few samples.
    pub(crate) fn daily_growth(
        &self,
        resource: &str,
        account: &str,
        now_us: u64,
        used: u64,
    ) -> Option<f64> {
        let samples = lock(&self.samples);
        let key = key(resource, account);
        let slowest = |period_us: u64| {
            let mut end_us = now_us;
            let mut at_end = used;
            let mut slowest = f64::INFINITY;
            for _ in 0..PERIODS_COUNT {
                let latest_us = end_us.checked_sub(period_us)?;
                let start = samples.iter().rfind(|sample| sample.time_us <= latest_us)?;
                let at_start = start.used.get(&key).copied().unwrap_or(0);
                let days = (end_us - start.time_us) as f64 / DAY_US as f64;
                slowest = slowest.min(at_end.saturating_sub(at_start) as f64 / days);
                end_us = start.time_us;
                at_end = at_start;
            }
            Some(slowest)
        };

        let rates = PERIODS_US.into_iter().filter_map(slowest);
        rates.filter(|rate| *rate > 0.0).reduce(f64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_US: u64 = DAY_US / 24;

    /// Returns the estimate at each hour, for a member that restarts daily and whose use grows by
    /// `written` in each hour.
    fn estimates(days: u64, written: fn(u64) -> u64) -> Vec<u64> {
        let dir = tempfile::tempdir().unwrap();
        let (mut history, mut used) = (UsageHistory::open(dir.path()), 0);
        let estimate = |hour: u64| {
            if hour.is_multiple_of(24) {
                history = UsageHistory::open(dir.path());
            }
            used += written(hour);
            history.add(hour * HOUR_US, || [(key("spaces", "bob"), used)].into());
            assert!(lock(&history.samples).len() <= SAMPLES_MAX);
            let growth = history.daily_growth("spaces", "bob", hour * HOUR_US, used);
            growth.map_or(0, |it| it.round() as u64)
        };
        (0..24 * days).map(estimate).collect()
    }

    #[test]
    fn steady_growth_is_estimated_after_three_days() {
        let estimates = estimates(5, |_| 10);
        assert!(estimates[..72].iter().all(|it| *it == 0));
        assert!(estimates[72..].iter().all(|it| *it == 240));
    }

    #[test]
    fn a_burst_of_almost_a_day_does_not_raise_the_estimate() {
        let written = |hour| if (50..73).contains(&hour) { 9_999 } else { 1 };
        assert_eq!(estimates(7, written).into_iter().max(), Some(24));
    }

    #[test]
    fn a_weekly_load_is_estimated_on_every_day_after_three_weeks() {
        let estimates = estimates(29, |hour| if hour % 168 == 30 { 700 } else { 0 });
        let later = &estimates[22 * 24..];
        assert!(later.iter().all(|it| (95..=200).contains(it)), "{later:?}");
    }

    #[test]
    fn samples_from_the_future_are_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let history = UsageHistory::open(dir.path());
        for day in [1, 900, 2, 3] {
            history.add(day * DAY_US, || [(key("spaces", "bob"), day)].into());
        }
        assert_eq!(
            history.daily_growth("spaces", "bob", 4 * DAY_US, 4),
            Some(1.0)
        );
        assert_eq!(lock(&history.samples).len(), 3);
    }
}
