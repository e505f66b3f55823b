//! The state file from which a successor ledger (a new ledger that continues an earlier one)
//! starts.
//!
//! The file contains the application's entries. It also contains the *name* (client key and
//! sequence number) of each transaction that the earlier ledger executed and that has not expired.
//! Until such a transaction would have expired, the successor executes no transaction with the same
//! name, so nothing executes twice.
//!
//! The genesis file contains the digest of this state, which is checked whenever the state file is
//! loaded. `docs/reference/formats.md` specifies the format.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::{Application, RestoreError};
use consortium_blocks::Genesis;
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain, Hasher, PublicKey};
use consortium_replica::Ledger;
use consortium_replica::ledger::Name;
use consortium_util::{Malformed, Reader};

/// The first bytes of a state file.
const HEAD: &[u8] = b"consortium state 1\n";
/// The version of the digest's format.
const VERSION: u8 = 1;

/// The state that a successor ledger inherits from its predecessor.
#[derive(Clone, Debug, Default)]
pub struct PredecessorState {
    /// The client key and sequence number of each unexpired transaction, with its expiry converted
    /// to a height of the successor ledger.
    names: Arc<BTreeMap<Name, Height>>,
    /// The application's entries.
    entries: Vec<(Bytes, Bytes)>,
    /// The format of the ledger from which the state was captured. A state file does not store it.
    format: Option<u8>,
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
    #[doc(hidden)]
    pub fn of(ledger: &Ledger, application: &dyn Application) -> Self {
        let tip = ledger.height();
        let left = |expiry: Height| Height(expiry.0.saturating_sub(tip.0));
        let used = ledger.used().into_iter();
        let names = used.map(|(name, last)| (name, left(last)));
        Self {
            names: Arc::new(names.collect()),
            entries: application.entries().collect(),
            format: Some(ledger.rules_in_effect().format()),
        }
    }

    /// Returns the format that a successor must have, or `None` if the state was read from a file.
    #[doc(hidden)]
    pub fn format(&self) -> Option<u8> {
        self.format
    }

    /// Returns the path of the state file for the genesis file at `document`.
    pub fn path(document: &Path) -> PathBuf {
        document.with_extension("state")
    }

    /// Loads and verifies the state file next to the genesis file at `document`. Returns `None` if
    /// the ledger is not a successor.
    #[doc(hidden)]
    pub fn load(
        genesis: &Genesis,
        document: &Path,
        make: fn() -> Box<dyn Application>,
    ) -> Result<Option<Self>, PredecessorStateError> {
        let Some(predecessor) = &genesis.successor_of else {
            return Ok(None);
        };
        let path = Self::path(document);
        let bytes = fs::read(&path).map_err(|source| {
            if source.kind() == io::ErrorKind::NotFound {
                return PredecessorStateError::Missing { path: path.clone() };
            }
            failed(&path, source)
        })?;
        let damaged = |what: String| PredecessorStateError::Damaged {
            path: path.clone(),
            what,
        };
        let carried = read(&bytes.into()).map_err(|Malformed| damaged("it is malformed".into()))?;
        let mut application = make();
        let filled = carried.fill(&mut *application);
        filled.map_err(|error| damaged(error.to_string()))?;
        let got = carried.digest(genesis.parameters.application_name(), &*application);
        let want = predecessor.state_digest;
        if got == want {
            Ok(Some(carried))
        } else {
            Err(PredecessorStateError::Other { path, got, want })
        }
    }

    /// Returns the digest that identifies this state in a genesis file.
    #[doc(hidden)]
    pub fn digest(&self, name: &str, application: &dyn Application) -> Digest {
        let mut hasher = Hasher::new(Domain::Carried);
        hasher.update(&[VERSION]);
        hasher.update(&(name.len() as u64).to_le_bytes());
        hasher.update(name.as_bytes());
        hasher.update(application.state_digest().as_bytes());
        hasher.update(&(self.names.len() as u64).to_le_bytes());
        for ((client, sequence), last) in self.names.iter() {
            hasher.update(client.as_bytes());
            hasher.update(&sequence.to_le_bytes());
            hasher.update(&last.0.to_le_bytes());
        }
        hasher.finish()
    }

    /// Returns the client key and sequence number of each inherited transaction, with its expiry.
    #[doc(hidden)]
    pub fn names(&self) -> Arc<BTreeMap<Name, Height>> {
        Arc::clone(&self.names)
    }

    /// Returns the application's entries.
    pub(crate) fn entries(&self) -> &[(Bytes, Bytes)] {
        &self.entries
    }

    /// Loads the entries into an empty application.
    #[doc(hidden)]
    pub fn fill(&self, application: &mut dyn Application) -> Result<(), RestoreError> {
        let mut entries = self.entries.iter().cloned().map(Ok);
        application.load(&mut entries, 0)
    }

    /// Writes the state to a new file.
    ///
    /// # Errors
    ///
    /// Returns [`PredecessorStateError::Io`] if the file exists or cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), PredecessorStateError> {
        let write = || {
            let mut out = BufWriter::new(File::create_new(path)?);
            out.write_all(HEAD)?;
            out.write_all(&(self.names.len() as u64).to_le_bytes())?;
            for ((client, sequence), last) in self.names.iter() {
                out.write_all(client.as_bytes())?;
                out.write_all(&sequence.to_le_bytes())?;
                out.write_all(&last.0.to_le_bytes())?;
            }
            out.write_all(&(self.entries.len() as u64).to_le_bytes())?;
            for part in self.entries.iter().flat_map(|(key, value)| [key, value]) {
                let length = u32::try_from(part.len()).map_err(io::Error::other)?;
                out.write_all(&length.to_le_bytes())?;
                out.write_all(part)?;
            }
            out.into_inner()?.sync_all()
        };
        write().map_err(|source| failed(path, source))
    }
}

fn failed(path: &Path, source: io::Error) -> PredecessorStateError {
    let path = path.into();
    PredecessorStateError::Io { path, source }
}

/// Parses the output of [`PredecessorState::write`]. No memory is allocated on the basis of an
/// unchecked length.
fn read(bytes: &Bytes) -> Result<PredecessorState, Malformed> {
    let mut reader = Reader::new(bytes.strip_prefix(HEAD).ok_or(Malformed)?);
    let mut names = BTreeMap::new();
    for _ in 0..reader.u64()? {
        let client = PublicKey(Digest(reader.array()?));
        let name = (client, reader.u64()?);
        Malformed::unless(names.last_key_value().is_none_or(|(last, _)| *last < name))?;
        names.insert(name, Height(reader.u64()?));
    }
    let mut entries = Vec::new();
    for _ in 0..reader.u64()? {
        let key = bytes.slice_ref(reader.prefixed()?);
        entries.push((key, bytes.slice_ref(reader.prefixed()?)));
    }
    Malformed::unless(reader.is_empty())?;
    let names = Arc::new(names);
    Ok(PredecessorState {
        names,
        entries,
        format: None,
    })
}

#[cfg(test)]
mod tests;
