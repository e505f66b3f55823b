//! The state file from which a successor ledger (a new ledger that continues an earlier one)
//! starts.
//!
//! The file contains the application's entries. It also contains the *name* (client key and
//! sequence number) of each transaction that the earlier ledger executed and that has not expired.
//! Until such a transaction would have expired, the successor executes no transaction with the same
//! name, so nothing executes twice. From format 4, the file also has the ids that are remembered,
//! and from format 7 the partners.
//!
//! The genesis file contains a digest of the names and of the application's state digest.
//! `src/consortium/FORMATS.md` specifies the format.
//!
//! Invariants:
//! - The entries of a file are streamed, and are compared with the genesis file whenever they are
//!   loaded into an application. Enforced by `fill`.
//! - The names are compared with the genesis file before they are used. That needs only the
//!   application's state digest, so a member notes that digest in a file and skips the entries at
//!   later starts. A wrong note fails the comparison, and is then ignored. Enforced by `open`.

mod file;
mod ids;
mod partners;

use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_application::{Application, Reader, RestoreError};
use consortium_blocks::Genesis;
use consortium_blocks::quota::Resource;
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain, Hasher};
use consortium_membership::register::{Inheritance, Register};
use consortium_replica::Ledger;
use consortium_replica::ledger::{IdChunk, IdScope};
use consortium_util::fs::{FileMode, draft_path, lock_empty_draft, replace_file, sync_parent};

use self::file::{Entry, Names};
use self::ids::Ids;
use crate::store::page_store;

/// The version of the digest's format.
const VERSION: u8 = 1;
/// The version from format 7, in which the partners come first.
const VERSION_WITH_PARTNERS: u8 = 2;
/// The extension of the file in which a member notes the application's state digest.
const CHECKED: &str = "checked";
const BUFFER_BYTES: usize = 64 << 10;
/// The interval between progress lines in the log output.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// The state that a successor ledger inherits from its predecessor.
#[derive(Clone)]
pub struct PredecessorState {
    names: Arc<Names>,
    ids: Ids,
    partners: Option<Arc<Inheritance>>,
    source: EntrySource,
    /// The membership list of the captured ledger. A state file does not store it.
    register: Option<Arc<Register>>,
    /// The time of the captured ledger's last block. A state file does not store it either.
    end_us: Option<u64>,
}

/// The place from which the application's entries are read.
#[derive(Clone)]
enum EntrySource {
    Application(Arc<dyn Application>),
    /// A state file, with the state digest that its entries must give.
    File {
        path: PathBuf,
        digest: Digest,
    },
}

impl fmt::Debug for PredecessorState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PredecessorState").finish_non_exhaustive()
    }
}

