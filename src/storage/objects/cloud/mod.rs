//! The store in a bucket of Amazon S3, Azure Blob Storage or Google Cloud Storage.
//!
//! The `object_store` crate implements the protocols. This module blocks on its futures, and turns
//! its errors into advice for the operator.

mod credentials;
mod environment;
mod location;
mod providers;
mod refusal;
mod signing;
mod transport;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_util::without_secrets;
use futures_util::TryStreamExt;
use object_store::path::Path as Key;
use object_store::{
    Error, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutOptions, UpdateVersion,
};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

pub(super) use self::environment::Environment;
use self::refusal::{Retry, StoreRefusal};
use self::transport::Unanswered;
use super::store::{Depth, Store, StoreError, StoreResult, Version};
use super::{Listed, Objects, ObjectsError};

/// The time limit for one operation, including retries, so that a stalled transfer is abandoned.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(600);

impl Objects {
    /// Opens the bucket at `address`, which `parse_address` has accepted. It sends no request.
    pub(super) fn in_cloud(address: &str, environment: &Environment) -> Result<Self, ObjectsError> {
        let (cloud, location) = Cloud::open(address, environment)?;
        Ok(Self::of(cloud, location))
    }

    /// Returns the given number of handles, which all share one in-memory store.
    #[cfg(any(test, feature = "testing"))]
    pub fn in_memory(handles: usize) -> Vec<Self> {
        let store: Arc<dyn ObjectStore> = Arc::new(object_store::memory::InMemory::new());
        let handle = |_| {
            let cloud = Cloud::new(Arc::clone(&store), "").expect("a runtime");
            Self::of(cloud, "memory".into())
        };
        (0..handles).map(handle).collect()
    }
}

struct Cloud {
    store: Arc<dyn ObjectStore>,
    /// The prefix of all object names in the store.
    prefix: Key,
    runtime: Runtime,
}

impl Cloud {
    /// Returns the store at `address` with its location.
    fn open(address: &str, environment: &Environment) -> Result<(Self, String), ObjectsError> {
        let (scheme, _) = address.split_once(':').unwrap_or_default();
        let provider = providers::open(&scheme.to_ascii_lowercase(), address, environment);
        let provider = provider.map_err(|error| {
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

        let (_, prefix) = location::split(address);
        let cloud = Self::new(provider.store, prefix);
        let cloud = cloud.map_err(|error| error.about("reach", &without_secrets(address)))?;
        Ok((cloud, provider.location))
    }

    fn new(store: Arc<dyn ObjectStore>, prefix: &str) -> StoreResult<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;

        Ok(Self {
            store,
            prefix: parse_key(prefix)?,
            runtime,
        })
    }

    fn key(&self, name: &str) -> StoreResult<Key> {
        let name = parse_key(name)?;
        Ok(self.prefix.parts().chain(name.parts()).collect())
    }

    fn listed(&self, meta: &ObjectMeta) -> Listed {
        let name: &str = meta.location.as_ref();
        let name = name.strip_prefix(self.prefix.as_ref()).unwrap_or(name);
        Listed {
            name: name.trim_start_matches('/').to_owned(),
            bytes: meta.size,
        }
    }

    fn wait<T>(&self, request: impl Future<Output = Result<T, Error>>) -> StoreResult<T> {
        let limited = async { timeout(OPERATION_TIMEOUT, request).await };
        match self.runtime.block_on(limited) {
            Ok(result) => Ok(result?),
            Err(_) => Err(StoreError::Failed {
                what: format!("timeout after {} s", OPERATION_TIMEOUT.as_secs()),
            }),
        }
    }

    /// Writes an object under the condition `mode`, and returns whether the condition was met.
    async fn put_if(&self, key: &Key, bytes: &Bytes, mode: PutMode) -> Result<bool, Error> {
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
        if is_refused && matches!(self.head(key).await, Ok(Some(_))) {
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

    async fn head(&self, key: &Key) -> Result<Option<ObjectMeta>, Error> {
        match self.store.head(key).await {
            Ok(meta) => Ok(Some(meta)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Store for Cloud {
    fn list(
        &self,
        folder: &str,
        depth: Depth,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> StoreResult<Vec<Listed>> {
        let prefix = self.key(folder)?;
        let found = match depth {
            Depth::OneLevel => {
                let level = self.wait(self.store.list_with_delimiter(Some(&prefix)));
                level.map(|level| {
                    let listed = level.objects.iter().map(|meta| self.listed(meta));
                    listed.filter(|listed| is_wanted(&listed.name)).collect()
                })
            }
            // This takes one request for every thousand objects, each with its own time limit.
            Depth::Any => {
                let listing = self.store.list(Some(&prefix));
                let listing = listing
                    .map_ok(|meta| self.listed(&meta))
                    .try_filter(|listed| std::future::ready(is_wanted(&listed.name)))
                    .try_collect();
                self.runtime.block_on(listing).map_err(StoreError::from)
            }
        };

        // A store lists any prefix of a bucket that exists.
        if let Err(StoreError::Missing) = found {
            let what = "the store responded with 404; check the address and the bucket".into();
            return Err(StoreError::Failed { what });
        }
        found
    }

    fn get(&self, name: &str, most: u64) -> StoreResult<Bytes> {
        let found = self.wait(self.store.get(&self.key(name)?))?;
        StoreError::check_length(found.meta.size, most)?;
        self.wait(found.bytes())
    }

    fn beginning(&self, name: &str, bytes: u64) -> StoreResult<Bytes> {
        let key = self.key(name)?;
        match self.wait(self.store.head(&key))?.size.min(bytes) {
            0 => Ok(Bytes::new()),
            most => self.wait(self.store.get_range(&key, 0..most)),
        }
    }

    fn version(&self, name: &str) -> StoreResult<Option<Version>> {
        let meta = self.wait(self.head(&self.key(name)?))?;
        Ok(meta.map(|meta| Version {
            tag: meta.e_tag,
            id: meta.version,
        }))
    }

    fn check_version(&self, name: &str, id: &str) -> StoreResult<()> {
        let options = GetOptions::new().with_head(true).with_version(Some(id));
        self.wait(self.store.get_opts(&self.key(name)?, options))?;
        Ok(())
    }

    fn put(&self, name: &str, bytes: &Bytes, seen: Option<Version>) -> StoreResult<bool> {
        let mode = match seen {
            None => PutMode::Create,
            Some(seen) => PutMode::Update(UpdateVersion {
                e_tag: seen.tag,
                version: seen.id,
            }),
        };
        self.wait(self.put_if(&self.key(name)?, bytes, mode))
    }

    fn remove(&self, name: &str) -> StoreResult<()> {
        self.wait(self.store.delete(&self.key(name)?))
    }
}

impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        if let Error::NotFound { .. } = error {
            return Self::Missing;
        }

        match StoreRefusal::of(&error) {
            None => Self::Failed {
                what: error_text(&error),
            },
            Some(refusal) if refusal.retry == Retry::Never => Self::Refused {
                what: refusal.what,
                next: refusal.next,
            },
            Some(refusal) => Self::Failed {
                what: format!("{}; {}", refusal.what, refusal.next),
            },
        }
    }
}

fn parse_key(name: &str) -> StoreResult<Key> {
    Key::parse(name).map_err(|error| StoreError::Failed {
        what: error_text(&error),
    })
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
