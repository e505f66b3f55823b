//! The errors that prevent a member from starting, or that stop it.
//!
//! A start that fails has not sent any vote. `cli` adds advice and maps the errors to exit codes.

use std::io;
use std::path::{Path, PathBuf};

use consortium_application::{RegistryError, Unprovided};
use consortium_blocks::{BlockRef, GenesisError};
use consortium_committee::{Height, MemberId, ViewId};
use consortium_crypto::Digest;
use consortium_net::NetError;
use consortium_storage::{LogError, PackError, SealedError, StoreError, StoreId, TableError};

use crate::config::ConfigError;
use crate::keys::KeyError;
use crate::predecessor_state::PredecessorStateError;
use crate::store::index::IndexError;
use crate::store::snapshot_store::SnapshotStoreError;

/// The error message that is shown if the ledger needs threshold cryptography and this program was
/// built without it.
pub const UNFIT: &str = "this ledger samples its committees at random, which needs the \
    `threshold` feature. Use a build that has that feature";

/// The reason why a member did not start or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The genesis file or the settings name a plug-in that is not available.
    #[error(transparent)]
    Plug(consortium_replica::PlugError),
    /// A key file is missing or invalid.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The genesis file is missing or invalid.
    #[error(transparent)]
    Genesis(#[from] GenesisFile),
    /// This ledger continues an earlier one, and the state that it inherits is missing or does not
    /// match the genesis file.
    #[error(transparent)]
    Carried(#[from] PredecessorStateError),
    /// The data directory belongs to another member, key or chain, or has lost its log.
    #[error(transparent)]
    Unusable(#[from] Unusable),
    /// The data directory is in use or damaged.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The log is damaged, or could not be read or written.
    #[error(transparent)]
    Log(LogError),
    /// The local database failed, or was created by another storage engine.
    #[error(transparent)]
    Tables(#[from] TableError),
    /// The ledger cannot be rebuilt from the log.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The application that the genesis file names is not available.
    #[error(transparent)]
    Application(#[from] RegistryError),
    /// The application offers a service that this program lacks.
    #[error(transparent)]
    Service(#[from] Unprovided),
    /// The application has panicked, or cannot decode a state that is intact. No data was changed.
    #[error("{reason}")]
    Program {
        /// A description of the application's failure.
        reason: String,
    },
    /// The network did not start.
    #[error(transparent)]
    Net(#[from] NetError),
    /// An operating system call failed, for example to open a file or start a thread.
    #[error("{what}: {source}")]
    System {
        /// The operation that failed.
        what: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The member failed while it was running.
    #[error("{reason}")]
    Failed {
        /// The first error that was reported.
        reason: String,
    },
    /// The member was asked to stop while it was still starting. This is not a fault.
    #[error("the member was stopped while it was starting")]
    Ended,
    /// This member has encountered two conflicting chains, and the operator must choose one.
    #[error(transparent)]
    Root(#[from] RootError),
    /// One of our snapshots, or their directory, is damaged.
    #[error("this member's snapshots are damaged: {reason}")]
    Snapshot {
        /// A description of the damage.
        reason: String,
    },
}

/// Two chains conflict, and the genesis file and the `pin` setting do not resolve the conflict. No
/// data was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RootError {
    /// A quorum of one view certified two different blocks that start the next view. Either more
    /// than f members are faulty, or someone has obtained old keys.
    #[error(
        "two different blocks are certified to start view {view}: {ours} and {theirs}. Either too \
         many members are faulty, or old keys were stolen. Ask the other operators which one is \
         right, then set pin = \"{view}:{ours}\" or pin = \"{view}:{theirs}\" in member.toml"
    )]
    Forked {
        /// The view that both blocks start.
        view: ViewId,
        /// The digest of the block that this member has followed.
        ours: Digest,
        /// The digest of the conflicting block.
        theirs: Digest,
    },
    /// This member's log does not contain the trusted block in the `pin` setting. Either that
    /// setting is wrong, or the member has followed a forged chain.
    #[error(
        "this member's log starts view {view} with a block that does not match the trusted block \
         in the `pin` setting"
    )]
    OwnLog {
        /// The pinned view.
        view: ViewId,
    },
}

/// The reason why the genesis file cannot be used. No data was changed.
#[derive(Debug, thiserror::Error)]
pub enum GenesisFile {
    /// The file cannot be read.
    #[error("{path}: {source}")]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The file is not a valid genesis file.
    #[error("{path}: {source}")]
    Wrong {
        /// The path of the file.
        path: PathBuf,
        /// The reason why it is invalid.
        source: GenesisError,
    },
}

/// The reason why a member cannot run from this directory. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum Unusable {
    /// The genesis file does not list this identity key as a founding member, and `observer` is not
    /// set. The directory may belong to another chain.
    #[error(
        "{dir} belongs to member {member}, which is not a founder of chain {chain} and has not \
         joined it. Run `consortium member join`, or set 'observer = true' to follow without voting"
    )]
    Stranger {
        /// The member's directory.
        dir: PathBuf,
        /// The member that the identity key belongs to.
        member: MemberId,
        /// The chain id of the genesis file.
        chain: Digest,
    },
    /// `observer` is set, but the genesis file lists this identity key as a founding member.
    #[error("{dir} belongs to founder {member}, so it must not set 'observer = true'")]
    Seated {
        /// The member's directory.
        dir: PathBuf,
        /// The member that the identity key belongs to.
        member: MemberId,
    },
    /// The log belongs to another chain.
    #[error("{dir} contains chain {found}, but the genesis file defines chain {expected}")]
    OtherChain {
        /// The data directory.
        dir: PathBuf,
        /// The chain id in the log.
        found: Digest,
        /// The chain id of the genesis file.
        expected: Digest,
    },
    /// The consensus key was created for another data directory.
    #[error(
        "{dir} has the store id {found}, but the consensus key belongs to store {expected}, so it \
         must not vote with this data"
    )]
    OtherStore {
        /// The data directory.
        dir: PathBuf,
        /// The store id of the data directory.
        found: StoreId,
        /// The store id in the key file.
        expected: StoreId,
    },
    /// The consensus key may have signed votes, but the log that recorded them is missing.
    #[error("{dir} has lost the log of its votes, so its consensus key must not vote again")]
    Wiped {
        /// The data directory.
        dir: PathBuf,
    },
}

