//! Keeps the ledger's records of ids out of memory, in a temporary page file.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use consortium_application::{Store, Stored};
use consortium_replica::ledger::{IdFile, StoredIds};

use super::page_store;

/// Returns a file in the private directory `dir`, which disappears when it is dropped.
pub fn temporary(dir: &Path) -> Arc<dyn IdFile> {
    Arc::new(LazyFile {
        dir: Some(dir.into()),
        store: OnceLock::new(),
    })
}

/// Like [`temporary`], in the directory of [`page_store::scratch`].
pub fn scratch() -> Arc<dyn IdFile> {
    Arc::new(LazyFile {
        dir: None,
        store: OnceLock::new(),
    })
}

/// A file that is created on first use, because a small ledger never fills a chunk of ids.
#[derive(Debug)]
struct LazyFile {
    dir: Option<PathBuf>,
    store: OnceLock<Arc<dyn Store>>,
}

impl LazyFile {
    fn put(&self, bytes: &[u8]) -> std::io::Result<Box<dyn Stored>> {
        if let Some(store) = self.store.get() {
            return store.put(bytes);
        }

        let created = match &self.dir {
            Some(dir) => page_store::temporary(dir)?,
            None => page_store::scratch()?,
        };
        self.store.get_or_init(|| created).put(bytes)
    }
}

impl IdFile for LazyFile {
    fn write(&self, bytes: &[u8]) -> Option<Arc<dyn StoredIds>> {
        match self.put(bytes) {
            Ok(stored) => Some(Arc::new(Page(stored))),
            Err(error) => {
                tracing::warn!(%error, "cannot write ids to a file, so they stay in memory");
                None
            }
        }
    }
}

#[derive(Debug)]
struct Page(Box<dyn Stored>);

impl StoredIds for Page {
    fn read(&self) -> Bytes {
        let bytes = self.0.read();
        bytes.expect("the scratch file of ids must be readable; a restart fills it again")
    }
}
