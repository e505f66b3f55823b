//! Blocking access to the objects of an archive, in a local directory or in Amazon S3, Azure Blob
//! Storage or Google Cloud Storage.
//!
//! Several members may write to one archive, so all writes are conditional: an object is either
//! created if absent or replaced by compare-and-swap. The `object_store` crate implements the
//! protocols. A local directory has no compare-and-swap, so a lock file is used there.
//! `offline::archive` defines the contents of the objects.
//!
//! Invariants:
//! - An object is written atomically, and is durable in a local directory when the write returns.
//!   The `object_store` crate provides both if its syncing is enabled. Enforced by `folder`.
//! - If several writers create the same name at once, exactly one write takes effect. Tested by
//!   `of_many_that_create_one_object_one_does`.
//! - An object is replaced only if it has not changed since the caller inspected it. Tested by
//!   `what_another_one_wrote_since_it_was_looked_at_is_not_replaced`.
//! - If the response to a write is lost, the object is read back to learn whether the write
//!   succeeded. Tested by `who_wrote_an_object_whose_answer_got_lost_is_settled_by_reading_it`.
//! - Error messages contain no credentials. Tested by `what_an_error_quotes_is_no_secret`.

mod address;
mod clouds;
mod credentials;
mod environment;
mod erasure;
mod location;
mod parallel;
mod profile;
mod refusal;
mod signing;
mod transport;

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use self::erasure::OLD_VERSIONS_ADVICE;
pub use self::parallel::{PARALLEL_REQUESTS, ReadAhead, in_parallel};
use bytes::Bytes;
pub use consortium_util::without_secrets;
use futures_util::TryStreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{
    Error, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutOptions, UpdateVersion,
};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

use self::address::{Location, parse_address};
use self::environment::Environment;
use self::refusal::{Retry, StoreRefusal};
use self::transport::Unanswered;

