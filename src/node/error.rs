//! Why a member does not start or ends.
//!
//! In: errors of every part. Out: one sentence that names the file and what to do.
//! Holds: nothing was voted in any of these cases. Elsewhere: exit codes (`cli`).

use std::io;
use std::path::{Path, PathBuf};

use super::config::ConfigError;
use super::keys::KeyError;
use super::recovery::predecessor_state::PredecessorStateError;
use super::recovery::restore_snapshot::RestoreSnapshotError;
use super::store::index::IndexError;
use super::store::snapshot_store::SnapshotStoreError;
use crate::application::RegistryError;
use crate::blocks::{GenesisError, Link};
use crate::committee::{Height, MemberId, ViewId};
use crate::crypto::Digest;
use crate::net::NetError;
use crate::storage::{LogError, PackError, SealedError, StoreError, StoreId, TableError};

/// What a build without threshold keys says of a ledger that needs them.
pub(crate) const UNFIT: &str = "this ledger draws its committees by lot, \
     and this program was built without the feature `threshold`; start one that has it";

/// Why a member does not start, or ends.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The settings are wrong; the operator's fault.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The genesis document or the settings name a plug-in that is not there.
    #[error(transparent)]
    Plug(crate::consortium::PlugError),
    /// A key file is wrong; the operator's fault.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The genesis document is missing or wrong.
    #[error(transparent)]
    Genesis(#[from] GenesisFile),
    /// The state that a successor ledger starts from is missing or another one.
    #[error(transparent)]
    Carried(#[from] PredecessorStateError),
    /// The data directory belongs to another member, key or chain, or lost its log.
    #[error(transparent)]
    Unusable(#[from] Unusable),
    /// The data directory is in use or damaged.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The log failed or is damaged.
    #[error(transparent)]
    Log(LogError),
    /// The tables failed, or another engine made them.
    #[error(transparent)]
    Tables(#[from] TableError),
    /// The log cannot be read back into a ledger.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// No application has the name in the genesis document.
    #[error(transparent)]
    Application(#[from] RegistryError),
    /// The network did not start.
    #[error(transparent)]
    Net(#[from] NetError),
    /// The system gave no thread, or took an address away.
    #[error("{what}: {source}")]
    System {
        /// What was tried.
        what: String,
        /// What the system said.
        source: io::Error,
    },
    /// Something failed while it ran.
    #[error("{reason}")]
    Failed {
        /// What, as it was first told.
        reason: String,
    },
    /// It was told to end before it took part; nobody's fault.
    #[error("ended before it took part")]
    Ended,
    /// The chain cannot be told from another one; people must say which is true.
    #[error(transparent)]
    Root(#[from] RootError),
    /// A snapshot of ours, or the folder that holds it, is damaged.
    #[error("this member's snapshots are damaged: {reason}")]
    Snapshot {
        /// What is wrong.
        reason: String,
    },
}

/// Why the root of trust does not settle which chain is the ledger's; nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RootError {
    /// A quorum of one view signed two blocks that make the next: more members are faulty than the
    /// ledger bears, or old keys are in wrong hands.
    #[error(
        "two blocks are certified that make view {view}, {ours} and {theirs}: more members are \
         faulty than the ledger bears, or old keys are in wrong hands. People must tell which one \
         is true: pin = \"{view}:{ours}\" or pin = \"{view}:{theirs}\" in member.toml"
    )]
    Forked {
        /// The view that both make.
        view: ViewId,
        /// The block that makes it here.
        ours: Digest,
        /// The other one.
        theirs: Digest,
    },
    /// The own log follows another chain than the pinned one; the operator's fault, or that of
    /// whoever made the other chain.
    #[error(
        "pin names another block for view {view} than the one that this member's own log follows"
    )]
    OwnLog {
        /// The pinned view.
        view: ViewId,
    },
}

/// Why the genesis document is not usable; nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum GenesisFile {
    /// It cannot be read.
    #[error("{path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// It is wrong.
    #[error("{path}: {source}")]
    Wrong {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        source: GenesisError,
    },
}

