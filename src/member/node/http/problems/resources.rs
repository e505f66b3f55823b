//! Measures what a member can run out of: disk space, memory and file descriptors.
//!
//! A value that cannot be measured is `None`, and causes no problem.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use consortium_datadir::config::{Config, memory_limit_bytes};
use consortium_datadir::store::snapshot_store;
use rustix::process::{Resource, getrlimit};

use crate::handle::Parts;

/// Counting the file descriptors takes longer the more there are, so the result is reused for this
/// long.
const PROCESS_AGE_MAX: Duration = Duration::from_secs(1);

/// The last measurement of this process, and its time.
static PROCESS: Mutex<Option<(Instant, Process)>> = Mutex::new(None);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Resources {
    pub(super) disk: Option<Disk>,
    /// The setting `disk_free_min_mib`.
    pub(super) disk_free_min_mib: u32,
    /// The size of the member's data, or 0 if it is unknown.
    pub(super) data_bytes: u64,
    pub(super) process: Process,
}

/// The file system of a member's data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Disk {
    pub(crate) free_bytes: u64,
    pub(crate) size_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Process {
    pub(super) open_files: Option<Use>,
    /// The resident memory in bytes, without the files that the kernel can drop from it.
    pub(super) memory: Option<Use>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Use {
    pub(super) used: u64,
    pub(super) limit: u64,
}

impl Resources {
    pub(super) fn of(parts: &Parts) -> Self {
        let retained = snapshot_store::disk_usage(parts.index.snapshot_store()).last();
        Self {
            disk: Disk::measure(&parts.data).ok(),
            disk_free_min_mib: parts.disk_free_min_mib,
            data_bytes: retained.map_or(0, |retained| retained.retained_bytes),
            process: Process::recent(),
        }
    }

    /// Measures the disk of the member in `dir`, which runs in another process or not at all.
    pub(super) fn of_directory(dir: &Path) -> Self {
        let Ok(settings) = Config::load(dir) else {
            return Self::default();
        };

        Self {
            disk: Disk::measure(&dir.join(&settings.data)).ok(),
            disk_free_min_mib: settings.disk_free_min_mib,
            ..Self::default()
        }
    }
}

impl Disk {
    pub(crate) fn measure(path: &Path) -> io::Result<Self> {
        let disk = rustix::fs::statvfs(path)?;
        Ok(Self {
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            size_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        })
    }
}

impl Process {
    fn recent() -> Self {
        let mut last = PROCESS.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((measured_at, process)) = *last
            && measured_at.elapsed() < PROCESS_AGE_MAX
        {
            return process;
        }

        let process = Self {
            open_files: open_files(),
            memory: memory(),
        };
        *last = Some((Instant::now(), process));
        process
    }
}

fn open_files() -> Option<Use> {
    let limit = getrlimit(Resource::Nofile).current?;
    let used = match fs::read_dir("/proc/self/fd") {
        Ok(files) => files.count() as u64,
        // Listing the descriptors needs one itself.
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::MFILE.raw_os_error()) => {
            limit
        }
        Err(_) => return None,
    };
    Some(Use { used, limit })
}

fn memory() -> Option<Use> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;

    Some(Use {
        used: kib.saturating_mul(1024),
        limit: memory_limit_bytes()?,
    })
}
