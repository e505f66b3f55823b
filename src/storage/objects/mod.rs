//! Blocking access to the objects of an archive, in a local directory or in Amazon S3, Azure Blob
//! Storage or Google Cloud Storage.
//!
//! Several members may write to one archive, so all writes are conditional: an object is either
//! created if absent or replaced by compare-and-swap. The cloud stores need the feature `cloud`.
//! `offline::archive` defines the contents of the objects.
//!
//! Invariants:
//! - An object is written atomically, and is durable in a local directory when the write returns.
//!   Enforced by `Folder`.
//! - If several writers create the same name at once, exactly one write takes effect. Tested by
//!   `of_many_that_create_one_object_one_does`.
//! - An object is replaced only if it has not changed since the caller inspected it. Tested by
//!   `what_another_one_wrote_since_it_was_looked_at_is_not_replaced`.
//! - If the response to a write is lost, the object is read back to learn whether the write
//!   succeeded. Tested by `who_wrote_an_object_whose_answer_got_lost_is_settled_by_reading_it`.
//! - Error messages contain no credentials. Tested by `what_an_error_quotes_is_no_secret`.

mod address;
mod advice;
#[cfg(feature = "cloud")]
mod cloud;
mod erasure;
mod folder;
mod host;
mod parallel;
mod store;

use std::path::{Path, PathBuf};

use bytes::Bytes;
pub use consortium_util::without_secrets;

use self::address::{Location, check_name, parse_address};
pub use self::erasure::OLD_VERSIONS_ADVICE;
use self::folder::Folder;
pub use self::parallel::{PARALLEL_REQUESTS, ReadAhead, in_parallel};
use self::store::{Depth, Store, StoreError, StoreResult, Version};

/// The number of compare-and-swap attempts before `advance` fails.
const SWAP_ATTEMPTS_MAX: usize = 16;

/// The mode in which an archive is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// For reading. A local directory must already exist.
    Read,
    /// For reading and writing. A local directory is created if necessary.
    Write,
}

/// A directory or object store that contains named objects.
///
/// All operations block, so do not call them from an async task.
pub struct Objects {
    store: Box<dyn Store>,
    /// The local directory, if the store is one. An erasure overwrites the files in it.
    folder: Option<PathBuf>,
    location: String,
    /// Called before each operation, so that a test can simulate a concurrent writer.
    #[cfg(any(test, feature = "testing"))]
    before: Option<Box<TestHook>>,
}

/// A test hook that receives the name of the operation and of the object.
#[cfg(any(test, feature = "testing"))]
type TestHook = dyn Fn(&'static str, &str) + Send + Sync;

/// An entry in a listing of objects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// The object's name, relative to the root of the archive.
    pub name: String,
    /// The object's size in bytes.
    pub bytes: u64,
}

/// An error from an object store. A failed write never leaves a partial object.
#[derive(Debug, thiserror::Error)]
pub enum ObjectsError {
    /// The address of the archive is invalid.
    #[error("'{address}' is not a valid archive address: {what}")]
    Address {
        /// The address, with any secrets removed.
        address: String,
        /// The reason why it is invalid.
        what: String,
    },
    /// The local directory cannot be used.
    #[error("{path}: {source}")]
    Folder {
        /// The path that was accessed.
        path: PathBuf,
        /// The error from the operating system.
        source: std::io::Error,
    },
    /// The object does not exist.
    #[error("{name} does not exist")]
    Missing {
        /// The name of the object.
        name: String,
    },
    /// The object exceeds the caller's size limit.
    #[error("{name} has {got} bytes, at most {most} are allowed")]
    TooLong {
        /// The name of the object.
        name: String,
        /// Its size in bytes.
        got: u64,
        /// The limit in bytes.
        most: u64,
    },
    /// The operation failed, but may succeed if it is retried later.
    #[error("cannot {act} {name}: {what}")]
    Failed {
        /// The operation that failed.
        act: &'static str,
        /// The name of the object or prefix.
        name: String,
        /// The error from the store.
        what: String,
    },
    /// The operation will keep failing until an operator changes the configuration or the store.
    #[error("cannot {act} {name}: {what}")]
    Refused {
        /// The operation that failed.
        act: &'static str,
        /// The name of the object or prefix, or the address of the archive.
        name: String,
        /// The error from the store.
        what: String,
        /// Advice on what to change.
        next: String,
    },
}

