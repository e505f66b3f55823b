//! Records files as documents, and fetches and checks them. See `docs/use/documents.md`.
//!
//! A document's value is an ordinary entry, so [`put`] and [`get`] work alike in every kind of
//! space. Its encrypted bytes are in a directory or an object store. [`acceptance`] checks the
//! documents of an agreement before a party signs it.
//!
//! The transfers block their thread, so they need Tokio's runtime with several threads.

pub mod acceptance;
pub mod get;
pub mod put;
mod store;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};

use consortium_client::entries;
use consortium_storage::ObjectsError;

pub use self::store::describe;
use crate::rights::SwitchError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Upload,
    Download,
}

#[derive(Debug)]
pub enum Event {
    TransferStarted {
        direction: Direction,
        bytes: u64,
    },
    /// About this many bytes of the current transfer are done.
    Transferred {
        bytes: u64,
    },
    TransferEnded,
    /// The store is a directory that did not exist, so its name may be mistyped.
    StoreCreated {
        path: PathBuf,
    },
    /// The document has stored bytes, but no store was named in which to check them.
    NotChecked,
    /// Only the document's digest was recorded, so the store was not used.
    OnlyDigest,
    /// A store was named, but the agreement has no document.
    NoDocument,
    /// The pieces of a rejected document could not be removed from the directory `id`.
    PiecesRemain {
        id: String,
        source: ObjectsError,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{} is not a regular file", path.display())]
    NotRegular { path: PathBuf },
    #[error(transparent)]
    Rights(#[from] SwitchError),
    #[error(transparent)]
    Store(Box<ObjectsError>),
    #[error("the store already has an object {name}")]
    PieceExists { name: String },
    #[error("only the digest of the document was recorded, so no store has its bytes")]
    NotStored,
    /// The store lacks a piece, or does not have the bytes that were recorded.
    #[error("{reason}, so nothing was saved")]
    Damaged { reason: String },
    #[error("{reason}")]
    InvalidKey { reason: String },
    #[error("{reason}")]
    InvalidProposal { reason: String },
    #[error(transparent)]
    Entries(#[from] entries::Error),
    #[error("the key has no value")]
    Absent,
    /// The entry is forgotten, or has a value that the reader cannot open.
    #[error("the entry is {}", .0.content)]
    Unreadable(Box<entries::Entry>),
    #[error("the value is not a document")]
    NotDocument,
    #[error("the document has just been replaced")]
    Replaced,
    #[error("the agreement has no such document")]
    NoneProposed,
    #[error("the agreement has {count} documents")]
    SeveralProposed { count: usize },
    #[error("{} is not the proposed document", path.display())]
    NotProposed { path: PathBuf },
    #[error("a value in the agreement has a digest, but is not a valid document")]
    Lookalike,
}

impl Error {
    fn file(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        Self::File { path, source }
    }
}

impl From<ObjectsError> for Error {
    fn from(error: ObjectsError) -> Self {
        Self::Store(Box::new(error))
    }
}
