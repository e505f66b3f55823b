//! Implements an application's [`Store`] with a page file.
//!
//! `records` gets the durable page file of the local database (see `saved_state`). Any other
//! application gets a temporary one.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{PageAddress, Store, Stored};
use consortium_storage::{PageFile, PageSlot};

/// A page file in the form that applications use.
#[derive(Debug)]
pub(crate) struct PageStore(pub(crate) PageFile);

/// Returns a store whose file is in the private directory `dir`, and disappears when it is dropped.
pub fn temporary(dir: &Path) -> io::Result<Arc<dyn Store>> {
    Ok(Arc::new(PageStore(PageFile::temporary(dir)?)))
}

#[derive(Debug)]
struct Slot(PageSlot);

fn stored(slot: PageSlot) -> Box<dyn Stored> {
    Box::new(Slot(slot))
}

impl Store for PageStore {
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>> {
        Ok(self.put_all(&[bytes])?.remove(0))
    }

    fn put_all(&self, pages: &[&[u8]]) -> io::Result<Vec<Box<dyn Stored>>> {
        Ok(self.0.write(pages)?.into_iter().map(stored).collect())
    }

    fn claim(&self, address: PageAddress) -> Option<Box<dyn Stored>> {
        Some(stored(self.0.claim(address)))
    }
}

impl Stored for Slot {
    fn read(&self) -> io::Result<Bytes> {
        self.0.read().map_err(io::Error::other)
    }

    fn address(&self) -> Option<PageAddress> {
        Some(self.0.address())
    }
}