/// Why this directory cannot be run; nothing was changed in it.
#[derive(Debug, thiserror::Error)]
pub enum Unusable {
    /// The identity key is of nobody on the list: another member's directory, or another chain's.
    #[error(
        "{dir} is of member {member}, who is not a founder of chain {chain}; a member without a \
         seat says 'observer = true'"
    )]
    Stranger {
        /// The directory.
        dir: PathBuf,
        /// Who the identity key is.
        member: MemberId,
        /// The chain of the genesis document.
        chain: Digest,
    },
    /// The settings say observer, and the identity key is a founder's.
    #[error(
        "{dir} is of founder {member}, who has a seat; 'observer = true' is for members without one"
    )]
    Seated {
        /// The directory.
        dir: PathBuf,
        /// Who the identity key is.
        member: MemberId,
    },
    /// The log holds another chain.
    #[error("{dir} holds chain {found}; the genesis document is of chain {expected}")]
    OtherChain {
        /// The data directory.
        dir: PathBuf,
        /// Its chain.
        found: Digest,
        /// The document's.
        expected: Digest,
    },
    /// The consensus key voted in another log.
    #[error(
        "{dir} is store {found}, but the consensus key belongs to store {expected}; it must not \
         vote here"
    )]
    OtherStore {
        /// The data directory.
        dir: PathBuf,
        /// Its store.
        found: StoreId,
        /// The key's store.
        expected: StoreId,
    },
    /// The consensus key voted and its log is gone.
    #[error("{dir} lost the log of its votes; its consensus key must not vote again")]
    Wiped {
        /// The data directory.
        dir: PathBuf,
    },
}

/// Why the log does not give the ledger back.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// A record is damaged, or a newer program wrote it.
    #[error("log: {reason}")]
    Record {
        /// What is wrong, and where.
        reason: String,
    },
    /// A block of the log names a batch that is not there.
    #[error("block {height} names batch {batch}, which the log does not hold")]
    Batch {
        /// The block.
        height: Height,
        /// The batch.
        batch: Digest,
    },
    /// A block is missing between others.
    #[error("block {height} is missing from the log")]
    Block {
        /// Its height.
        height: Height,
    },
    /// Executing the chain again gives another header: the disk, the memory or the program is
    /// faulty.
    #[error(
        "height {height} gives header {got} with state {state:?}, the log has {want}; this member \
         must not vote. Look for a failing disk or memory, or another version of the application"
    )]
    Differs {
        /// Where.
        height: Height,
        /// What execution gives now.
        got: Digest,
        /// The root of the state that it gives.
        state: Option<Digest>,
        /// What the log has.
        want: Digest,
    },
    /// The log begins above genesis, and no tables reach there.
    #[error("the log begins at height {} and the tables do not reach there", .first.height)]
    Gap {
        /// The first block of the log.
        first: Link,
    },
}

impl From<LogError> for NodeError {
    fn from(error: LogError) -> Self {
        match matches!(error, LogError::Ended) {
            true => NodeError::Ended,
            false => NodeError::Log(error),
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

/// What the system would not do is no damage: the folder is as it was.
fn of_system(path: &Path, source: io::Error) -> NodeError {
    let what = path.display().to_string();
    NodeError::System { what, source }
}

fn damaged(error: &impl ToString) -> NodeError {
    let reason = error.to_string();
    NodeError::Snapshot { reason }
}

impl From<RestoreSnapshotError> for NodeError {
    fn from(error: RestoreSnapshotError) -> Self {
        match error {
            RestoreSnapshotError::Ended => NodeError::Ended,
            RestoreSnapshotError::Tables(error) => NodeError::Tables(error),
            RestoreSnapshotError::Snapshot(_) | RestoreSnapshotError::Ledger(_) => damaged(&error),
        }
    }
}

impl From<IndexError> for ReplayError {
    fn from(error: IndexError) -> Self {
        ReplayError::Record {
            reason: error.to_string(),
        }
    }
}

impl NodeError {
    pub(crate) fn no_entropy(source: io::Error) -> Self {
        let what = "the system gives no random bytes".into();
        Self::System { what, source }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bootstrap::Pin;

    #[test]
    fn a_reading_that_was_ended_is_nobodys_fault() {
        let errors: [NodeError; 4] = [
            LogError::Ended.into(),
            PackError::Ended.into(),
            SnapshotStoreError::from(PackError::Ended).into(),
            RestoreSnapshotError::Ended.into(),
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
        let told = RootError::Forked { view, ours, theirs }.to_string();
        assert!(told.contains("in member.toml"), "{told}");
        let pins: Vec<Pin> = told
            .split("pin = \"")
            .skip(1)
            .map(|rest| rest.split('"').next().unwrap_or_default())
            .map(|text| text.parse().expect("a pin"))
            .collect();
        assert_eq!(pins, [ours, theirs].map(|digest| Pin { view, digest }));
    }
}
