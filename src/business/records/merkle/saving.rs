//! The parts of saving an image that the map and the ordered tree share.

use std::collections::VecDeque;
use std::fmt::{self, Debug};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{PageAddress, Store, Stored, UnstoredPages};

/// An immutable page that is in memory at least until it has been stored.
pub(crate) trait Storable: Debug + Send + Sync {
    /// Returns the size of the page, which must not change.
    fn page_bytes(&self) -> usize;

    fn is_stored(&self) -> bool;

    /// Returns the bytes to store, even if another thread has just stored them.
    fn to_page(&self) -> Bytes;

    /// Takes the handle of the stored page. If two threads store it, the first handle must be kept.
    fn set_stored(&self, handle: Box<dyn Stored>);
}

/// Writes those `pages` that have not been stored yet.
pub(crate) fn store_all<'a, P: Storable + ?Sized + 'a>(
    pages: impl Iterator<Item = &'a P>,
    store: &dyn Store,
) -> io::Result<()> {
    let pages = Vec::from_iter(pages.filter(|page| !page.is_stored()));
    if pages.is_empty() {
        return Ok(());
    }

    let contents = Vec::from_iter(pages.iter().map(|page| page.to_page()));
    let handles = store.put_all(&Vec::from_iter(contents.iter().map(|bytes| &bytes[..])))?;
    // A buffer can be reused only if nothing else refers to it when its page leaves memory.
    drop(contents);

    for (page, handle) in pages.iter().zip(handles) {
        page.set_stored(handle);
    }
    Ok(())
}

type WriteJob = Box<dyn Fn(&dyn Store) -> io::Result<()> + Send + Sync>;

/// Writes pages that can be encoded only when other pages have their addresses.
struct LaterWrite {
    estimated_bytes: usize,
    job: WriteJob,
}

impl Debug for LaterWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LaterWrite").finish_non_exhaustive()
    }
}

/// The pages that saving an image would write, for a member that writes them gradually first.
#[derive(Debug, Default)]
pub(crate) struct Unstored {
    pages: VecDeque<Arc<dyn Storable>>,
    later: VecDeque<LaterWrite>,
    bytes: usize,
}

impl Unstored {
    /// Adds `page`, unless it has been stored.
    pub(crate) fn push(&mut self, page: Arc<dyn Storable>) {
        if !page.is_stored() {
            self.bytes += page.page_bytes();
            self.pages.push_back(page);
        }
    }

    /// Adds a job that runs after all pages and all earlier jobs. It is repeated if it fails.
    pub(crate) fn push_write(
        &mut self,
        estimated_bytes: usize,
        job: impl Fn(&dyn Store) -> io::Result<()> + Send + Sync + 'static,
    ) {
        let job = Box::new(job);
        self.bytes += estimated_bytes;
        self.later.push_back(LaterWrite {
            estimated_bytes,
            job,
        });
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.pages.is_empty() && self.later.is_empty()
    }

    fn run_jobs(&mut self, bytes_max: usize, store: &dyn Store) -> io::Result<()> {
        let mut written = 0;
        while let Some(next) = self.later.front()
            && (written == 0 || written + next.estimated_bytes <= bytes_max)
        {
            (next.job)(store)?;
            written += next.estimated_bytes;
            self.bytes -= next.estimated_bytes;
            self.later.pop_front();
        }
        Ok(())
    }
}

impl UnstoredPages for Unstored {
    fn bytes(&self) -> usize {
        self.bytes
    }

    fn write(&mut self, bytes_max: usize, store: &dyn Store) -> io::Result<()> {
        if self.pages.is_empty() {
            return self.run_jobs(bytes_max, store);
        }

        let mut count = 0;
        let mut written = 0;
        for page in &self.pages {
            let more = if page.is_stored() {
                0
            } else {
                page.page_bytes()
            };
            if written > 0 && written + more > bytes_max {
                break;
            }
            count += 1;
            written += more;
        }

        store_all(self.pages.range(..count).map(|page| &**page), store)?;
        let done = self.pages.drain(..count);
        self.bytes -= done.map(|page| page.page_bytes()).sum::<usize>();
        Ok(())
    }
}

/// How the pages of an image differ from those of the image that was saved before it. A page that
/// both images refer to is in both lists or in neither.
#[derive(Debug, Default)]
pub(crate) struct References {
    pub(crate) added: Vec<PageAddress>,
    pub(crate) removed: Vec<PageAddress>,
}

/// Returns the address of a page that has been stored.
pub(crate) fn address_of(handle: Option<&dyn Stored>) -> io::Result<PageAddress> {
    handle.and_then(Stored::address).ok_or_else(not_durable)
}

/// Returns the handle of a page that an earlier process saved. Each page must be claimed only once.
pub(crate) fn claim(store: &dyn Store, address: PageAddress) -> io::Result<Box<dyn Stored>> {
    store.claim(address).ok_or_else(not_durable)
}

fn not_durable() -> io::Error {
    io::Error::other("the application's store does not keep pages between restarts")
}

/// Logs why a page cannot be read and unwinds, because a member cannot continue without its state.
/// A damaged disk is not a bug in the program, so no panic message is printed.
pub(crate) fn unreadable(error: &io::Error) -> ! {
    tracing::error!(%error, "cannot read stored records; check the disk");
    std::panic::resume_unwind(Box::new(error.to_string()))
}
