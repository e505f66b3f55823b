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
    /// The path of the file or directory.
    pub path: PathBuf,
    /// The operating system's error.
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
    /// A problem that would also prevent the member from starting.
    #[error(transparent)]
    Node(NodeError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// A file is not a valid genesis file.
    #[error("{path}: {source}")]
    Genesis {
        /// The path of the file.
        path: PathBuf,
        /// The content of the file, from which a caller can tell what kind of file it is.
        text: String,
        /// The reason why it is invalid.
        source: GenesisError,
    },
    /// The path exists, but is not a directory.
    #[error("'{dir}' is not a directory")]
    NotADirectory {
        /// The member's directory.
        dir: PathBuf,
    },
    /// The directory contains the directories of several members.
    #[error("{dir} contains a whole ledger, not one member")]
    WholeLedger {
        /// The member's directory.
        dir: PathBuf,
    },
    /// The directory belongs to another ledger than the members that were contacted.
    #[error("{dir} belongs to chain {own}, but the contacted members serve chain {served}")]
    OtherChain {
        /// The member's directory.
        dir: PathBuf,
        /// The chain id of its genesis file.
        own: Digest,
        /// The chain id that the contacted members serve.
        served: Digest,
    },
    /// The settings make a founder an observer.
    #[error("{dir} belongs to the founder {member}, which cannot be an observer")]
    FounderAsObserver {
        /// The member's directory.
        dir: PathBuf,
        /// The member that the identity key belongs to.
        member: MemberId,
    },
    /// The member is not a founder or an observer, and has not joined the ledger.
    #[error("{dir} belongs to {member}, which is not a founder of this ledger")]
    NotAFounder {
        /// The member's directory.
        dir: PathBuf,
        /// The member that the identity key belongs to.
        member: MemberId,
    },
    /// The data directory has a log, but its id is missing or damaged.
    #[error("the data in {dir} is damaged: {source}")]
    Damaged {
        /// The member's directory.
        dir: PathBuf,
        /// The reason why the id cannot be read.
        source: StoreError,
    },
    /// The member has lost nothing, so it does not need a new consensus key.
    #[error("{dir} still has its data and its consensus key, so nothing was changed")]
    Intact {
        /// The member's directory.
        dir: PathBuf,
    },
    /// Another process has locked the data directory.
    #[error("another process is using {data}")]
    InUse {
        /// The data directory.
        data: PathBuf,
    },
    /// The data directory cannot be renamed.
    #[error("{data} cannot be moved aside: {source}")]
    CannotMove {
        /// The data directory.
        data: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The progress timeout is too short for this machine.
    #[error("{path}: {reason}")]
    TimeoutTooShort {
        /// The path of the file.
        path: PathBuf,
        /// The measured times and the timeout that they need.
        reason: String,
    },
}

impl<E> From<E> for DirError
where
    NodeError: From<E>,
{
    fn from(error: E) -> Self {
        Self::Node(error.into())
    }
}