impl ObjectsError {
    /// Returns whether the store has said that the bucket or container does not exist.
    pub fn is_missing_bucket(&self) -> bool {
        matches!(self, Self::Refused { next, .. } if next == advice::NO_BUCKET)
    }
}

impl Objects {
    /// Opens the archive at `address`, which is a path, `file:///…`, `s3://bucket/prefix`,
    /// `gs://bucket/prefix` or `az://container/prefix`. Credentials come from the environment.
    ///
    /// # Errors
    ///
    /// Fails if the address or the settings are invalid, or the local directory cannot be used.
    pub fn open(address: &str, access: Access) -> Result<Self, ObjectsError> {
        let invalid = |what: String| ObjectsError::Address {
            address: without_secrets(address),
            what,
        };

        match parse_address(address).map_err(invalid)? {
            Location::Folder(path) => Self::in_folder(&path, access),
            #[cfg(feature = "cloud")]
            Location::Cloud => Self::in_cloud(address, &cloud::Environment::read()),
            #[cfg(not(feature = "cloud"))]
            Location::Cloud => Err(invalid(
                "use a directory, or build this program with the feature 'cloud'".into(),
            )),
        }
    }

    /// Returns the local directory that `address` names, or `None` for a cloud store or an invalid
    /// address. Nothing is opened.
    pub fn directory_of(address: &str) -> Option<PathBuf> {
        match parse_address(address).ok()? {
            Location::Folder(path) => Some(path),
            Location::Cloud => None,
        }
    }

    /// Describes where the objects really are, without any secret. The text is meant for people and
    /// for comparisons, and cannot be opened.
    ///
    /// A directory is `HOST:/CANONICAL/PATH`. A cloud store is `s3://BUCKET/PREFIX`,
    /// `gs://BUCKET/PREFIX` or `az://CONTAINER@ACCOUNT/PREFIX`. A custom server adds ` at URL`, and
    /// a server on this machine also adds ` on HOST`.
    pub fn location(&self) -> String {
        self.location.clone()
    }

    fn in_folder(path: &Path, access: Access) -> Result<Self, ObjectsError> {
        let failed = |source| ObjectsError::Folder {
            path: path.into(),
            source,
        };

        if access == Access::Write && !path.try_exists().map_err(failed)? {
            std::fs::create_dir_all(path).map_err(failed)?;
        }
        let is_folder = std::fs::metadata(path).map_err(failed)?.is_dir();
        if !is_folder {
            let what = "not a directory";
            return Err(failed(std::io::Error::other(what)));
        }

        let path = path.canonicalize().map_err(failed)?;
        let location = format!("{}:{}", host::name(), path.display());
        Ok(Self {
            folder: Some(path.clone()),
            ..Self::of(Folder::new(path), location)
        })
    }

    fn of(store: impl Store + 'static, location: String) -> Self {
        Self {
            store: Box::new(store),
            folder: None,
            location,
            #[cfg(any(test, feature = "testing"))]
            before: None,
        }
    }

