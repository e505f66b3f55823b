//! Records files as documents, and fetches and checks them. See `docs/use/documents.md`.
//!
//! A document's value is an ordinary entry or a field of one, so it works alike in every kind of
//! space. Its encrypted bytes are at the members, or in a directory or an object store.
//!
//! | Module | Task |
//! |---|---|
//! | [`upload`], [`download`] | Streaming a document to and from the members |
//! | [`fields`] | Finding the documents in a record |
//! | [`attach`], [`put`] | Writing a file to a field, or as a whole value |
//! | [`get`], [`acceptance`] | Fetching the documents of an entry or an agreement |
//! | [`erase`] | Freeing the room of the pieces at the members |
//!
//! The transfers of a store block their thread, so they need a runtime with several threads.

pub mod acceptance;
pub mod api;
pub mod attach;
pub mod erase;
pub mod fields;
pub mod get;
pub mod put;
mod store;
#[cfg(test)]
mod tests;
mod transfer;

use std::io;
use std::path::{Path, PathBuf};

use consortium_api::Submitted;
use consortium_application::code_name;
use consortium_client::entries;
use consortium_documents::Flaw;
use consortium_membership::register::{LimitRefusal, Refusal};
use consortium_storage::ObjectsError;

pub use self::store::describe;
pub use self::transfer::{Destination, download, upload};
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
    /// The members still have the pieces under `at`, which only the owner of their space may erase.
    PiecesNotErased {
        at: String,
    },
    /// An agreement keeps a document in its record that cannot be fetched.
    OldDocumentUnavailable {
        source: Error,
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
    #[error("the record is {}", .0.content)]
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
    /// The caller's reader or writer has failed.
    #[error(transparent)]
    Stream(io::Error),
    #[error("the members store only documents of up to 256 MiB")]
    TooLarge,
    #[error("the rulebook gives {space} no space for documents")]
    NoCompanion { space: String },
    #[error("{key} is not in a forgettable space, so no piece was sent")]
    NotForgettable { key: String },
    /// The ledger has rejected the upload or the erasure of a piece.
    #[error("the ledger rejected a piece: {}", describe_rejection(*code, reason))]
    Rejected { code: u16, reason: String },
    /// An upload has failed, and may have left pieces under `at`.
    #[error("{source}")]
    Abandoned { at: String, source: Box<Error> },
    #[error("the document's bytes are in a store, and none was named")]
    NeedsStore,
    #[error("the members do not store this document")]
    NotAtMembers,
    #[error("the document's piece {key} is {content}")]
    NoPiece {
        key: String,
        content: entries::Content,
    },
    #[error("{0}, so nothing was saved")]
    Flawed(#[from] Flaw),
    #[error("the record has documents in {}", paths.join(", "))]
    SeveralFields { paths: Vec<String> },
    #[error("the field {field} is private, and {reason}")]
    HiddenField {
        field: String,
        reason: entries::Hidden,
    },
    #[error("the fields that this reader can see have no document")]
    NoVisibleDocument,
    #[error("the record has no document now, and these fields were erased: {}", fields.join(", "))]
    ErasedFields { fields: Vec<String> },
    #[error("the field {field} is private, so a proof of it would disclose its value")]
    PrivateProof { field: String },
    #[error("a proof would disclose the whole confidential record, and not only its document")]
    WholeValueProof,
    #[error("cannot attach a file to the field {field}: {reason}")]
    CannotAttach { field: String, reason: &'static str },
    #[error("{reason}")]
    InvalidWrite { reason: String },
    #[error("a proposed document lies at {at}, outside the space for its record's documents")]
    Misplaced { at: String },
    #[error("{at} is not the prefix of a document's pieces")]
    NotPieces { at: String },
    #[error("the document was not uploaded for this record alone, so others may need its pieces")]
    Shared,
}

impl Error {
    fn unless_rejected(submitted: Submitted) -> Result<(), Self> {
        match submitted.result {
            Some(result) if result.code != 0 => Err(Self::Rejected {
                code: result.code,
                reason: result.value,
            }),
            Some(_) | None => Ok(()),
        }
    }

    fn file(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        Self::File { path, source }
    }
}

/// Describes a result of the application, or of the ledger's own check of the signer.
fn describe_rejection(code: u16, reason: &str) -> String {
    if let Some(refusal) = LimitRefusal::of(code) {
        return refusal.to_string();
    }
    if let Some(refusal) = Refusal::of(code) {
        return refusal.to_string();
    }

    let name = code_name(code).map_or_else(|| format!("code {code}"), str::to_owned);
    if reason.is_empty() {
        return name;
    }
    format!("{name} ({reason})")
}

impl From<ObjectsError> for Error {
    fn from(error: ObjectsError) -> Self {
        Self::Store(Box::new(error))
    }
}
