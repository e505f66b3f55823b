//! Disk space for data that an application does not want to keep in memory.
//!
//! The data does not survive a restart. Anything that must be durable has to be returned from
//! `drain_changes` as well. The exception is an application that implements [`Paged`].

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::Digest;

use super::RestoreError;

/// Temporary storage that a member provides to an application.
pub trait Store: Debug + Send + Sync {
    /// Stores `bytes`, and returns a handle for reading them back.
    ///
    /// # Errors
    ///
    /// Fails if the disk is full or faulty. The caller should then keep the bytes in memory.
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>>;

    /// Stores each of `pages`, and returns their handles in the same order. A member's store does
    /// this with fewer system calls than [`Store::put`] would need.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::put`], in which case nothing is stored.
    fn put_all(&self, pages: &[&[u8]]) -> io::Result<Vec<Box<dyn Stored>>> {
        pages.iter().map(|page| self.put(page)).collect()
    }

    /// Returns the handle with this [`Stored::address`], or `None` if the store has no addresses.
    fn claim(&self, address: PageAddress) -> Option<Box<dyn Stored>> {
        let _ = address;
        None
    }

    /// Notes that the image being saved has lost the pages `removed` and then gained the pages
    /// `added`, or consists only of `added` if `removed` is `None`. Passes the changed entries of
    /// the store's own record of used space to `put`.
    ///
    /// # Errors
    ///
    /// Fails if the changes do not fit the image that was saved before.
    fn save_used_space(
        &self,
        removed: Option<&[PageAddress]>,
        added: &[PageAddress],
        put: PutEntry<'_>,
    ) -> io::Result<()> {
        let _ = (removed, added, put);
        Ok(())
    }

    /// Takes back an entry of [`Store::save_used_space`] at startup. The pages that it covers can
    /// then be claimed at any later time.
    ///
    /// # Errors
    ///
    /// Fails if the entry is damaged.
    fn load_used_space(&self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let _ = (key, value);
        Ok(())
    }

    /// Returns how many bytes of pages to keep in memory, or `None` to leave that to the caller.
    fn cache_bytes(&self) -> Option<usize> {
        None
    }

    /// Runs `job`, which moves a few pages from the cache to this store. A store with a thread of
    /// its own runs it there, so that execution does not wait for the disk. It must then run every
    /// job, and block the caller while several wait, because their pages are still in memory.
    fn offload(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }
}

/// A handle to bytes in a [`Store`]. Dropping it frees their space.
pub trait Stored: Debug + Send + Sync {
    /// Reads the stored bytes. Any thread may call this.
    ///
    /// # Errors
    ///
    /// Fails if the disk cannot be read or the data is corrupt.
    fn read(&self) -> io::Result<Bytes>;

    /// Tells the store that [`Stored::read`] will probably be called soon, so that it can start to
    /// fetch the bytes. This must not wait for the disk.
    fn announce(&self) {}

    /// Tells the store that the bytes are wrong although it could read them.
    fn report_damage(&self, what: &str) {
        let _ = what;
    }

    /// Returns the address with which a later process can claim these bytes.
    fn address(&self) -> Option<PageAddress> {
        None
    }
}

/// The location of stored bytes, which only their store understands.
pub type PageAddress = [u8; 16];

/// A key and its value, or `None` if the key has been removed.
pub type SavedEntry<'a> = (&'a [u8], Option<&'a [u8]>);

/// Receives the entries that describe an [`Image`], in ascending order of their keys.
pub type PutEntry<'a> = &'a mut dyn FnMut(&[u8], Option<&[u8]>);

/// Reads the entries that describe an [`Image`], in ascending order of their keys.
pub trait SavedEntries {
    /// Returns the next entry, or `None` at the end.
    fn next_entry(&mut self) -> io::Result<Option<SavedEntry<'_>>>;
}

