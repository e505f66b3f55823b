//! A pool of preallocated log files.
//!
//! Overwriting allocated blocks makes syncs cheaper than growing a file. A background thread
//! therefore fills the next file with zeros in advance ([`Pool::prepare`]), reusing a pruned file
//! if there is one. A spare is named `*.stale` until its zeros are durable, and then `*.ready`.
//!
//! A sync of the log waits for everything that the disk is already writing. The background thread
//! therefore writes its zeros in small steps with pauses, unless the log needs them sooner.
//!
//! Allocating a file with `fallocate` would save the zeros, but every sync would then have to
//! update the file's extents, which doubles its time and costs more than the zeros do.
//!
//! Recycled files are zeroed even though checksums would reject their old frames. This makes the
//! end of the records obvious, and lets verification detect a flipped bit anywhere in a file.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use super::error::{LogError, failed};
use super::frame::{FILE_HEADER_BYTES, is_zero};
use super::log::Options;
use super::medium::{Medium, MediumFile};

static ZEROS: [u8; 64 * 1024] = [0; 64 * 1024];

/// The zeros that a paced fill syncs at once. A disk writes them in about a millisecond.
const STEP_BYTES: u64 = 256 << 10;
/// The pause after each step, which leaves the disk to the log most of the time.
const STEP_PAUSE: Duration = Duration::from_millis(10);
/// The value of [`Shared::due_parts`] at which the whole spare is due.
const PARTS: u64 = 1024;

/// How a spare is filled with zeros.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fill {
    AtOnce,
    /// In steps with pauses, except while it is behind the log (see [`Pool::keep_ahead_of`]).
    Paced,
}

/// The spare files of one log directory. Clones share the pool.
pub struct Pool<M: Medium> {
    shared: Arc<Shared<M>>,
}

impl<M: Medium> Clone for Pool<M> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
        }
    }
}

struct Shared<M> {
    medium: Arc<M>,
    options: Options,
    names: Mutex<Names>,
    /// How much of the next spare should be filled by now, as a fraction of [`PARTS`].
    due_parts: AtomicU64,
}

#[derive(Default)]
struct Names {
    /// The names and sizes of the zeroed spares.
    ready: Vec<(String, u32)>,
    stale: Vec<String>,
    preparing: usize,
    next: u64,
    /// The size of the next log file.
    bytes: u32,
}

impl<M: Medium> Pool<M> {
    /// Creates the pool from the spare files among `names`. `number` is the number of the next log
    /// file.
    pub(super) fn open(
        medium: Arc<M>,
        options: Options,
        names: &[String],
        number: u64,
    ) -> Result<Self, LogError> {
        let bytes = options.bytes_of(number);
        let mut found = Names {
            bytes,
            ..Names::default()
        };

        for name in names {
            let Some(number) = spare_number(name) else {
                continue;
            };
            found.next = found.next.max(number + 1);

            if !name.ends_with(".ready") {
                found.stale.push(name.clone());
            } else if is_blank(&*medium, name, bytes)? {
                found.ready.push((name.clone(), bytes));
            } else {
                let stale = format!("spare-{number:08}.stale");
                medium
                    .rename(name, &stale)
                    .map_err(failed(name, "rename"))?;
                found.stale.push(stale);
            }
        }

        let names = Mutex::new(found);
        Ok(Self {
            shared: Arc::new(Shared {
                medium,
                options,
                names,
                due_parts: AtomicU64::new(0),
            }),
        })
    }

    /// Prepares one spare if fewer than `spares_min` are ready, and returns whether it did. Any
    /// thread can call this.
    ///
    /// # Errors
    ///
    /// Returns [`LogError::Full`] or [`LogError::Io`]. The log itself is not affected.
    pub fn prepare(&self) -> Result<bool, LogError> {
        self.prepare_with(Fill::AtOnce)
    }

    /// Notes that the log has used `used_bytes` of its active file. A paced fill proceeds at least
    /// twice as fast, so that the spare is ready when half of that file is used.
    pub(super) fn keep_ahead_of(&self, used_bytes: u32, file_bytes: u32) {
        let parts = 2 * PARTS * u64::from(used_bytes) / u64::from(file_bytes);
        self.shared.due_parts.store(parts, Ordering::Relaxed);
    }

    /// Makes a paced fill finish without further pauses.
    pub(super) fn hurry(&self) {
        self.shared.due_parts.store(PARTS, Ordering::Relaxed);
    }

    pub(super) fn prepare_with(&self, fill: Fill) -> Result<bool, LogError> {
        let (stale, bytes) = {
            let mut names = self.names();
            names.retire();
            if names.ready.len() + names.preparing >= self.shared.options.spares_min {
                return Ok(false);
            }
            names.preparing += 1;
            (names.stale.pop(), names.bytes)
        };

        let made = self.make(stale, bytes, fill);
        let mut names = self.names();
        names.preparing -= 1;
        names.ready.push((made?, bytes));
        Ok(true)
    }

    /// Returns the name of a zeroed spare of size `bytes`, preparing one now if none is ready.
    pub(super) fn take(&self, bytes: u32) -> Result<String, LogError> {
        let stale = {
            let mut names = self.names();
            names.bytes = bytes;
            names.retire();
            if let Some((ready, _)) = names.ready.pop() {
                return Ok(ready);
            }
            names.stale.pop()
        };

        self.make(stale, bytes, Fill::AtOnce)
    }

