//! Makes the members read their state from disk, as they must if it is larger than the memory.
//!
//! Filling the machine's memory would take far too long. Instead, the members get a small cache,
//! and a thread keeps removing their page files from the operating system's cache.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

/// The page file of `records`, relative to a member's directory.
const PAGE_FILE: &str = "data/tables/pages";
/// Only a few per cent of a large state are read in this time, so most reads miss the cache.
const INTERVAL: Duration = Duration::from_secs(1);
/// The default cache grows with the machine's memory, and could hold the whole state. A fixed size
/// also makes the figures of different machines comparable.
const CACHE_MIB: u32 = 128;

/// Sets a small cache size in `config_file`, which must belong to a newly created member.
///
/// # Errors
///
/// Fails if the file cannot be read or written.
pub fn limit_cache(config_file: &Path) -> io::Result<()> {
    let settings = fs::read_to_string(config_file)?;
    fs::write(
        config_file,
        format!("state_cache_mib = {CACHE_MIB}\n{settings}"),
    )
}

/// Keeps the page files out of the operating system's cache until it is dropped.
pub(crate) struct ColdPages {
    _stop: SyncSender<()>,
}

impl ColdPages {
    /// Starts the thread for the members in `dirs`. Fails if one of them has no page file.
    pub(crate) fn start(dirs: &[PathBuf]) -> io::Result<Self> {
        let files = dirs.iter().map(|dir| open_clean(&dir.join(PAGE_FILE)));
        let files = files.collect::<io::Result<Vec<_>>>()?;
        files.iter().try_for_each(uncache)?;

        let (stop, stopped) = sync_channel(0);
        let repeat = move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // The same call has already succeeded once.
                files.iter().try_for_each(uncache).ok();
            }
        };
        std::thread::Builder::new()
            .name("cold".into())
            .spawn(repeat)?;

        Ok(Self { _stop: stop })
    }
}

/// Opens and syncs a file, because the cache drops only pages that have been written to disk.
fn open_clean(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    file.sync_data()?;
    Ok(file)
}

#[cfg(target_os = "linux")]
fn uncache(file: &File) -> io::Result<()> {
    use rustix::fs::{Advice, fadvise};
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

#[cfg(not(target_os = "linux"))]
fn uncache(_: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
