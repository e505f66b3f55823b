//! Writes, reads, lists, follows and proves entries with the same calls in every kind of space.
//!
//! The ledger stores a value as it is, as a salted digest if its space is forgettable, or encrypted
//! if its space is confidential. [`Entries`] takes and returns only plain keys and values, and does
//! whatever each space requires. `docs/use/entries.md` is the guide.
//!
//! ```no_run
//! use consortium_client::Client;
//! use consortium_client::entries::{Change, Content, Error};
//!
//! # async fn example(client: Client) -> Result<(), Error> {
//! let entries = client.entries();
//! entries.write("people/17", "Ada").with_id("hire-17").await?;
//! assert_eq!(entries.read("people/17").await?.content, Content::Value("Ada".into()));
//!
//! let mut listing = entries.list("people/").await?;
//! while let Some(entry) = listing.next().await? {
//!     println!("{:?} is {:?}", entry.key, entry.content);
//! }
//!
//! let mut follower = entries.follow("people/", listing.position())?;
//! if let Change::Entry(entry) = follower.next().await? {
//!     println!("{:?} has changed", entry.key);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! `writer` chooses how a value is stored, and `reader` reverses that choice. The other modules
//! build the calls on these two, and `records` adds private fields above them. Every write takes
//! the one `path`.

pub(crate) mod acceptance;
mod backlog;
pub(crate) mod entry;
pub(crate) mod erasure_counts;
mod error;
mod fields;
pub(crate) mod figures;
pub(crate) mod follow;
mod listing;
pub(crate) mod opened_change;
mod operations;
mod pages_proof;
mod path;
mod placement;
mod read;
mod reader;
mod record_proof;
mod records;
pub(crate) mod retry;
mod source;
mod write;
mod writer;

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use consortium_application::kv;
use consortium_committee::Height;
use consortium_crypto::SecretKey;
use consortium_records::Moment;

#[doc(no_inline)]
pub use consortium_rulebook::{Figures, Month};

pub use self::entry::{Breach, Content, Entry, Hidden, HiddenField, Unreadable};
pub use self::error::{ComputedValue, Error};
pub use self::figures::{Periods, ProvedTotals, ReadTallies};
pub use self::follow::{Change, Follower};
pub use self::listing::{Listing, QueryOptions};
pub use self::opened_change::OpenedChange;
use self::path::BatchFacts;
pub use self::placement::Placement;
pub use self::read::EntryProof;
pub use self::reader::StoredForm;
use self::reader::{Fetching, Reader};
pub use self::record_proof::RecordProof;
use self::records::Depth;
pub use self::records::ErasableParts;
pub(crate) use self::records::{followed, in_flight, preview, queued};
use self::source::Origin;
pub use self::source::{SaltedValue, Source};
pub use self::write::{PendingWrite, Written};
pub use self::writer::Checked;
use self::writer::Writer;
use crate::{Client, Keystore, Members, Neighbours, TrustRoot};

/// The entries of one ledger, at its members or in an archive.
///
/// Create it once with [`Client::entries`] or [`Members::entries`], and keep it. Clones are cheap,
/// and share what they have learned about the spaces. Their concurrent writes share their requests,
/// and every read includes the writes that a clone has completed before.
#[derive(Clone)]
pub struct Entries {
    reader: Arc<Reader>,
    writer: Option<Arc<Writer>>,
    at: Option<Moment>,
    fetching: Fetching,
    rewrites_erased: bool,
    neighbours: Neighbours,
    /// The reader of the whole archive, if `reader` is that of one closed book.
    root: Option<Arc<Reader>>,
    /// What has been read for the writes that these entries build.
    facts: Option<Arc<BatchFacts>>,
    /// Whether their reads are among many that are made at the same time.
    shares_queries: bool,
    /// The height of the state that they read instead of the current one, or 0 once it is gone.
    state: Option<Arc<AtomicU64>>,
    depth: Depth,
    /// The archive in which an erasure looks up closed keys.
    books: Option<Arc<dyn Source>>,
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entries")
            .field("chain", self.reader.trust().chain())
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Returns the ledger's entries, which are written and decrypted with this client's key.
    pub fn entries(&self) -> Entries {
        let secret = self.shared.secret.clone();
        Entries {
            writer: Some(Arc::new(Writer::new(self.clone(), None))),
            ..Entries::new(Origin::of_client(self), Some(secret))
        }
    }
}

impl Members {
    /// Returns the ledger's entries for reading. `trust` must come from a genesis file.
    pub fn entries(&self, trust: &TrustRoot) -> Entries {
        Entries::new(Origin::of_members(self.clone(), trust.clone()), None)
    }
}

impl Entries {
    fn new(origin: Origin, secret: Option<SecretKey>) -> Self {
        Self {
            reader: Arc::new(Reader::new(origin, secret)),
            writer: None,
            at: None,
            fetching: Fetching::All,
            rewrites_erased: false,
            neighbours: Neighbours::Refused,
            root: None,
            facts: None,
            shares_queries: false,
            state: None,
            depth: Depth::Checked,
            books: None,
        }
    }