    /// Sets the size of future spares to that of log file `number`.
    pub(super) fn expect(&self, number: u64) {
        self.names().bytes = self.shared.options.bytes_of(number);
    }

    pub(super) fn options(&self) -> &Options {
        &self.shared.options
    }

    /// Puts back a spare that could not be turned into a log file.
    pub(super) fn give_back(&self, name: String) {
        self.names().stale.push(name);
    }

    /// Turns a pruned log file into a spare, or deletes it if it has the wrong size or the pool is
    /// full.
    pub(super) fn recycle(&self, file: &str, bytes: u64) -> Result<(), LogError> {
        let medium = &self.shared.medium;
        let spare = {
            let mut names = self.names();
            let count = names.ready.len() + names.stale.len() + names.preparing;
            let fits = bytes == u64::from(names.bytes);
            if fits && count < self.shared.options.spares_max {
                Some(names.fresh())
            } else {
                None
            }
        };

        let Some(spare) = spare else {
            return medium.remove(file).map_err(failed(file, "remove"));
        };

        medium
            .rename(file, &spare)
            .map_err(failed(file, "rename"))?;
        self.names().stale.push(spare);
        Ok(())
    }

    fn make(&self, stale: Option<String>, bytes: u32, fill: Fill) -> Result<String, LogError> {
        let stale = match stale {
            Some(name) => self.no_longer_than(bytes, name)?,
            None => None,
        };

        let recycled = stale.is_some();
        let name = stale.unwrap_or_else(|| self.names().fresh());
        let made = self.zero(&name, recycled, bytes, fill);
        made.map_err(|source| {
            if recycled {
                self.give_back(name.clone());
            } else {
                // Remove the partial file so that it does not keep the disk full. If that fails,
                // the pool finds it as a stale spare after a restart.
                self.shared.medium.remove(&name).ok();
            }

            if is_full(&source) {
                return LogError::Full { file: name, bytes };
            }
            failed(&name, "fill with zeros")(source)
        })
    }

    /// Marks the spare file `name` as stale (not yet zeroed), so that it can be reused as a log
    /// file of size `bytes`. If the file is longer than `bytes`, it is deleted instead, because a
    /// log file must not exceed the size in its header.
    fn no_longer_than(&self, bytes: u32, name: String) -> Result<Option<String>, LogError> {
        let medium = &self.shared.medium;
        let size = medium.open(&name).and_then(|file| file.size());
        if size.map_err(failed(&name, "get the size"))? > u64::from(bytes) {
            medium.remove(&name).map_err(failed(&name, "remove"))?;
            return Ok(None);
        }

        let Some(stem) = name.strip_suffix(".ready") else {
            return Ok(Some(name));
        };
        let stale = format!("{stem}.stale");
        let renamed = medium.rename(&name, &stale);
        renamed.map_err(failed(&name, "rename"))?;
        Ok(Some(stale))
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "each pause is short, and closing the log prevents further ones"
    )]
    fn zero(&self, name: &str, recycled: bool, bytes: u32, fill: Fill) -> io::Result<String> {
        let medium = &self.shared.medium;
        let file = if recycled {
            medium.open(name)?
        } else {
            medium.create(name)?
        };

        let bytes = u64::from(bytes);
        let mut offset = 0;
        while offset < bytes {
            let count = (bytes - offset).min(ZEROS.len() as u64);
            file.write_at(offset, &ZEROS[..count as usize])?;
            offset += count;

            let due_bytes = bytes * self.shared.due_parts.load(Ordering::Relaxed) / PARTS;
            let is_ahead = (due_bytes..bytes).contains(&offset);
            if fill == Fill::Paced && is_ahead && offset.is_multiple_of(STEP_BYTES) {
                file.sync()?;
                thread::sleep(STEP_PAUSE);
            }
        }

        file.sync()?;

        let Some(stem) = name.strip_suffix(".stale") else {
            return Ok(name.to_owned());
        };
        let ready = format!("{stem}.ready");
        medium.rename(name, &ready)?;
        Ok(ready)
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        self.shared
            .names
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Names {
    /// Marks each prepared spare file as stale if its size is wrong for the next log file. A stale
    /// file must be prepared again before it is used.
    fn retire(&mut self) {
        let bytes = self.bytes;
        let others = self.ready.extract_if(.., |(_, length)| *length != bytes);
        self.stale.extend(others.map(|(name, _)| name));
    }

    fn fresh(&mut self) -> String {
        let name = format!("spare-{:08}.stale", self.next);
        self.next += 1;
        name
    }
}

/// Returns whether `error` means that the disk or quota is full.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Parses the number from the name of a spare file.
pub(super) fn spare_number(name: &str) -> Option<u64> {
    let stem = name.strip_prefix("spare-")?;
    stem.strip_suffix(".ready")
        .or_else(|| stem.strip_suffix(".stale"))?
        .parse()
        .ok()
}

/// Returns whether a `*.ready` spare file has the right size and is still blank. A crash while the
/// log was switching to this file can leave a header in it.
fn is_blank<M: Medium>(medium: &M, name: &str, bytes: u32) -> Result<bool, LogError> {
    let file = medium.open(name).map_err(failed(name, "open"))?;
    if file.size().map_err(failed(name, "get the size"))? != u64::from(bytes) {
        return Ok(false);
    }

    let mut head = [0; FILE_HEADER_BYTES as usize];
    file.read_at(0, &mut head).map_err(failed(name, "read"))?;
    Ok(is_zero(&head))
}
