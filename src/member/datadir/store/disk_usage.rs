//! Measures and caches the disk space that a member uses, counting blocks as `du` does.
//!
//! Reading the cached value never waits for the disk, and only one thread measures at a time.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use consortium_api::Retained;

use super::FORGETTABLE;

/// The age at which a measurement is repeated.
const AGE_MAX: Duration = Duration::from_secs(1);
/// Each erasable (forgettable) value is a separate file, so measuring their total size can be slow.
/// A measurement that took one second is reused for this many seconds.
const REST_FACTOR: u32 = 100;
/// The keys of forgettable values are spread evenly over 256 directories. If one has more keys than
/// this, which means about 65,000 in all, the total is estimated from [`SAMPLED_SHARDS`] of them.
const SHARD_KEYS_MAX: usize = 256;
const SAMPLED_SHARDS: u64 = 4;
/// The unit of `st_blocks`, which does not depend on the file system.
const STAT_BLOCK_BYTES: u64 = 512;

#[derive(Debug, Default)]
struct Known {
    measured: Option<(Instant, Retained)>,
    is_measuring: bool,
}

/// The disk usage of one member.
#[derive(Debug)]
pub struct DiskUsage {
    data: PathBuf,
    known: Mutex<Known>,
    /// The time of the oldest retained block at the last measurement, or 0 if there was none.
    pub first_time_us: AtomicU64,
    /// The height up to which blocks have been pruned or soon will be.
    pub expiring_height: AtomicU64,
    /// The total size of the erasable (forgettable) values, and when that measurement expires.
    forgettable: Mutex<Option<(u64, Instant)>>,
}

impl DiskUsage {
    /// Creates an empty cache for the data directory `data`.
    pub(crate) fn new(data: &Path) -> Self {
        Self {
            data: data.into(),
            known: Mutex::default(),
            first_time_us: AtomicU64::default(),
            expiring_height: AtomicU64::default(),
            forgettable: Mutex::default(),
        }
    }

    /// Measures the data directory. Files that are deleted meanwhile are skipped.
    pub fn bytes(&self) -> u64 {
        let values = self.data.join(FORGETTABLE);
        let measure = |path: &Path, but: &Path| {
            fs::symlink_metadata(path).map_or(0, |found| taken(path, &found, but))
        };

        let mut known = self
            .forgettable
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let start = Instant::now();
        let bytes = match *known {
            Some((bytes, until)) if start < until => bytes,
            Some(_) | None => {
                let shard = |index: u64| values.join(format!("{index:02x}"));
                let mut keys = fs::read_dir(shard(0)).into_iter().flatten();
                let bytes = if keys.nth(SHARD_KEYS_MAX).is_some() {
                    let sample =
                        (0..SAMPLED_SHARDS).map(|index| measure(&shard(index), &self.data));
                    sample.sum::<u64>() * (256 / SAMPLED_SHARDS)
                } else {
                    measure(&values, &self.data)
                };

                *known = Some((bytes, start + start.elapsed() * REST_FACTOR));
                bytes
            }
        };

        bytes + measure(&self.data, &values)
    }

    /// Returns the last recorded measurement.
    pub fn last(&self) -> Option<Retained> {
        self.known().measured.map(|(_, retained)| retained)
    }

    /// Records a measurement.
    pub fn note(&self, retained: Retained) {
        *self.known() = Known {
            measured: Some((Instant::now(), retained)),
            is_measuring: false,
        };
    }

    /// Returns whether a new measurement is due. If so, the caller must measure and then call
    /// `note` or `give_up`.
    pub fn is_old(&self) -> bool {
        let mut known = self.known();
        let is_fresh = |(at, _): &(Instant, Retained)| at.elapsed() < AGE_MAX;
        if known.is_measuring || known.measured.as_ref().is_some_and(is_fresh) {
            return false;
        }

        known.is_measuring = true;
        true
    }

    /// Records that the measurement failed, so that another caller can try.
    pub fn give_up(&self) {
        self.known().is_measuring = false;
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn taken(path: &Path, found: &Metadata, but: &Path) -> u64 {
    let own = found.blocks() * STAT_BLOCK_BYTES;
    if !found.is_dir() {
        return own;
    }

    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let entries = entries.filter(|entry| entry.path() != but);
    let below = entries.filter_map(|entry| {
        let found = entry.metadata().ok()?;
        Some(taken(&entry.path(), &found, but))
    });
    own + below.sum::<u64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_what_du_says() {
        let folder = tempfile::tempdir().expect("a folder");
        fs::create_dir(folder.path().join("log")).expect("made");
        fs::write(folder.path().join("log/1"), vec![7; 100_000]).expect("written");
        let disk_usage = DiskUsage::new(folder.path());
        let du = std::process::Command::new("du")
            .args(["-s", "--block-size=1"])
            .arg(folder.path())
            .output();
        let du = String::from_utf8(du.expect("du runs").stdout).expect("text");
        let du = du.split_whitespace().next().expect("a number");
        assert_eq!(disk_usage.bytes().to_string(), du);
    }

    #[test]
    fn one_measures_at_a_time_and_what_is_fresh_is_not_measured_again() {
        let disk_usage = DiskUsage::new(Path::new("/nowhere"));
        assert_eq!((disk_usage.bytes(), disk_usage.last()), (0, None));
        assert!(disk_usage.is_old(), "nothing was measured");
        assert!(!disk_usage.is_old(), "somebody measures");
        disk_usage.give_up();
        assert!(disk_usage.is_old());
        disk_usage.note(Retained::default());
        assert!(!disk_usage.is_old());
        assert_eq!(disk_usage.last(), Some(Retained::default()));
    }
}