    /// Returns the reader for keys outside the closed book that these entries may be limited to.
    fn ledger_reader(&self) -> &Arc<Reader> {
        self.root.as_ref().unwrap_or(&self.reader)
    }

    /// Returns the entries in an archive or in one of its closed books.
    pub fn of_source(source: Arc<dyn Source>) -> Self {
        Self::new(Origin::Archive(source), None)
    }

    /// Returns a clone that decrypts what the holder of `secret` may read. This does not
    /// change the key that signs.
    #[must_use]
    pub fn read_as(&self, secret: SecretKey) -> Self {
        let reader = Reader::new(self.reader.origin().clone(), Some(secret));
        Self {
            reader: Arc::new(reader),
            ..self.clone()
        }
    }

    /// Returns a clone that keeps its files in `keystore`.
    ///
    /// A write with an id saves its signed bytes there, so that a retry sends the same ones. A
    /// confidential write records its space there, so that a later process notices a takeover.
    /// Neither is safe without files, so the default is [`Keystore::from_environment`], and such a
    /// write fails if it cannot use the directory. Other writes and reads use no file.
    #[must_use]
    pub fn with_keystore(&self, keystore: Keystore) -> Self {
        let mut entries = self.clone();
        if let Some(writer) = &mut entries.writer {
            *writer = Arc::new(Writer::new(writer.client.clone(), Some(keystore)));
        }
        entries
    }

    /// Returns a clone whose [`read`](Self::read), [`list`](Self::list),
    /// [`history`](Self::history), [`histories`](Self::histories), totals and their proofs show a
    /// past height or time. It writes and follows like the original.
    #[must_use]
    pub fn at(&self, moment: Moment) -> Self {
        Self {
            at: Some(moment),
            ..self.clone()
        }
    }

    /// Returns a clone that gives [`Content::Withheld`] instead of fetching a forgettable value.
    /// Use it to fill a copy that [`forget`](Self::forget) could not reach.
    #[must_use]
    pub fn withholding(&self) -> Self {
        Self {
            fetching: Fetching::Nothing,
            ..self.clone()
        }
    }

    /// Returns a clone whose writes may give erasable values to records that have been erased.
    ///
    /// Use it only for a value that somebody has decided to store again, and never for one from a
    /// queue, a file or an earlier read, which may be older than the erasure.
    #[must_use]
    pub fn rewriting_erased(&self) -> Self {
        Self {
            rewrites_erased: true,
            ..self.clone()
        }
    }

    /// Returns a clone that accepts or refuses proof files which also show other records.
    ///
    /// They are refused by default. A proof has such records up to format 6, while the state is
    /// being converted to format 7, and under a prefix that was closed before that.
    #[must_use]
    pub fn with_neighbours(&self, neighbours: Neighbours) -> Self {
        Self {
            neighbours,
            ..self.clone()
        }
    }

    /// Returns a clone that leaves records with private fields as the ledger stores them. Unlike
    /// opening them, that needs no rulebook, which a closed book lacks.
    #[must_use]
    pub fn with_stored_records(&self) -> Self {
        Self {
            depth: Depth::Stored,
            ..self.clone()
        }
    }

    /// Returns whether these entries come from [`Entries::with_stored_records`].
    pub fn has_stored_records(&self) -> bool {
        self.depth == Depth::Stored
    }

    /// Returns the keyring that encrypts the writes of these entries. If you change the readers of
    /// a space with it, the next write uses the new epoch at once.
    ///
    /// # Errors
    ///
    /// Fails if these entries cannot write, or lack the genesis file or a keystore.
    pub fn keyring(&self) -> Result<&crate::confidential::Keyring, Error> {
        self.writer()?.keyring()
    }

    /// Makes later reads from the members wait for a state of at least the verified `height`.
    pub fn include(&self, height: Height) {
        self.reader.origin().include(height);
    }

    /// Makes later reads from the members wait briefly for a state with `count` transactions.
    pub fn include_executed(&self, count: u64) {
        self.reader.origin().include_executed(count);
    }

    /// Makes the next read of each confidential space look up its readers and grants again.
    pub fn expire_spaces(&self) {
        self.reader.opener.expire();
    }

    /// Fails if the genesis file names an application that has no entries.
    fn require_entries(&self) -> Result<(), Error> {
        let genesis = self.reader.trust().genesis();
        let application = genesis.map(|genesis| genesis.parameters.application_name());
        if self.reader.has_spaces() || application == Some(kv::PLUGIN.name) {
            return Ok(());
        }
        Err(Error::unsupported(
            "only the applications records and kv have entries",
        ))
    }

    /// Fails if the genesis file names another application than `records`.
    fn require_records(&self) -> Result<(), Error> {
        if self.reader.has_spaces() {
            return Ok(());
        }
        Err(Error::unsupported(
            "this call needs the application records, but the ledger runs another one",
        ))
    }
}
