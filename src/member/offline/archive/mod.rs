//! Copies the chain to a directory or an object store, where it can outlive every member.
//!
//! An archive consists of *extents* (runs of blocks), a *proof* for each extent, and a *tail* with
//! the certified blocks after the last full extent. Extents have the same bytes whichever member
//! writes them, so several members can share one archive. It also holds some checkpoints, from
//! which a reader can start, and at which it continues after a gap. `docs/reference/archive.md`
//! specifies the format, and `verify` checks an archive.
//!
//! Invariants:
//! - Only certified blocks are archived. Enforced by `Cutter`, which returns blocks only together
//!   with a certificate.
//! - The member's directory is only read, so the member may be running. Enforced by `read_only`,
//!   with which the log and the snapshots are opened.

mod checkpoint;
mod cut;
mod erasures;
mod extent;
pub(super) mod forgettable;
mod manifest;
mod marks;
mod names;
mod proof;
pub(super) mod proposed;
mod read_back;
mod schedule;
pub mod stamps;
mod tails;
mod thinning;
mod upload;
mod writer;

use consortium_committee::{Height, ViewId};
use consortium_crypto::Digest;
use consortium_datadir::GenesisFile;
use consortium_datadir::config::ConfigError;
use consortium_storage::{LogError, ObjectsError, StoreError};

pub(super) use self::checkpoint::{ReadError, Segments, read_checkpoint, read_step, read_steps};
pub(super) use self::cut::Cut;
pub(super) use self::extent::{Extent, ExtentError, extent_bytes_max};
pub use self::names::expects_blocks;
pub(super) use self::names::{Kind, Listing, manifest_name, name, tail};
pub(super) use self::proof::{PROOF_BYTES_MAX, Proof, decode_tail, tail_opening};
pub(super) use self::tails::{pieces_after, read_pieces_ahead, read_tails};
pub use self::writer::{Archiver, Contents, MissingBlocks, Round, Tail};

/// The reason why archiving failed. The objects that were already written remain valid.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The archive's directory or object store failed or rejected a request.
    #[error(transparent)]
    Objects(#[from] ObjectsError),
    /// The member's settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The member's genesis file cannot be read.
    #[error(transparent)]
    Genesis(#[from] GenesisFile),
    /// The id of the member's data directory cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The member's log cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A record in the log cannot be decoded.
    #[error("invalid log record: {what}")]
    Record {
        /// The record's position and what is wrong with it.
        what: String,
    },
    /// The log belongs to a different chain than the genesis file.
    #[error(
        "block {height} in the log belongs to chain {chain}, not to the chain of the genesis file"
    )]
    OtherChain {
        /// The height of the block.
        height: Height,
        /// The chain id in the block.
        chain: Digest,
    },
    /// Neither the archive nor the member's log contains these heights, and the member has no
    /// checkpoint from which the archive could continue.
    #[error("heights {first} to {last} are neither in the archive nor in this member's log")]
    Gap {
        /// The first missing height.
        first: Height,
        /// The last missing height.
        last: Height,
    },
    /// The archive and the member have different blocks at the same height.
    #[error("the archive has a different block at height {height} than this member")]
    Differs {
        /// The height of the differing block.
        height: Height,
    },
    /// A block in the log does not link to the previous one.
    #[error("block {height} in the log does not follow the one before it")]
    Unlinked {
        /// The height of the block.
        height: Height,
    },
    /// A certificate in the log does not match the member's block at that height.
    #[error("the log's certificate at height {height} does not match the log's block")]
    Diverges {
        /// The height of the certificate.
        height: Height,
    },
    /// A view (committee epoch) has ended, but the log lacks the certificate of its last block.
    #[error("the log has no certificate of view {view} that covers height {height}")]
    Uncovered {
        /// The last height of the range of blocks that has no certificate.
        height: Height,
        /// The view that ordered those blocks.
        view: ViewId,
    },
    /// A batch is missing from the log, or does not match its digest.
    #[error("block {height} refers to batch {digest}, which is not in the log before it")]
    Batch {
        /// The height of the block that refers to the batch.
        height: Height,
        /// The digest of the batch.
        digest: Digest,
    },
    /// An existing object differs from what this member would write.
    #[error(
        "{name} already exists and differs from this member's data: {what} (heights {first} to \
         {last})"
    )]
    Object {
        /// The name of the object.
        name: String,
        /// The first height that it covers.
        first: Height,
        /// The last height that it covers.
        last: Height,
        /// How it differs.
        what: String,
    },
}

impl From<ReadError> for ArchiveError {
    fn from(error: ReadError) -> Self {
        Self::Objects(match error {
            ReadError::Store(error) => error,
            ReadError::Invalid { object, what } => ObjectsError::Refused {
                act: "use",
                name: object,
                what,
                next: "check the archive with `consortium verify --genesis FILE --archive URL`"
                    .into(),
            },
        })
    }
}

impl ArchiveError {
    /// Returns whether the object store rejected a request. Retrying is useless until someone
    /// changes the store's configuration or our settings.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Objects(ObjectsError::Refused { .. }))
    }

    fn is_failed_erasure(&self) -> bool {
        matches!(self, Self::Objects(error) if error.is_failed_erasure())
    }

    /// Returns whether a retry may succeed, for example because the store did not respond or the
    /// log was pruned while it was being read.
    pub fn may_pass(&self) -> bool {
        matches!(
            self,
            Self::Objects(ObjectsError::Failed { .. })
                | Self::Log(
                    LogError::Io { .. } | LogError::Missing { .. } | LogError::Pruned { .. }
                )
        )
    }
}

#[cfg(test)]
pub(crate) mod tests;
