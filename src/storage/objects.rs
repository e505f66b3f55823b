//! Objects: whole byte strings under names, in a folder or in an object store of a cloud.
//!
//! Source: crate object_store; the references of S3, Azure Blob Storage and Google Cloud Storage,
//! for conditional writes. In: names, bytes. Out: the same bytes, or who was first.
//! Holds: an object is there whole or not at all; of several that create one name at once,
//! one does; what is replaced is what was looked at; an object that was created in a folder
//! is durable; no error holds a credential; where the answer to a write got lost, reading the
//! object settles who made it. Elsewhere: what the objects hold (`node::archive`), how a store is
//! reached (`clouds`).

mod address;
mod clouds;
mod credentials;
mod environment;
mod profile;
mod refusal;
mod signing;
mod transport;

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{
    Error, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutOptions, UpdateVersion,
};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

pub use self::address::without_secrets;
use self::address::{Place, place};
use self::environment::Environment;
use self::refusal::{Again, Refusal};
use self::transport::Unanswered;

/// How long one act may take, tries counted in; a stalled transfer is given up.
const ACT_TIMEOUT: Duration = Duration::from_secs(600);
/// How long another archiver may hold the lock of an object, which it writes once meanwhile.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
/// How long apart a lock is tried: to wait for one would hold up the runtime, timeouts too.
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// How often an object is looked at that others replace before we do.
const LOOKS_MAX: usize = 16;

/// What is done with the objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// They are read; a folder must be there.
    Read,
    /// They are written too; a folder is made.
    Write,
}

/// A place that keeps objects.
///
/// Acts block, so it is for threads that no runtime needs.
pub struct Objects {
    store: Arc<dyn ObjectStore>,
    /// What stands before every name.
    prefix: Key,
    /// The folder, where it is one: its lock stands in for a conditional write.
    folder: Option<PathBuf>,
    runtime: Runtime,
    /// Told of every act before it begins, so that a test can change what is there in between.
    #[cfg(test)]
    before: Option<Box<Before>>,
}

/// What is told of an act before it begins: its name, and that of its object.
#[cfg(test)]
type Before = dyn Fn(&'static str, &str) + Send + Sync;

/// An object as a listing names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// Its name.
    pub name: String,
    /// Its length.
    pub bytes: u64,
}

/// Why objects cannot be read or written. An object that was to be created is there whole or not
/// at all.
#[derive(Debug, thiserror::Error)]
pub enum ObjectsError {
    /// The address is none; the operator's fault.
    #[error("'{address}' is no address of an archive: {what}")]
    Address {
        /// What was given.
        address: String,
        /// What is wrong.
        what: String,
    },
    /// The folder cannot be used.
    #[error("{path}: {source}")]
    Folder {
        /// The folder.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// The object is not there.
    #[error("{name} is not there")]
    Missing {
        /// Its name.
        name: String,
    },
    /// The object is longer than any of its kind; nothing of it was read.
    #[error("{name} has {got} bytes, at most {most} are allowed")]
    TooLong {
        /// Its name.
        name: String,
        /// Its length.
        got: u64,
        /// How long it may be.
        most: u64,
    },
    /// The store failed, or refused for now.
    #[error("{act} {name}: {what}")]
    Failed {
        /// What was tried.
        act: &'static str,
        /// The object or the prefix.
        name: String,
        /// What the store said.
        what: String,
    },
    /// The store refused, and will until somebody has changed something.
    #[error("{act} {name}: {what}")]
    Refused {
        /// What was tried.
        act: &'static str,
        /// The object, the prefix or the address.
        name: String,
        /// What the store said.
        what: String,
        /// What is to be changed.
        next: String,
    },
}

impl Objects {
    /// The place at `address`: a folder, as a path or `file:///…`, or `s3://bucket/prefix`,
    /// `gs://bucket/prefix`, `az://container/prefix` with credentials from the environment.
    ///
    /// Errors: [`ObjectsError::Address`], [`ObjectsError::Folder`], [`ObjectsError::Refused`].
    pub fn open(address: &str, access: Access) -> Result<Self, ObjectsError> {
        Self::open_with(address, access, &Environment::read())
    }

    fn open_with(
        address: &str,
        access: Access,
        environment: &Environment,
    ) -> Result<Self, ObjectsError> {
        let wrong = |what: String| ObjectsError::Address {
            address: without_secrets(address),
            what,
        };
        let (scheme, prefix) = match place(address).map_err(wrong)? {
            Place::Folder(path) => return Self::folder(&path, access),
            Place::Cloud(scheme, prefix) => (scheme, prefix),
        };
        let store = clouds::open(&scheme, address, environment);
        let store = store.map_err(|error| {
            let next = "check the address, and the settings in docs/operate/archive.md";
            let refusal = Refusal::of(&error);
            let refusal = refusal.unwrap_or_else(|| Refusal::lasting(told(&error), next));
            ObjectsError::Refused {
                act: "reach",
                name: without_secrets(address),
                what: refusal.what,
                next: refusal.next,
            }
        })?;
        Self::of(store, prefix)
    }