/// The state of a [`Paged`] application at one height, with what has changed since the previous
/// image. Later execution does not affect it, and any thread can save it.
///
/// The images that its methods receive come from the same application, so it can downcast them.
pub trait Image: Any + Debug + Send + Sync {
    /// Returns the number of changes to keys.
    fn changed_keys(&self) -> usize;

    /// Takes over the changes of the previous image, which then need not be saved.
    fn include(&mut self, earlier: Box<dyn Image>);

    /// Returns the pages that [`Image::save`] would write after the image `saved`.
    fn unstored(&self, saved: Option<&dyn Image>) -> Box<dyn UnstoredPages>;

    /// Writes the pages that are not in `store` yet, and passes the entries that have changed
    /// since the image `saved` to `put`. The image then holds only its pages.
    ///
    /// # Errors
    ///
    /// Fails if the store does. The entries are then incomplete.
    fn save(
        &mut self,
        saved: Option<&dyn Image>,
        store: &dyn Store,
        put: PutEntry<'_>,
    ) -> io::Result<()>;
}

/// The pages that saving an [`Image`] would write, for a member that writes them gradually first.
pub trait UnstoredPages: Send + Sync {
    /// Returns the approximate size of the remaining pages, including any that an eviction has
    /// stored since.
    fn bytes(&self) -> usize;

    /// Writes the next pages together: as many as fit in `bytes_max`, but at least one.
    ///
    /// # Errors
    ///
    /// Fails if the store does. The pages then remain.
    fn write(&mut self, bytes_max: usize, store: &dyn Store) -> io::Result<()>;
}

/// A chunk of a snapshot that may not have been read yet.
pub struct Piece {
    id: Option<Digest>,
    read: Box<dyn FnOnce() -> Bytes + Send>,
}

impl Piece {
    /// Creates a piece whose bytes are determined by `id`. A member does not call `read` if its
    /// previous snapshot has a piece with the same id.
    pub fn deferred(id: Digest, read: impl FnOnce() -> Bytes + Send + 'static) -> Self {
        Self {
            id: Some(id),
            read: Box::new(read),
        }
    }

    /// Returns a digest that determines the bytes, if there is one that is cheaper than reading
    /// them. It is not part of any format.
    pub fn id(&self) -> Option<Digest> {
        self.id
    }

    /// Reads the piece.
    pub fn into_bytes(self) -> Bytes {
        (self.read)()
    }
}

impl From<Bytes> for Piece {
    fn from(bytes: Bytes) -> Self {
        Self {
            id: None,
            read: Box::new(|| bytes),
        }
    }
}

/// The chunks of a snapshot, which are read only on request.
pub type Pieces = Box<dyn Iterator<Item = Piece> + Send>;

/// An application whose rows stay in a durable [`Store`] between restarts, so that a member neither
/// copies them into its local database nor reads them at startup.
pub trait Paged {
    /// Replaces `Application::use_store`. The member then saves images instead of the result of
    /// `drain_changes`.
    fn use_pages(&mut self, store: Arc<dyn Store>);

    /// Returns the current state, with its changes since the previous image. Changes are recorded
    /// only from the first image on. Returns `None` if [`Paged::use_pages`] has not been called.
    fn image(&mut self) -> Option<Box<dyn Image>>;

    /// Returns the current state, for saving all of it.
    fn whole_image(&mut self) -> Box<dyn Image>;

    /// Returns the same chunks as `Application::snapshot`.
    fn pieces(&self, piece_bytes: usize) -> Pieces;

    /// Replaces the state with the image that was saved at `height`. After an error, the state is
    /// unchanged.
    fn reopen(&mut self, entries: &mut dyn SavedEntries, height: u64) -> Result<(), RestoreError>;

    /// Claims the pages that [`Paged::reopen`] has deferred, so that the store can verify them.
    ///
    /// # Errors
    ///
    /// Fails if a page with the addresses of other pages is damaged.
    fn claim_pages(&self) -> io::Result<()> {
        Ok(())
    }
}