    /// Installs a hook that is called before each operation.
    #[cfg(any(test, feature = "testing"))]
    pub fn tell_before(&mut self, hook: impl Fn(&'static str, &str) + Send + Sync + 'static) {
        self.before = Some(Box::new(hook));
    }

    /// Returns the number of operations, in any store, for which this thread has waited one after
    /// another. Operations that run in parallel count once.
    #[cfg(any(test, feature = "testing"))]
    pub fn round_trips() -> u64 {
        parallel::ROUND_TRIPS.get()
    }

    /// Lists the objects under `folder` recursively, sorted by name.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be reached or rejects the request.
    pub fn list(&self, folder: &str) -> Result<Vec<Listed>, ObjectsError> {
        self.list_only(folder, |_| true)
    }

    /// Like [`Objects::list`], but holds only the objects whose names `is_wanted` accepts.
    pub fn list_only(
        &self,
        folder: &str,
        is_wanted: impl Fn(&str) -> bool + Sync,
    ) -> Result<Vec<Listed>, ObjectsError> {
        self.list_sorted(folder, Depth::Any, &is_wanted)
    }

    /// Like [`Objects::list`], but does not descend into the folders within `folder`.
    pub fn list_level(&self, folder: &str) -> Result<Vec<Listed>, ObjectsError> {
        self.list_sorted(folder, Depth::OneLevel, &|_| true)
    }

    fn list_sorted(
        &self,
        folder: &str,
        depth: Depth,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Listed>, ObjectsError> {
        let mut found = self.act("list", folder, |store| store.list(folder, depth, is_wanted))?;
        found.sort_unstable();
        Ok(found)
    }

    /// Reads the object `name`, which must not be larger than `most` bytes.
    ///
    /// # Errors
    ///
    /// Returns [`ObjectsError::Missing`], [`ObjectsError::TooLong`] or an error from the store.
    pub fn get(&self, name: &str, most: u64) -> Result<Bytes, ObjectsError> {
        self.act("read", name, |store| {
            let bytes = store.get(name, most)?;
            StoreError::check_length(bytes.len() as u64, most)?;
            Ok(bytes)
        })
    }

    /// Reads up to `bytes` bytes from the start of the object `name`.
    ///
    /// # Errors
    ///
    /// Returns [`ObjectsError::Missing`] or an error from the store.
    pub fn beginning(&self, name: &str, bytes: u64) -> Result<Bytes, ObjectsError> {
        self.act("read", name, |store| store.beginning(name, bytes))
    }

    /// Creates the object `name`. If it already exists, it is left unchanged and the result is
    /// `false`.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be reached or rejects the request.
    pub fn create(&self, name: &str, bytes: Bytes) -> Result<bool, ObjectsError> {
        self.act("create", name, |store| store.put(name, &bytes, None))
    }

    /// Deletes the object `name` if it exists.
    pub fn remove(&self, name: &str) -> Result<(), ObjectsError> {
        match self.act("remove", name, |store| store.remove(name)) {
            Err(ObjectsError::Missing { .. }) => Ok(()),
            other => other,
        }
    }

    /// Creates or replaces the object `name` by compare-and-swap, and returns whether it did.
    ///
    /// The callback `gives_way` must read the current object and return whether to replace it. If
    /// another writer changes the object in the meantime, the callback is called again, so a
    /// version that the callback has not seen is never overwritten.
    ///
    /// # Errors
    ///
    /// Fails if the callback or the store fails, or if the object keeps changing.
    pub fn advance(
        &self,
        name: &str,
        bytes: &Bytes,
        mut gives_way: impl FnMut() -> Result<bool, ObjectsError>,
    ) -> Result<bool, ObjectsError> {
        for _ in 0..SWAP_ATTEMPTS_MAX {
            // Get the version before the callback reads the contents, so that a change in between
            // makes the swap fail.
            let seen = self.version(name)?;
            if !gives_way()? {
                return Ok(false);
            }
            if self.act("write", name, |store| store.put(name, bytes, seen))? {
                return Ok(true);
            }
        }

        Err(ObjectsError::Failed {
            act: "write",
            name: name.into(),
            what: format!(
                "another writer changed the object during each of {SWAP_ATTEMPTS_MAX} attempts"
            ),
        })
    }

    fn version(&self, name: &str) -> Result<Option<Version>, ObjectsError> {
        self.act("look at", name, |store| store.version(name))
    }

    /// Overwrites an object whatever it contains, to simulate tampering.
    #[cfg(any(test, feature = "testing"))]
    pub fn replace(&self, name: &str, bytes: Bytes) -> Result<(), ObjectsError> {
        self.act("replace", name, |store| {
            while !store.put(name, &bytes, store.version(name)?)? {}
            Ok(())
        })
    }

    /// Runs one operation of the store, and names it and its object in an error.
    fn act<T>(
        &self,
        act: &'static str,
        name: &str,
        operation: impl FnOnce(&dyn Store) -> StoreResult<T>,
    ) -> Result<T, ObjectsError> {
        check_name(name).map_err(|what| StoreError::Failed { what }.about("name", name))?;

        #[cfg(any(test, feature = "testing"))]
        if let Some(before) = &self.before {
            before(act, name);
        }
        #[cfg(any(test, feature = "testing"))]
        parallel::ROUND_TRIPS.set(Self::round_trips() + 1);

        operation(&*self.store).map_err(|error| error.about(act, name))
    }
}

#[cfg(test)]
mod tests;
