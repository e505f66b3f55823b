//! How much of the disk a member takes, measured now and then.
//!
//! In: the data directory. Out: bytes, as `du` counts them. Holds: a caller that asks for what is
//! known never waits for the disk; one thread measures at a time.
//! Elsewhere: what is kept there (`snapshot_store`, `storage`), who is told (`http::retention`).

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::api::Retained;
use crate::node::forgettable;

/// What was measured this long ago is measured again.
const AGE_MAX: Duration = Duration::from_secs(1);
/// Forgettable values are a file each: their measure stands so many times as long as it took.
const REST_FACTOR: u32 = 100;
/// Bytes of a block of `stat`, whatever the file system's own are.
const STAT_BLOCK_BYTES: u64 = 512;

#[derive(Debug, Default)]
struct Known {
    measured: Option<(Instant, Retained)>,
    is_measuring: bool,
}

/// The disk space of one member.
#[derive(Debug)]
pub(crate) struct DiskUsage {
    data: PathBuf,
    known: Mutex<Known>,
    /// Bytes of the forgettable values, and until when that is believed.
    forgettable: Mutex<Option<(u64, Instant)>>,
}

impl DiskUsage {
    /// That of the data directory `data`.
    pub(crate) fn new(data: &Path) -> Self {
        Self {
            data: data.into(),
            known: Mutex::default(),
            forgettable: Mutex::default(),
        }
    }

    /// Bytes of everything below the data directory; what vanishes meanwhile is not counted.
    pub(crate) fn bytes(&self) -> u64 {
        let values = self.data.join(forgettable::FOLDER);
        let measure = |path: &Path, but: &Path| {
            fs::symlink_metadata(path).map_or(0, |found| taken(path, &found, but))
        };
        let mut known = self
            .forgettable
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let start = Instant::now();
        let (bytes, _) = *match known.filter(|(_, until)| start < *until) {
            Some(fresh) => known.insert(fresh),
            None => {
                let bytes = measure(&values, &self.data);
                known.insert((bytes, start + start.elapsed() * REST_FACTOR))
            }
        };
        bytes + measure(&self.data, &values)
    }

    /// What was noted last.
    pub(crate) fn last(&self) -> Option<Retained> {
        self.known().measured.map(|(_, retained)| retained)
    }

    /// Notes what was measured.
    pub(crate) fn note(&self, retained: Retained) {
        *self.known() = Known {
            measured: Some((Instant::now(), retained)),
            is_measuring: false,
        };
    }

    /// Whether it should be measured again: then it is the caller who does.
    pub(crate) fn is_old(&self) -> bool {
        let mut known = self.known();
        let is_fresh = |(at, _): &(Instant, Retained)| at.elapsed() < AGE_MAX;
        if known.is_measuring || known.measured.as_ref().is_some_and(is_fresh) {
            return false;
        }
        known.is_measuring = true;
        true
    }

    /// Nothing could be measured.
    pub(crate) fn give_up(&self) {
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