/// The reason why the ledger cannot be rebuilt from the log.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// A record is damaged, or was written by a newer version.
    #[error("log: {reason}")]
    Record {
        /// The record and what is wrong with it.
        reason: String,
    },
    /// A block in the log refers to a batch that is missing.
    #[error("block {height} refers to batch {batch}, which is missing from the log")]
    Batch {
        /// The height of the block.
        height: Height,
        /// The digest of the batch.
        batch: Digest,
    },
    /// The log has a gap between two blocks.
    #[error("block {height} is missing from the log")]
    Block {
        /// The height of the missing block.
        height: Height,
    },
    /// Re-executing a block produced a different header, so the disk, the memory or the program is
    /// faulty.
    #[error(
        "re-executing block {height} gives header {got} with state {state:?}, but the log has \
         {want}, so this member must not vote. Check for a failing disk or memory, or a different \
         version of the application"
    )]
    Differs {
        /// The height of the block.
        height: Height,
        /// The digest of the header that re-execution produced.
        got: Digest,
        /// The state root that re-execution produced.
        state: Option<Digest>,
        /// The digest of the header in the log.
        want: Digest,
    },
    /// The log has been pruned, and the local database is too old: the blocks between the
    /// database's height and the start of the log are missing.
    #[error(
        "the log starts at height {}, but the local database ends earlier, so the blocks in \
         between are missing",
        .first.height
    )]
    Gap {
        /// The first block in the log.
        first: BlockRef,
    },
}

impl From<LogError> for NodeError {
    fn from(error: LogError) -> Self {
        if matches!(error, LogError::Ended) {
            NodeError::Ended
        } else {
            NodeError::Log(error)
        }
    }
}

