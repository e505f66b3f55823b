//! A value that is loaded from files again when they change, so that a renewal needs no restart.
//!
//! A certificate and its key are replaced one after the other. If the files cannot be loaded, the
//! previous value therefore stays in use, and loading is tried again on the next access.

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;

/// The inode, size and change time of a file, or `None` if they cannot be read.
pub type Stamp = Option<(u64, u64, i64, i64)>;

/// Returns a value that changes when the file at `path` is replaced, also through a symbolic link.
/// A pipe, such as a shell's `<(…)`, never changes, because it can be read only once.
pub fn stamp(path: &Path) -> Stamp {
    let found = path.metadata().ok();
    let found = found.filter(|metadata| metadata.is_file() || metadata.is_dir())?;
    Some((found.ino(), found.len(), found.ctime(), found.ctime_nsec()))
}

/// The latest usable contents of some files.
pub struct Renewed<T> {
    paths: Vec<PathBuf>,
    loaded: Mutex<Loaded<T>>,
}

struct Loaded<T> {
    load: Box<dyn Fn() -> Option<T> + Send>,
    stamps: Vec<Stamp>,
    value: Arc<T>,
}

impl<T> Renewed<T> {
    /// Calls `load` now, and again whenever one of `paths` has changed.
    ///
    /// # Errors
    ///
    /// Fails if the first call does.
    pub fn new<E>(
        paths: Vec<PathBuf>,
        load: impl Fn() -> Result<T, E> + Send + 'static,
    ) -> Result<Self, E> {
        let loaded = Mutex::new(Loaded {
            stamps: paths.iter().map(|path| stamp(path)).collect(),
            value: Arc::new(load()?),
            load: Box::new(move || load().ok()),
        });
        Ok(Self { paths, loaded })
    }

    /// Returns the current value.
    pub fn get(&self) -> Arc<T> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let stamps: Vec<Stamp> = self.paths.iter().map(|path| stamp(path)).collect();
        if stamps != loaded.stamps
            && let Some(value) = (loaded.load)()
        {
            loaded.stamps = stamps;
            loaded.value = Arc::new(value);
        }

        Arc::clone(&loaded.value)
    }
}

impl<T> fmt::Debug for Renewed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.paths.fmt(f)
    }
}

impl ResolvesClientCert for Renewed<CertifiedKey> {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