/// The reason why a state file cannot be used. No data was changed.
#[derive(Debug, thiserror::Error)]
pub enum PredecessorStateError {
    /// The file does not exist.
    #[error(
        "{path} is missing: this ledger is a successor of an earlier ledger, and starts from the \
         state in that file"
    )]
    Missing {
        /// The expected path.
        path: PathBuf,
    },
    /// The file is malformed.
    #[error("{path} is not a valid state file: {what}")]
    Damaged {
        /// The path of the file.
        path: PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// The file contains a different state than the genesis file specifies.
    #[error("{path} contains state {got}, but the genesis file requires {want}")]
    Other {
        /// The path of the file.
        path: PathBuf,
        /// The digest of the state in the file.
        got: Digest,
        /// The digest in the genesis file.
        want: Digest,
    },
    /// The file could not be read or written.
    #[error("{path}: {source}")]
    Io {
        /// The path of the file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

impl PredecessorState {
    /// Captures the state that `ledger` would pass on to a successor.
    pub fn capture(ledger: &Ledger, application: Arc<dyn Application>) -> Self {
        let mut names = ledger.used();
        for expiry in names.values_mut() {
            expiry.0 = expiry.0.saturating_sub(ledger.height().0);
        }

        Self {
            names: Arc::new(names),
            ids: ledger.ids_for_successor(),
            partners: ledger.register().inheritance().map(Arc::new),
            source: EntrySource::Application(application),
            register: Some(Arc::clone(ledger.register())),
            end_us: Some(ledger.tip().timestamp_us),
        }
    }

    /// Returns the old ledger's membership list, or `None` if the state was read from a file.
    pub fn register(&self) -> Option<&Register> {
        self.register.as_deref()
    }

    /// Returns the time of the old ledger's last block, or `None` if the state is from a file.
    pub fn end_us(&self) -> Option<u64> {
        self.end_us
    }

    /// Returns the application's state, if it comes from [`PredecessorState::capture`].
    pub fn reader(&self) -> Option<Arc<dyn Reader>> {
        match &self.source {
            EntrySource::Application(application) => Some(application.reader()),
            EntrySource::File { .. } => None,
        }
    }

    /// Returns the path of the state file for the genesis file at `document`.
    pub fn path(document: &Path) -> PathBuf {
        document.with_extension("state")
    }

    /// Returns the path of the list of the old ledger's named clients.
    pub fn clients_path(document: &Path) -> PathBuf {
        document.with_extension("clients")
    }

    /// Returns the size of the state file for the genesis file at `document`, or 0 without one.
    pub fn file_bytes(document: &Path) -> u64 {
        fs::metadata(Self::path(document)).map_or(0, |found| found.len())
    }

    /// Opens the state file next to the genesis file at `document`, and verifies as much of it as a
    /// start needs. Returns `None` if the ledger is not a successor.
    pub fn load(
        genesis: &Genesis,
        document: &Path,
        make: fn() -> Box<dyn Application>,
    ) -> Result<Option<Self>, PredecessorStateError> {
        if genesis.successor_of.is_none() {
            return Ok(None);
        }

        if let Some(digest) = noted_digest(document)
            && let Ok(state) = Self::open(genesis, document, |_| Ok(digest))
        {
            return Ok(state);
        }

        let mut done = 0;
        let total = Self::file_bytes(document);
        let mut logged_at = Instant::now();
        Self::verify(genesis, document, make(), &mut |bytes| {
            done += bytes;
            if logged_at.elapsed() >= PROGRESS_EVERY {
                logged_at = Instant::now();
                tracing::info!(done, total, "checking the inherited state");
            }
        })
    }

    /// Like [`PredecessorState::load`], but always verifies the whole file, with the help of the
    /// empty `application`. `progress` receives the size of each entry.
    pub fn verify(
        genesis: &Genesis,
        document: &Path,
        mut application: Box<dyn Application>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Option<Self>, PredecessorStateError> {
        // Loading reads some pages again. If no temporary file can be created for them, they stay
        // in memory.
        if genesis.successor_of.is_some()
            && application.paged().is_some()
            && let Ok(store) = page_store::scratch()
        {
            application.use_store(store);
        }

        Self::open(genesis, document, |entries| {
            let entries = entries.inspect(|entry| progress(entry_bytes(entry)));
            load_entries(&mut *application, entries).map(|()| application.state_digest())
        })
    }

    /// Compares the state file with `genesis`. `state_digest` returns the digest of its entries.
    fn open(
        genesis: &Genesis,
        document: &Path,
        state_digest: impl FnOnce(file::Entries<BufReader<File>>) -> Result<Digest, RestoreError>,
    ) -> Result<Option<Self>, PredecessorStateError> {
        let Some(predecessor) = &genesis.successor_of else {
            return Ok(None);
        };

        let path = Self::path(document);
        let Contents {
            partners,
            ids,
            names,
            entries,
        } = read(&path).map_err(|error| unreadable(&path, error.into()))?;
        let digest = state_digest(entries).map_err(|error| unreadable(&path, error))?;

        let application_name = genesis.parameters.application_name();
        let got = whole_digest(application_name, &digest, &names, &ids, partners.as_ref());
        let want = predecessor.state_digest;
        if got != want {
            return Err(PredecessorStateError::Other { path, got, want });
        }

        if !ids.is_empty()
            && let Err(error) = Ledger::genesis(genesis).with_ids(IdScope::Agreed, ids.clone())
        {
            let what = error.to_string();
            return Err(PredecessorStateError::Damaged { path, what });
        }

        Ok(Some(Self {
            names: Arc::new(names),
            ids,
            partners: partners.map(Arc::new),
            source: EntrySource::File { path, digest },
            register: None,
            end_us: None,
        }))
    }

    /// Returns the digest that identifies this state in a genesis file.
    pub fn digest(&self, name: &str, application: &dyn Application) -> Digest {
        let partners = self.partners.as_deref();
        whole_digest(
            name,
            &application.state_digest(),
            &self.names,
            &self.ids,
            partners,
        )
    }

    /// Gives `ledger` the inherited transactions and partners, and the inherited ids if it is at
    /// genesis. At a later height, those ids are part of its own state.
    pub fn pass_to(&self, ledger: Ledger) -> Ledger {
        let ledger = self.pass_to_stored(ledger);
        if ledger.height() > Height(0) {
            return ledger;
        }

        let ledger = ledger.with_ids(IdScope::Agreed, self.ids.clone());
        ledger.expect("the ids must come from a ledger, or from a file that has been checked")
    }

    /// Like [`PredecessorState::pass_to`], for a ledger from a database, which has the ids.
    pub fn pass_to_stored(&self, ledger: Ledger) -> Ledger {
        let ledger = ledger.inheriting(self.names());
        match &self.partners {
            Some(partners) => ledger.with_inheritance(partners),
            None => ledger,
        }
    }

    /// Returns the client key and sequence number of each inherited transaction, with its expiry.
    pub fn names(&self) -> Arc<Names> {
        Arc::clone(&self.names)
    }

    /// Returns the approximate size of the entries, or 0 if it is unknown.
    pub fn bytes(&self) -> u64 {
        match &self.source {
            EntrySource::File { path, .. } => Self::file_bytes(path),
            EntrySource::Application(application) => {
                let resources = application.reader().usage().resources.into_iter();
                let stored = resources.filter(|usage| usage.resource == Resource::StoredBytes);
                stored
                    .map(|usage| usage.accounts.values().sum::<u64>())
                    .sum()
            }
        }
    }

    fn entries(&self) -> io::Result<Box<dyn Iterator<Item = Entry> + '_>> {
        Ok(match &self.source {
            EntrySource::Application(application) => Box::new(application.entries().map(Ok)),
            EntrySource::File { path, .. } => Box::new(read(path)?.entries),
        })
    }

    /// Loads the entries into an empty application. Passes the size of each to `should_continue`,
    /// and fails if that returns false. After an error, the application must be discarded.
    pub fn fill(
        &self,
        application: &mut dyn Application,
        should_continue: &dyn Fn(u64) -> bool,
    ) -> Result<(), PredecessorStateError> {
        let (path, digest) = match &self.source {
            EntrySource::File { path, digest } => (path.as_path(), Some(*digest)),
            EntrySource::Application(_) => (Path::new("the state"), None),
        };

        let entries = self
            .entries()
            .map_err(|error| unreadable(path, error.into()))?;
        let entries = entries.map(|entry| {
            if should_continue(entry_bytes(&entry)) {
                entry
            } else {
                Err(io::ErrorKind::Interrupted.into())
            }
        });

        load_entries(application, entries).map_err(|error| unreadable(path, error))?;
        if digest.is_some_and(|digest| digest != application.state_digest()) {
            let path = path.into();
            let what = "it does not match the genesis file".into();
            return Err(PredecessorStateError::Damaged { path, what });
        }

        Ok(())
    }

    /// Writes the state to a new file, and passes the size of each entry to `progress`.
    ///
    /// # Errors
    ///
    /// Returns [`PredecessorStateError::Io`] if the file exists or cannot be written.
    pub fn write(
        &self,
        path: &Path,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), PredecessorStateError> {
        let written = write_durably(path, |out| {
            if fs::symlink_metadata(path).is_ok() {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            let entries = self
                .entries()?
                .inspect(|entry| progress(entry_bytes(entry)));
            partners::write(out, self.partners.as_deref())?;
            ids::write(out, &self.ids)?;
            file::write(out, &self.names, entries)
        });

        let path = path.into();
        written.map_err(|source| PredecessorStateError::Io { path, source })
    }
}

/// Notes the state digest next to the state file, so that later starts skip its entries.
pub fn note_checked(state: &PredecessorState) {
    if let EntrySource::File { path, digest } = &state.source
        && noted_digest(path) != Some(*digest)
    {
        let note = path.with_extension(CHECKED);
        if let Err(error) = replace_file(&note, format!("{digest}\n").as_bytes()) {
            let path = note.display();
            tracing::info!(%path, %error, "each start will read the whole state file");
        }
    }
}

fn whole_digest(
    application_name: &str,
    state_digest: &Digest,
    names: &Names,
    ids: &[Arc<IdChunk>],
    partners: Option<&Inheritance>,
) -> Digest {
    let mut hasher = Hasher::new(Domain::Carried);
    match partners {
        Some(partners) => {
            let bytes = partners.to_bytes();
            hasher.update(&[VERSION_WITH_PARTNERS]);
            hasher.update(&(bytes.len() as u64).to_le_bytes());
            hasher.update(&bytes);
        }
        None => {
            hasher.update(&[VERSION]);
        }
    }

    hasher.update(&(application_name.len() as u64).to_le_bytes());
    hasher.update(application_name.as_bytes());
    hasher.update(state_digest.as_bytes());

    hasher.update(&(names.len() as u64).to_le_bytes());
    for ((client, sequence), Height(last)) in names {
        hasher.update(client.as_bytes());
        hasher.update(&sequence.to_le_bytes());
        hasher.update(&last.to_le_bytes());
    }

    for chunk in ids {
        hasher.update(&chunk.to_bytes());
    }

    hasher.finish()
}

fn noted_digest(document: &Path) -> Option<Digest> {
    let text = fs::read_to_string(document.with_extension(CHECKED)).ok()?;
    text.trim().parse().ok()
}

/// The parts of a state file, in their order.
struct Contents {
    partners: Option<Inheritance>,
    ids: Ids,
    names: Names,
    entries: file::Entries<BufReader<File>>,
}

fn read(path: &Path) -> io::Result<Contents> {
    let input = File::open(path)?;
    let bytes = input.metadata()?.len();
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);

    let partners = partners::read(&mut input)?;

    // Seeking empties the buffer, so that it cannot end within the head of the next part.
    let position = input.stream_position()?;
    input.seek(io::SeekFrom::Start(position))?;
    let ids = ids::read(&mut input)?;

    let rest = bytes.saturating_sub(input.stream_position()?);
    let (names, entries) = file::read(input, rest)?;
    Ok(Contents {
        partners,
        ids,
        names,
        entries,
    })
}

fn entry_bytes(entry: &Entry) -> u64 {
    let bytes = entry
        .as_ref()
        .map_or(0, |(key, value)| key.len() + value.len());
    bytes as u64
}

/// Loads `entries` at height 0. A paged application writes its entries in order, so any other
/// order is damage. It is rejected here, because the application would sort them all in memory.
fn load_entries(
    application: &mut dyn Application,
    entries: impl Iterator<Item = Entry>,
) -> Result<(), RestoreError> {
    let is_sorted = application.paged().is_some();
    let mut last = Bytes::new();
    let mut entries = entries.map(|entry| {
        let (key, value) = entry?;
        file::require(!is_sorted || key > last)?;
        last = key.clone();
        Ok((key, value))
    });

    application.load(&mut entries, 0)
}

fn unreadable(path: &Path, error: RestoreError) -> PredecessorStateError {
    let path = path.into();
    let RestoreError::Source(source) = error else {
        let what = error.to_string();
        return PredecessorStateError::Damaged { path, what };
    };

    if source.kind() == io::ErrorKind::NotFound {
        PredecessorStateError::Missing { path }
    } else if source.kind() == io::ErrorKind::InvalidData {
        let what = source.to_string();
        PredecessorStateError::Damaged { path, what }
    } else {
        PredecessorStateError::Io { path, source }
    }
}

/// Lets `write` fill a temporary file, and then durably renames that file to `path`.
pub(crate) fn write_durably(
    path: &Path,
    write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
) -> io::Result<()> {
    let draft = draft_path(path);
    let file = lock_empty_draft(&draft, FileMode::Inherit)?;
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, file);
    let written = write(&mut out)
        .and_then(|()| out.flush())
        .and_then(|()| out.get_ref().sync_all());

    // The partial file may be what has filled the disk.
    written.inspect_err(|_| drop(fs::remove_file(&draft)))?;

    fs::rename(&draft, path)?;
    sync_parent(path)
}

#[cfg(test)]
mod tests;