    fn folder(path: &Path, access: Access) -> Result<Self, ObjectsError> {
        let failed = |source| ObjectsError::Folder {
            path: path.into(),
            source,
        };
        if access == Access::Write && !path.exists() {
            std::fs::create_dir_all(path).map_err(failed)?;
        }
        let is_folder = std::fs::metadata(path).map_err(failed)?.is_dir();
        if !is_folder {
            let what = "it is a file and no folder";
            return Err(failed(std::io::Error::other(what)));
        }
        let store = LocalFileSystem::new_with_prefix(path);
        let store = store.map_err(|error| failed(std::io::Error::other(error)))?;
        let opened = Self::of(Arc::new(store.with_fsync(true)), Key::default())?;
        Ok(Self {
            folder: Some(path.into()),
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
            runtime,
            #[cfg(test)]
            before: None,
        })
    }

    /// Several doors to one place in memory.
    #[cfg(test)]
    pub(crate) fn in_memory(doors: usize) -> Vec<Self> {
        let store: Arc<dyn ObjectStore> = Arc::new(object_store::memory::InMemory::new());
        let door = |_| Self::of(Arc::clone(&store), Key::default()).expect("a runtime");
        (0..doors).map(door).collect()
    }

    /// Has `told` called before every act, with its name and its object's.
    #[cfg(test)]
    pub(crate) fn tell_before(
        &mut self,
        told: impl Fn(&'static str, &str) + Send + Sync + 'static,
    ) {
        self.before = Some(Box::new(told));
    }

    /// What lies in `folder` and below it, by name.
    ///
    /// Errors: [`ObjectsError::Failed`].
    pub fn list(&self, folder: &str) -> Result<Vec<Listed>, ObjectsError> {
        let prefix = self.key(folder)?;
        let whole = self.prefix.as_ref();
        let found = self.act("list", folder, async {
            let listed = self.store.list(Some(&prefix));
            listed
                .map_ok(|meta| {
                    let name = meta.location.as_ref();
                    let name = name.strip_prefix(whole).unwrap_or(name);
                    Listed {
                        name: name.trim_start_matches('/').to_owned(),
                        bytes: meta.size,
                    }
                })
                .try_collect::<Vec<Listed>>()
                .await
        });
        let mut found = match found {
            Err(ObjectsError::Missing { .. }) => Vec::new(),
            other => other?,
        };
        found.sort_unstable();
        Ok(found)
    }

    /// The object `name`, of at most `most` bytes.
    ///
    /// Errors: [`ObjectsError::Missing`], [`ObjectsError::TooLong`], [`ObjectsError::Failed`].
    pub fn get(&self, name: &str, most: u64) -> Result<Bytes, ObjectsError> {
        let key = self.key(name)?;
        let got = self.act("read", name, async {
            let found = self.store.get(&key).await?;
            match found.meta.size {
                size if size > most => Ok(Err(size)),
                _ => found.bytes().await.map(Ok),
            }
        })?;
        let too_long = |got| ObjectsError::TooLong {
            name: name.into(),
            got,
            most,
        };
        let bytes = got.map_err(too_long)?;
        match bytes.len() as u64 > most {
            true => Err(too_long(bytes.len() as u64)),
            false => Ok(bytes),
        }
    }

    /// The first `bytes` bytes of the object `name`, fewer where it is shorter.
    ///
    /// Errors: [`ObjectsError::Missing`], [`ObjectsError::Failed`].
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

    /// Makes the object `name`; false where there is one, which stays as it is.
    ///
    /// Errors: [`ObjectsError::Failed`].
    pub fn create(&self, name: &str, bytes: Bytes) -> Result<bool, ObjectsError> {
        let key = self.key(name)?;
        self.act("create", name, self.put(&key, &bytes, PutMode::Create))
    }

    /// Removes the object `name`, if it is there; in a folder its bytes are overwritten too.
    ///
    /// Errors: [`ObjectsError::Failed`], [`ObjectsError::Refused`], [`ObjectsError::Folder`].
    pub(crate) fn erase(&self, name: &str) -> Result<(), ObjectsError> {
        let key = self.key(name)?;
        let path = self.folder.as_ref().map(|folder| folder.join(name));
        let open = |path| File::options().write(true).open(path).ok();
        // Overwritten once it has no name, so that nobody finds zeros under one.
        let file = path.as_ref().and_then(open);
        match self.act("remove", name, self.store.delete(&key)) {
            Ok(()) | Err(ObjectsError::Missing { .. }) => {}
            Err(error) => return Err(error),
        }
        // A server that knows no deleting may say of the request that it is not found.
        if self.act("look at", name, self.version(&key))?.is_some() {
            return Err(ObjectsError::Failed {
                act: "remove",
                name: name.into(),
                what: "it is still there".into(),
            });
        }
        let Some((mut file, path)) = file.zip(path) else {
            return Ok(());
        };
        let mut wipe = || {
            let mut zeros = io::Read::take(io::repeat(0), file.metadata()?.len());
            io::copy(&mut zeros, &mut file)?;
            file.sync_all()
        };
        wipe().map_err(|source| ObjectsError::Folder { path, source })
    }

    /// Makes the object `name`, in the place of one that is there where `gives_way`, which reads it
    /// itself, says so; whether that was done. It is asked again when another one wrote meanwhile,
    /// so nothing is replaced that it was not asked about.
    ///
    /// Errors: [`ObjectsError::Failed`], and those of `gives_way`.
    pub fn advance(
        &self,
        name: &str,
        bytes: &Bytes,
        mut gives_way: impl FnMut() -> Result<bool, ObjectsError>,
    ) -> Result<bool, ObjectsError> {
        let key = self.key(name)?;
        for _ in 0..LOOKS_MAX {
            // Before it is read: what is read is not older, so a change in between is seen.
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
            what: format!("it was another one at each of {LOOKS_MAX} looks"),
        })
    }

