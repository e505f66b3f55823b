//! The running sum of one private total, which can be asked for any time that it has counted.
//!
//! A total that has a record in breach gives no figure, and takes no write but a correction. Other
//! writes can still reach the ledger, and readers must agree on them. For that purpose, such a
//! record counts with its last sound version. If it did not count at all, a writer could make room
//! under a limit by spoiling an invoice that has been paid.
//!
//! Invariants:
//! - The sum at any time equals a recount of the records at that time. Tested by
//!   `a_running_sum_equals_a_recount_at_every_time`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::seen::Seen;

/// A figure in its smallest units, or what a rule sees in its place.
pub(super) type Amount = Result<i128, Seen>;

/// How a record in dispute counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    /// It does not, because the total is to be shown or built on.
    Use,
    /// A reader checks a write that was made in spite of the dispute.
    Check,
    /// Disputes must not keep each other from being corrected.
    Correction,
}

/// What one version of a record adds to a total.
#[derive(Clone)]
pub(super) enum Share {
    Sound(i128),
    Doubtful(Arc<Doubt>),
}

/// The amounts of a version that is in dispute or cannot be read, one for each [`Purpose`].
pub(super) struct Doubt {
    pub(super) used: Amount,
    pub(super) checked: Amount,
    pub(super) corrected: Amount,
}

/// The amounts that some writes give to their records.
#[derive(Clone, Default)]
pub(super) struct Changes {
    pub(super) amounts: BTreeMap<Bytes, Amount>,
    /// The records that are known to be new, which spares a request for their earlier amounts.
    pub(super) created: BTreeSet<Bytes>,
}

/// The writes of one block.
pub(super) struct Step {
    /// The number of versions before them.
    pub(super) from: usize,
    pub(super) time_us: u64,
    pub(super) shares: Vec<(Bytes, Share)>,
    /// What those of their records that are new to the tally have added to its starting sum.
    pub(super) inherited: i128,
}

#[derive(Clone, Default)]
pub(super) struct Tally {
    counted: usize,
    start: i128,
    /// The sum of the sound shares after each block.
    sums: Vec<(u64, i128)>,
    /// The shares of each record, with the times of their versions.
    shares: BTreeMap<Bytes, Vec<(u64, Share)>>,
    /// The records that have ever had a doubtful share.
    doubtful: BTreeSet<Bytes>,
}

impl Doubt {
    fn amount(&self, purpose: Purpose) -> Amount {
        match purpose {
            Purpose::Use => self.used.clone(),
            Purpose::Check => self.checked.clone(),
            Purpose::Correction => self.corrected.clone(),
        }
    }
}

impl Tally {
    /// Returns a tally whose earlier records are all sound, and add up to `start`.
    pub(super) fn starting_at(start: i128) -> Self {
        Self {
            start,
            ..Self::default()
        }
    }

    /// Returns the number of versions that it has counted.
    pub(super) fn counted(&self) -> usize {
        self.counted
    }

    /// Counts `step`, unless a concurrent check has done so already.
    pub(super) fn count(&mut self, step: Step) {
        assert!(step.from <= self.counted, "no version may be skipped");
        if step.from < self.counted {
            return;
        }
        self.counted += step.shares.len();

        let mut sum = self.sound_sum(u64::MAX) - step.inherited;
        for (key, share) in step.shares {
            let earlier = self.shares.entry(key.clone()).or_default();
            if let Some((_, Share::Sound(units))) = earlier.last() {
                sum -= units;
            }
            match &share {
                Share::Sound(units) => sum += units,
                Share::Doubtful(_) => _ = self.doubtful.insert(key),
            }
            earlier.push((step.time_us, share));
        }
        self.sums.push((step.time_us, sum));
    }

    /// Returns whether it has counted a version of `key` up to this time.
    pub(super) fn has(&self, key: &Bytes, time_us: u64) -> bool {
        self.share(key, time_us).is_some()
    }

