//! The errors of reading and preparing a member's directory.

use std::io;
use std::path::{Path, PathBuf};

use consortium_blocks::GenesisError;
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_storage::StoreError;

use crate::error::NodeError;

/// A file or directory that cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {source}")]
pub struct FileError {
    pub path: PathBuf,
    pub source: io::Error,
}

impl FileError {
    /// Returns a function for `map_err` that adds `path` to an I/O error.
    pub fn at(path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        |source| Self { path, source }
    }
}

/// Why a member's directory cannot be used or changed.
#[derive(Debug, thiserror::Error)]
pub enum DirError {
    #[error(transparent)]
    Node(NodeError),
    #[error(transparent)]
    File(#[from] FileError),
    /// `text` is the content of the file, from which a caller can tell what kind of file it is.
    #[error("{path}: {source}")]
    Genesis {
        path: PathBuf,
        text: String,
        source: GenesisError,
    },
    #[error("'{dir}' is not a directory")]
    NotADirectory { dir: PathBuf },
    #[error("{dir} contains a whole ledger, not one member")]
    WholeLedger { dir: PathBuf },
    #[error("{dir} belongs to chain {own}, but the contacted members serve chain {served}")]
    OtherChain {
        dir: PathBuf,
        own: Digest,
        served: Digest,
    },
    #[error("{dir} belongs to the founder {member}, which cannot be an observer")]
    FounderAsObserver { dir: PathBuf, member: MemberId },
    #[error("{dir} belongs to {member}, which is not a founder of this ledger")]
    NotAFounder { dir: PathBuf, member: MemberId },
    #[error("the data in {dir} is damaged: {source}")]
    Damaged { dir: PathBuf, source: StoreError },
    #[error("{dir} still has its data and its consensus key, so nothing was changed")]
    Intact { dir: PathBuf },
    #[error("another process is using {data}")]
    InUse { data: PathBuf },
    #[error("{data} cannot be moved aside: {source}")]
    CannotMove { data: PathBuf, source: io::Error },
    #[error("{path}: {reason}")]
    TimeoutTooShort { path: PathBuf, reason: String },
}

impl<E> From<E> for DirError
where
    NodeError: From<E>,
{
    fn from(error: E) -> Self {
        Self::Node(error.into())
    }
}