    /// Makes the object `name` where it is as `seen`, or not there as then; whether it was.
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
            drop(lock); // held until the object is there
            put
        })
    }

    /// Writes an object where `mode` lets it; whether it did.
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
        // It was done before the answer got lost, or somebody wrote the very same.
        if unanswered.is_set() && self.holds(key, bytes).await {
            return Ok(true);
        }
        let Some(error) = failed else {
            return Ok(false);
        };
        // Who may not replace an object is told so before it is told that there is one.
        let is_refused = is_new && Refusal::of(&error).is_some();
        match is_refused && matches!(self.version(key).await, Ok(Some(_))) {
            true => Ok(false),
            false => Err(error),
        }
    }

    /// Whether these are the bytes of the object.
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

    /// Makes the object `name`, whatever is there: as somebody does who changes it by hand.
    #[cfg(test)]
    pub(crate) fn replace(&self, name: &str, bytes: Bytes) -> Result<(), ObjectsError> {
        let key = self.key(name)?;
        self.act("replace", name, async {
            self.store.put(&key, bytes.into()).await.map(drop)
        })
    }

    fn key(&self, name: &str) -> Result<Key, ObjectsError> {
        let name = Key::parse(name).map_err(|error| ObjectsError::Failed {
            act: "name",
            name: name.into(),
            what: told(&error),
        })?;
        Ok(self.prefix.parts().chain(name.parts()).collect())
    }

    fn act<T>(
        &self,
        act: &'static str,
        name: &str,
        doing: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, ObjectsError> {
        #[cfg(test)]
        self.before.iter().for_each(|before| before(act, name));
        let failed = |what: String| ObjectsError::Failed {
            act,
            name: name.into(),
            what,
        };
        match self
            .runtime
            .block_on(async { timeout(ACT_TIMEOUT, doing).await })
        {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(Error::NotFound { .. })) => Err(ObjectsError::Missing { name: name.into() }),
            Ok(Err(error)) => Err(match Refusal::of(&error) {
                None => failed(told(&error)),
                Some(Refusal {
                    again, what, next, ..
                }) if again != Again::Never => failed(format!("{what}; {next}")),
                Some(Refusal { what, next, .. }) => ObjectsError::Refused {
                    act,
                    name: name.into(),
                    what,
                    next,
                },
            }),
            Err(_) => Err(failed(format!("no end after {} s", ACT_TIMEOUT.as_secs()))),
        }
    }
}

/// The lock of who replaces the object `key` in `folder`. Its file stays, and no listing has a name
/// that ends so.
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

/// Tries to lock `file` until nobody else does.
async fn lock(file: File) -> io::Result<File> {
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => sleep(LOCK_PAUSE).await,
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}

/// What an error says, with its causes, on one line and without secrets.
fn told(error: &dyn std::error::Error) -> String {
    let mut told = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let what = error.to_string();
        if !told.contains(&what) {
            told = format!("{told}: {what}");
        }
        cause = error.source();
    }
    // What was not expected is quoted: a key, where a file of credentials is malformed.
    if let (Some(from), Some(to)) = (told.find("string \""), told.rfind("\", expected"))
        && from < to
    {
        told.replace_range(from + "string ".len()..=to, "…");
    }
    let words = told
        .split_whitespace()
        .map(|word| match word.contains("://") {
            true => without_secrets(word),
            false => word.to_owned(),
        });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests;