    /// Returns the sum at this time, with the amounts in `changes` in place of their records' own.
    pub(super) fn sum(
        &self,
        time_us: u64,
        purpose: Purpose,
        changes: &BTreeMap<Bytes, Amount>,
    ) -> Amount {
        let mut sum = self.sound_sum(time_us);
        for key in &self.doubtful {
            if let Some(Share::Doubtful(doubt)) = self.share(key, time_us)
                && !changes.contains_key(key)
            {
                sum += doubt.amount(purpose)?;
            }
        }

        for (key, amount) in changes {
            if let Some(Share::Sound(units)) = self.share(key, time_us) {
                sum -= units;
            }
            sum += amount.clone()?;
        }
        Ok(sum)
    }

    /// Returns the sum at this time, if no version has ever been in doubt.
    pub(super) fn undoubted_sum(&self, time_us: u64) -> Option<i128> {
        self.doubtful.is_empty().then(|| self.sound_sum(time_us))
    }

    fn sound_sum(&self, time_us: u64) -> i128 {
        *last_until(&self.sums, time_us).unwrap_or(&self.start)
    }

    fn share(&self, key: &Bytes, time_us: u64) -> Option<&Share> {
        last_until(self.shares.get(key)?, time_us)
    }
}

fn last_until<T>(items: &[(u64, T)], time_us: u64) -> Option<&T> {
    let count = items.partition_point(|(item_us, _)| *item_us <= time_us);
    items[..count].last().map(|(_, item)| item)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time, the key and the amount of a write, and its last sound amount if it is in breach.
    const WRITES: [(u64, &str, i128, Option<i128>); 9] = [
        (1, "a", 90, None),
        (2, "b", 5, None),
        (2, "c", -3, None),
        (3, "a", 0, Some(90)),
        (4, "b", 50, Some(5)),
        (5, "c", 7, None),
        (5, "c", 8, None),
        (6, "b", 10, None),
        (7, "a", 80, None),
    ];

    fn share(key: &'static str, units: i128, last_sound: Option<i128>) -> Share {
        let Some(last_sound) = last_sound else {
            return Share::Sound(units);
        };
        Share::Doubtful(Arc::new(Doubt {
            used: Err(Seen::Disputed(key.into())),
            checked: Ok(last_sound),
            corrected: Ok(last_sound),
        }))
    }

    fn recount(time_us: u64, purpose: Purpose, changes: &BTreeMap<Bytes, Amount>) -> Amount {
        let mut amounts = BTreeMap::new();
        for (write_us, key, units, last_sound) in WRITES {
            let amount = match (last_sound, purpose) {
                (Some(_), Purpose::Use) => Err(Seen::Disputed(key.into())),
                _ => Ok(last_sound.unwrap_or(units)),
            };
            if write_us <= time_us {
                amounts.insert(Bytes::from(key), amount);
            }
        }
        amounts.extend(changes.clone());
        amounts.into_values().sum()
    }

    #[test]
    fn a_running_sum_equals_a_recount_at_every_time() {
        let mut tally = Tally::default();
        for block in WRITES.chunk_by(|one, next| one.0 == next.0) {
            let from = tally.counted();
            let step = || Step {
                from,
                time_us: block[0].0,
                shares: Vec::from_iter(block.iter().map(|&(_, key, units, last_sound)| {
                    (Bytes::from(key), share(key, units, last_sound))
                })),
                inherited: 0,
            };

            // A second check of the same block must not count it twice.
            tally.count(step());
            tally.count(step());
        }

        for time_us in 0..=8 {
            for purpose in [Purpose::Use, Purpose::Check] {
                for changed in [&[][..], &["a"], &["b", "new"]] {
                    let changes = changed.iter().map(|key| (Bytes::from(*key), Ok(1000)));
                    let changes = BTreeMap::from_iter(changes);
                    assert_eq!(
                        tally.sum(time_us, purpose, &changes),
                        recount(time_us, purpose, &changes),
                        "{time_us} {purpose:?} {changed:?}"
                    );
                }
            }
        }
        assert_eq!(tally.undoubted_sum(8), None);
    }
}