impl From<PackError> for NodeError {
    fn from(error: PackError) -> Self {
        match error {
            PackError::Ended => NodeError::Ended,
            PackError::Io { file, act, source } => NodeError::System {
                what: format!("snapshots, {file}: cannot {act}"),
                source,
            },
            PackError::Damaged { .. } => damaged(&error),
        }
    }
}

impl From<SnapshotStoreError> for NodeError {
    fn from(error: SnapshotStoreError) -> Self {
        match error {
            SnapshotStoreError::Packs(error) => error.into(),
            SnapshotStoreError::Sealed(error) => error.into(),
            SnapshotStoreError::Io { path, source } => of_system(&path, source),
            SnapshotStoreError::Cut(_) | SnapshotStoreError::Wrong { .. } => damaged(&error),
        }
    }
}

impl From<SealedError> for NodeError {
    fn from(error: SealedError) -> Self {
        match error {
            SealedError::Io { path, source } => of_system(&path, source),
            SealedError::Damaged { .. } => damaged(&error),
        }
    }
}

/// Converts an I/O error, which does not mean that the data is damaged.
fn of_system(path: &Path, source: io::Error) -> NodeError {
    let what = path.display().to_string();
    NodeError::System { what, source }
}

/// Converts an error that means that a snapshot is damaged.
pub fn damaged(error: &impl ToString) -> NodeError {
    let reason = error.to_string();
    NodeError::Snapshot { reason }
}

impl From<IndexError> for ReplayError {
    fn from(error: IndexError) -> Self {
        ReplayError::Record {
            reason: error.to_string(),
        }
    }
}

/// Returns the error for data that needs a newer program. Its kind tells it apart from damage.
pub fn unsupported(why: impl ToString) -> NodeError {
    let what = "this member cannot start".into();
    let source = io::Error::new(io::ErrorKind::Unsupported, why.to_string());
    NodeError::System { what, source }
}

/// Converts an error of the operating system's random number generator.
pub fn no_entropy(source: io::Error) -> NodeError {
    let what = "cannot get random bytes from the operating system".into();
    NodeError::System { what, source }
}

#[cfg(test)]
mod tests {
    use consortium_bootstrap::Pin;

    use super::*;

    #[test]
    fn a_reading_that_was_ended_is_nobodys_fault() {
        let errors: [NodeError; 3] = [
            LogError::Ended.into(),
            PackError::Ended.into(),
            SnapshotStoreError::from(PackError::Ended).into(),
        ];
        for error in errors {
            assert!(matches!(error, NodeError::Ended), "{error}");
        }
    }

    #[test]
    fn what_the_system_would_not_do_is_no_damage() {
        let source = || io::Error::from(io::ErrorKind::PermissionDenied);
        let path = || PathBuf::from("data/snapshots/1");
        let errors: [NodeError; 3] = [
            PackError::Io {
                file: "1.pack".into(),
                act: "open",
                source: source(),
            }
            .into(),
            SnapshotStoreError::Io {
                path: path(),
                source: source(),
            }
            .into(),
            SealedError::Io {
                path: path(),
                source: source(),
            }
            .into(),
        ];
        for error in errors {
            assert!(matches!(error, NodeError::System { .. }), "{error}");
        }
        let damaged = NodeError::from(SealedError::Damaged { path: path() });
        assert!(matches!(damaged, NodeError::Snapshot { .. }), "{damaged}");
    }

    #[test]
    fn a_fork_names_both_pins_as_a_person_types_them() {
        let view = ViewId(7);
        let (ours, theirs) = (Digest([0xab; 32]), Digest([0xcd; 32]));
        let message = RootError::Forked { view, ours, theirs }.to_string();
        assert!(message.contains("in member.toml"), "{message}");
        let pins: Vec<Pin> = message
            .split("pin = \"")
            .skip(1)
            .map(|rest| rest.split('"').next().unwrap_or_default())
            .map(|text| text.parse().expect("a pin"))
            .collect();
        assert_eq!(pins, [ours, theirs].map(|digest| Pin { view, digest }));
    }
}
