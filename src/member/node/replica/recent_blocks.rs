//! Keeps recent blocks although no checkpoint needs them, so that an archive or a follower of
//! events can resume after an outage.
//!
//! `host::snapshots` decides what may be pruned, and this module only lowers that floor. Ages are
//! measured against the newest block, so this machine's clock cannot cause pruning. A block that
//! one of the member's archives still lacks never gets too old, and goes only if the room runs out.

use std::path::PathBuf;
use std::time::Duration;

use consortium_committee::Height;
use consortium_datadir::config::Config;
use consortium_datadir::store::index::Index;

use crate::jobs;

/// Recent blocks leave this much free, besides room for one more snapshot.
const RESERVE_BYTES: u64 = 1 << 30;

/// The limits on recent blocks. The default keeps none.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentBlocks {
    age_max: Duration,
    bytes_max: u64,
    /// The member's directory, which has the reports of its archives.
    dir: PathBuf,
    data: PathBuf,
}

/// Returns how many bytes recent blocks may take, if they now take `kept`.
///
/// They leave a tenth of the disk free, because less can raise an alert. They use only half of
/// the rest, which leaves room for their indexes and for growth between two measurements. If other
/// files have filled a large disk beyond that, they may still take a hundredth of what is usable,
/// because pruning so little would cause a gap in the archive without relieving the disk.
fn room(kept: u64, free: u64, disk: u64, snapshot: u64) -> u64 {
    let usable = (kept + free).saturating_sub(snapshot + RESERVE_BYTES);
    (usable.saturating_sub(disk / 10) / 2).max(usable / 100)
}

/// Returns the last height from `first` to `last` that `is_expired`, by binary search.
fn last_expired(
    first: Height,
    last: Height,
    is_expired: impl Fn(Height) -> bool,
) -> Option<Height> {
    let mut low = first.0;
    let mut high = last.0 + 1;
    while low < high {
        let middle = low.midpoint(high);
        if is_expired(Height(middle)) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }

    (low > first.0).then(|| Height(low - 1))
}

impl RecentBlocks {
    pub(crate) fn new(settings: &Config, dir: PathBuf, data: PathBuf) -> Self {
        Self {
            age_max: Duration::from_hours(settings.keep_hours.into()),
            bytes_max: u64::from(settings.keep_log_mib) << 20,
            dir,
            data,
        }
    }

    fn is_enabled(&self) -> bool {
        !self.age_max.is_zero() && self.bytes_max > 0
    }

    /// Returns the newest block up to `floor` that exceeds `percent` of the limit on age or size.
    /// `now_us` is the time of the ledger's newest block.
    pub(crate) fn expired(
        &self,
        index: &Index,
        floor: Height,
        now_us: u64,
        percent: u32,
    ) -> Option<Height> {
        if !self.is_enabled() {
            return Some(floor);
        }

        let first = index.first_block().ok()??;
        let end = index.log_offset(floor)?;
        let bytes_after = |height| index.log_offset(height).map(|at| end.saturating_sub(at));
        let budget = self.budget(index, bytes_after(first).unwrap_or(0));
        let bytes_max = budget * u64::from(percent) / 100;
        let age_max = self.age_max * percent / 100;
        let archived = self.archived(first);

        last_expired(first, floor, |height| {
            // A damaged block has no age, and must not cause the ones before it to be pruned.
            let age = index
                .time_us(height)
                .map(|time_us| Duration::from_micros(now_us.saturating_sub(time_us)));
            let is_old = age >= Some(age_max) && height <= archived;
            is_old || bytes_after(height).is_none_or(|bytes| bytes >= bytes_max)
        })
    }

    /// Returns the height that all archives have reached. One that ends further below the `first`
    /// retained block has a gap already, which waiting cannot close.
    fn archived(&self, first: Height) -> Height {
        let ends =
            jobs::archives(&self.dir).filter_map(|job| job.report.gauges.get("height").copied());
        let lowest = ends.filter(|end| *end >= first.0.saturating_sub(1)).min();
        Height(lowest.unwrap_or(u64::MAX))
    }

    fn budget(&self, index: &Index, kept: u64) -> u64 {
        let Ok(disk) = rustix::fs::statvfs(self.data.join("log")) else {
            return self.bytes_max.min(kept);
        };

        let free = disk.f_bavail * disk.f_frsize;
        let size = disk.f_blocks * disk.f_frsize;
        let snapshot = index
            .snapshot_store()
            .newest()
            .map_or(0, |snapshot| snapshot.taken.bytes);
        self.bytes_max.min(room(kept, free, size, snapshot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_blocks_take_half_of_the_spare_room_and_give_it_back() {
        for (kept, free, want) in [(0, 56, 20), (20, 36, 20), (20, 10, 7), (0, 6, 0), (4, 1, 0)] {
            let got = room(kept << 30, free << 30, 100 << 30, 5 << 30);
            assert_eq!(got, want << 30, "{kept} GiB kept and {free} GiB free");
        }
    }

    #[test]
    fn a_large_disk_that_other_files_have_filled_still_has_room_for_a_few_blocks() {
        for (kept, free) in [(0, 106), (1, 105), (30, 76)] {
            let got = room(kept << 30, free << 30, 2000 << 30, 5 << 30);
            assert_eq!(got, 1 << 30, "{kept} GiB kept and {free} GiB free");
        }
    }

    #[test]
    fn the_search_stays_within_the_blocks_that_may_be_pruned() {
        for expired in 0..12 {
            let got = last_expired(Height(4), Height(9), |height| height.0 <= expired);
            assert_eq!(got, (expired >= 4).then_some(Height(expired.min(9))));
        }
        assert_eq!(last_expired(Height(9), Height(4), |_| true), None);
    }
}