/// The time limit for one operation, including retries, so that a stalled transfer is abandoned.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(600);
/// How long to wait for another archiver's lock. The holder only needs it for one write.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
/// The polling interval for a file lock. We poll because a blocking wait would stall the async
/// runtime, and its timeouts would not fire.
const LOCK_PAUSE: Duration = Duration::from_millis(20);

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
    store: Arc<dyn ObjectStore>,
    /// The prefix of all object names in the store.
    prefix: Key,
    /// The local directory, if the store is one. Lock files in it emulate conditional writes.
    folder: Option<PathBuf>,
    location: String,
    runtime: Runtime,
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
        matches!(self, Self::Refused { next, .. } if next == refusal::NO_BUCKET)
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
        Self::open_with(address, access, &Environment::read())
    }

    fn open_with(
        address: &str,
        access: Access,
        environment: &Environment,
    ) -> Result<Self, ObjectsError> {
        let invalid = |what: String| ObjectsError::Address {
            address: without_secrets(address),
            what,
        };
        let (scheme, prefix) = match parse_address(address).map_err(invalid)? {
            Location::Folder(path) => return Self::folder(&path, access),
            Location::Cloud(scheme, prefix) => (scheme, prefix),
        };

        let cloud = clouds::open(&scheme, address, environment);
        let cloud = cloud.map_err(|error| {
            let next = "check the address, and the settings in docs/operate/archive.md";
            let refusal = StoreRefusal::of(&error);
            let refusal =
                refusal.unwrap_or_else(|| StoreRefusal::permanent(error_text(&error), next));
            ObjectsError::Refused {
                act: "reach",
                name: without_secrets(address),
                what: refusal.what,
                next: refusal.next,
            }
        })?;

        Ok(Self {
            location: cloud.location,
            ..Self::of(cloud.store, prefix)?
        })
    }

    /// Returns the local directory that `address` names, or `None` for a cloud store or an invalid
    /// address. Nothing is opened.
    pub fn directory_of(address: &str) -> Option<PathBuf> {
        match parse_address(address).ok()? {
            Location::Folder(path) => Some(path),
            Location::Cloud(..) => None,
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

    fn folder(path: &Path, access: Access) -> Result<Self, ObjectsError> {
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

        let store = LocalFileSystem::new_with_prefix(path);
        let store = store.map_err(|error| failed(std::io::Error::other(error)))?;
        let opened = Self::of(Arc::new(store.with_fsync(true)), Key::default())?;
        Ok(Self {
            folder: Some(path.into()),
            location: location::of_directory(&path.canonicalize().map_err(failed)?),
            ..opened
        })
    }

    fn of(store: Arc<dyn ObjectStore>, prefix: Key) -> Result<Self, ObjectsError> {
        let built = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let runtime = built.map_err(|source| ObjectsError::Failed {
            act: "start",
            name: "a runtime".into(),
            what: source.to_string(),
        })?;

        Ok(Self {
            store,
            prefix,
            folder: None,
            location: "memory".into(),
            runtime,
            #[cfg(any(test, feature = "testing"))]
            before: None,
        })
    }

    /// Returns the given number of handles, which all share one in-memory store.
    #[cfg(any(test, feature = "testing"))]
    pub fn in_memory(doors: usize) -> Vec<Self> {
        let store: Arc<dyn ObjectStore> = Arc::new(object_store::memory::InMemory::new());
        let handle = |_| Self::of(Arc::clone(&store), Key::default()).expect("a runtime");
        (0..doors).map(handle).collect()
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
        let prefix = self.key(folder)?;

        // A listing takes one request for every thousand objects, each with its own time limit.
        let found = self.act_within(Duration::MAX, "list", folder, async {
            let listed = self.store.list(Some(&prefix));
            listed
                .map_ok(|meta| self.listed(&meta))
                .try_filter(|listed| std::future::ready(is_wanted(&listed.name)))
                .try_collect::<Vec<Listed>>()
                .await
        });
        let mut found = self.listing(found)?;

        found.sort_unstable();
        Ok(found)
    }

    /// Like [`Objects::list`], but does not descend into the folders within `folder`.
    pub fn list_level(&self, folder: &str) -> Result<Vec<Listed>, ObjectsError> {
        let prefix = self.key(folder)?;
        let listing = self.store.list_with_delimiter(Some(&prefix));
        let found = self.act("list", folder, listing);
        let found = self.listing(found.map(|found| found.objects))?;

        let mut found: Vec<Listed> = found.iter().map(|meta| self.listed(meta)).collect();
        found.sort_unstable();
        Ok(found)
    }

    /// Decides what a listing that was not found means. A directory is only created with its first
    /// file, but a cloud store lists any prefix of a bucket that exists.
    fn listing<T>(&self, found: Result<Vec<T>, ObjectsError>) -> Result<Vec<T>, ObjectsError> {
        match found {
            Err(ObjectsError::Missing { .. }) if self.folder.is_some() => Ok(Vec::new()),
            Err(ObjectsError::Missing { name }) => Err(ObjectsError::Failed {
                act: "list",
                name,
                what: "the store responded with 404; check the address and the bucket".into(),
            }),
            other => other,
        }
    }

    fn listed(&self, meta: &ObjectMeta) -> Listed {
        let name: &str = meta.location.as_ref();
        let name = name.strip_prefix(self.prefix.as_ref()).unwrap_or(name);
        Listed {
            name: name.trim_start_matches('/').to_owned(),
            bytes: meta.size,
        }
    }

    /// Reads the object `name`, which must not be larger than `most` bytes.
    ///
    /// # Errors
    ///
    /// Returns [`ObjectsError::Missing`], [`ObjectsError::TooLong`] or an error from the store.
    pub fn get(&self, name: &str, most: u64) -> Result<Bytes, ObjectsError> {
        let key = self.key(name)?;
        let got = self.act("read", name, async {
            let found = self.store.get(&key).await?;
            if found.meta.size > most {
                return Ok(Err(found.meta.size));
            }
            found.bytes().await.map(Ok)
        })?;

        let too_long = |got| ObjectsError::TooLong {
            name: name.into(),
            got,
            most,
        };
        let bytes = got.map_err(too_long)?;
        if bytes.len() as u64 > most {
            return Err(too_long(bytes.len() as u64));
        }
        Ok(bytes)
    }

    /// Reads up to `bytes` bytes from the start of the object `name`.
    ///
    /// # Errors
    ///
    /// Returns [`ObjectsError::Missing`] or an error from the store.
    pub fn beginning(&self, name: &str, bytes: u64) -> Result<Bytes, ObjectsError> {
        let key = self.key(name)?;
        self.act("read", name, async {
            let size = self.store.head(&key).await?.size;
            match size.min(bytes) {
                0 => Ok(Bytes::new()),
                most => self.store.get_range(&key, 0..most).await,
            }
        })
    }

    /// Creates the object `name`. If it already exists, it is left unchanged and the result is
    /// `false`.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be reached or rejects the request.
    pub fn create(&self, name: &str, bytes: Bytes) -> Result<bool, ObjectsError> {
        let key = self.key(name)?;
        self.act("create", name, self.put(&key, &bytes, PutMode::Create))
    }

    /// Deletes the object `name` if it exists.
    pub fn remove(&self, name: &str) -> Result<(), ObjectsError> {
        let key = self.key(name)?;
        match self.act("remove", name, self.store.delete(&key)) {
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
        let key = self.key(name)?;
        for _ in 0..SWAP_ATTEMPTS_MAX {
            // Get the version before the callback reads the contents, so that a change in between
            // makes the swap fail.
            let seen = self.act("look at", name, self.version(&key))?;
            if !gives_way()? {
                return Ok(false);
            }
            if self.exchange(name, seen, bytes)? {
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

    /// Writes the object if its version is still `seen` (`None` means absent), and returns whether
    /// it did.
    fn exchange(
        &self,
        name: &str,
        seen: Option<UpdateVersion>,
        bytes: &Bytes,
    ) -> Result<bool, ObjectsError> {
        let key = self.key(name)?;
        self.act("write", name, async {
            let mut lock = None;
            let mode = match (seen, &self.folder) {
                (None, _) => PutMode::Create,
                (Some(seen), None) => PutMode::Update(seen),
                (Some(seen), Some(folder)) => {
                    lock = Some(locked(folder, &key).await?);
                    if self.version(&key).await? != Some(seen) {
                        return Ok(false);
                    }
                    PutMode::Overwrite
                }
            };

            let put = self.put(&key, bytes, mode).await;
            drop(lock); // The lock must be held until the write completes.
            put
        })
    }

    /// Writes an object under the condition `mode`, and returns whether the condition was met.
    async fn put(&self, key: &Key, bytes: &Bytes, mode: PutMode) -> Result<bool, Error> {
        let is_new = mode == PutMode::Create;
        let unanswered = Unanswered::default();
        let mut options = PutOptions::from(mode);
        options.extensions.insert(unanswered.clone());

        let put = self.store.put_opts(key, bytes.clone().into(), options);
        let failed = match put.await {
            Ok(_) => return Ok(true),
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => None,
            Err(Error::NotFound { .. }) if !is_new => None,
            Err(error) => Some(error),
        };

        // Either our write succeeded and its response was lost, or another writer stored identical
        // bytes.
        if unanswered.is_set() && self.holds(key, bytes).await {
            return Ok(true);
        }
        let Some(error) = failed else {
            return Ok(false);
        };

        // Treat "forbidden" as "already exists" if the object does exist. Cloud stores check
        // permissions first, so they respond with "forbidden" if our credentials may create objects
        // but not overwrite them.
        let is_refused = is_new && StoreRefusal::of(&error).is_some();
        if is_refused && matches!(self.version(key).await, Ok(Some(_))) {
            return Ok(false);
        }

        Err(error)
    }

    /// Returns whether the object contains exactly `bytes`.
    async fn holds(&self, key: &Key, bytes: &Bytes) -> bool {
        let Ok(found) = self.store.get(key).await else {
            return false;
        };
        found.meta.size == bytes.len() as u64 && found.bytes().await.is_ok_and(|held| held == bytes)
    }

    async fn version(&self, key: &Key) -> Result<Option<UpdateVersion>, Error> {
        match self.store.head(key).await {
            Ok(ObjectMeta { e_tag, version, .. }) => Ok(Some(UpdateVersion { e_tag, version })),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Overwrites an object unconditionally, to simulate tampering.
    #[cfg(any(test, feature = "testing"))]
    pub fn replace(&self, name: &str, bytes: Bytes) -> Result<(), ObjectsError> {
        let key = self.key(name)?;
        self.act("replace", name, async {
            self.store.put(&key, bytes.into()).await.map(drop)
        })
    }

    fn key(&self, name: &str) -> Result<Key, ObjectsError> {
        let name = Key::parse(name).map_err(|error| ObjectsError::Failed {
            act: "name",
            name: name.into(),
            what: error_text(&error),
        })?;
        Ok(self.prefix.parts().chain(name.parts()).collect())
    }

    fn act<T>(
        &self,
        act: &'static str,
        name: &str,
        doing: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, ObjectsError> {
        self.act_within(OPERATION_TIMEOUT, act, name, doing)
    }

    fn act_within<T>(
        &self,
        limit: Duration,
        act: &'static str,
        name: &str,
        doing: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, ObjectsError> {
        #[cfg(any(test, feature = "testing"))]
        if let Some(before) = &self.before {
            before(act, name);
        }
        #[cfg(any(test, feature = "testing"))]
        parallel::ROUND_TRIPS.set(Self::round_trips() + 1);

        let failed = |what: String| ObjectsError::Failed {
            act,
            name: name.into(),
            what,
        };

        let error = match self.runtime.block_on(async { timeout(limit, doing).await }) {
            Ok(Ok(done)) => return Ok(done),
            Ok(Err(Error::NotFound { .. })) => {
                return Err(ObjectsError::Missing { name: name.into() });
            }
            Ok(Err(error)) => error,
            Err(_) => return Err(failed(format!("timeout after {} s", limit.as_secs()))),
        };

        let Some(refusal) = StoreRefusal::of(&error) else {
            return Err(failed(error_text(&error)));
        };
        if refusal.retry != Retry::Never {
            return Err(failed(format!("{}; {}", refusal.what, refusal.next)));
        }
        Err(ObjectsError::Refused {
            act,
            name: name.into(),
            what: refusal.what,
            next: refusal.next,
        })
    }
}

/// Acquires the lock for replacing the object `key` in a local directory. The lock file is never
/// removed, and `object_store` omits names that end in `#0` from listings.
async fn locked(folder: &Path, key: &Key) -> Result<File, Error> {
    let path = folder.join(format!("{key}#0"));
    let opened = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path);

    let locked = match opened {
        Ok(file) => timeout(LOCK_TIMEOUT, lock(file)).await.unwrap_or_else(|_| {
            let what = format!("another archiver holds the lock {}", path.display());
            Err(io::Error::other(what))
        }),
        Err(error) => Err(error),
    };

    locked.map_err(|error| Error::Generic {
        store: "folder",
        source: error.into(),
    })
}

/// Polls until it has locked `file`.
async fn lock(file: File) -> io::Result<File> {
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => sleep(LOCK_PAUSE).await,
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}

/// Formats an error and its causes on one line, with secrets removed.
fn error_text(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let what = error.to_string();
        if !text.contains(&what) {
            text = format!("{text}: {what}");
        }
        cause = error.source();
    }

    // A parse error quotes the unexpected value, which may be a secret from a malformed credentials
    // file.
    if let Some(from) = text.find("string \"")
        && let Some(to) = text.rfind("\", expected")
        && from < to
    {
        text.replace_range(from + "string ".len()..=to, "…");
    }

    let words = text.split_whitespace().map(|word| {
        if word.contains("://") {
            without_secrets(word)
        } else {
            word.to_owned()
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests;
