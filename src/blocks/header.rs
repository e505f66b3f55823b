//! Block headers and the rule by which each header follows its parent.
//!
//! Members vote on proposals, and each member then computes the header by executing the decided
//! proposals in height order. A header is therefore a deterministic function of the decided prefix.
//! Its digest covers every field and, through `previous`, every ancestor, so one certificate
//! vouches for the whole chain below it.
//!
//! The byte layout is in `docs/reference/formats.md`.

use consortium_committee::{Height, ViewId};
use consortium_crypto::{Digest, Domain, Hasher};
use serde::{Deserialize, Serialize};

use super::proposal::FORMAT_VERSION;

/// The size and Merkle root of the receipt log after a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptRoot {
    /// The number of transactions executed since genesis.
    pub size: u64,
    /// The RFC 6962 Merkle root over their receipts.
    pub root: Digest,
}

/// A reference to a block by its height and header digest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockRef {
    /// The height of the block.
    pub height: Height,
    /// The digest of the block's header.
    pub digest: Digest,
}

/// The header of a block, which commits to its ancestors, its body and the results of executing it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The format version, which is always [`FORMAT_VERSION`].
    pub version: u8,
    /// The chain ID.
    pub chain: Digest,
    /// The position of the block in the chain. Genesis is at height 0.
    pub height: Height,
    /// The view whose committee ordered the block.
    pub view: ViewId,
    /// The digest of the parent header, or zero for genesis.
    pub previous: Digest,
    /// The root hash of the body.
    pub body: Digest,
    /// The state of the receipt log after this block.
    pub receipts: ReceiptRoot,
    /// The Merkle root of the application's state. It is present only if the committee signs this
    /// header directly, and only if the application keeps its state in a Merkle map.
    pub state: Option<Digest>,
    /// The block time in microseconds since the Unix epoch. It strictly increases along the chain.
    pub timestamp_us: u64,
    /// The latest checkpoint block below this one, or genesis if there is none.
    pub checkpoint: BlockRef,
    /// The latest reconfiguration block below this one, or genesis if there is none.
    pub reconfiguration: BlockRef,
}

/// The reason why a header is not a valid child of another header.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderChainError {
    /// The heights are not consecutive. This is not a fault, and the caller should fetch the
    /// missing blocks.
    #[error("height {got} does not follow {tip}")]
    Gap {
        /// The height of the parent.
        tip: Height,
        /// The height of the offered header.
        got: Height,
    },
    /// The header has a different chain ID or format version. The sender is faulty.
    #[error("the header has a different chain ID or format version")]
    OtherChain,
    /// The header has a different parent. The sender is faulty.
    #[error("block {height} has the parent {got}, but the previous block is {want}")]
    Parent {
        /// The height of the offered header.
        height: Height,
        /// The parent digest in that header.
        got: Digest,
        /// The digest of our header at the parent's height.
        want: Digest,
    },
    /// A field is inconsistent with the parent header: the view, the timestamp, the receipt log, or
    /// the reference to the latest checkpoint or reconfiguration. The sender is faulty.
    #[error("the field '{field}' of block {height} is inconsistent with the previous block")]
    Step {
        /// The height of the offered header.
        height: Height,
        /// The name of the inconsistent field.
        field: &'static str,
    },
}

impl Header {
    /// Returns the header digest, which PERSIST votes sign.
    pub fn digest(&self) -> Digest {
        let mut hasher = Hasher::new(Domain::Header);
        hasher.update(&[self.version]);
        hasher.update(self.chain.as_bytes());
        hasher.update(&self.height.0.to_le_bytes());
        hasher.update(&self.view.0.to_le_bytes());
        hasher.update(self.previous.as_bytes());
        hasher.update(self.body.as_bytes());
        hasher.update(&self.receipts.size.to_le_bytes());
        hasher.update(self.receipts.root.as_bytes());
        hasher.update(&[self.state.is_some().into()]);
        hasher.update(self.state.unwrap_or_default().as_bytes());
        hasher.update(&self.timestamp_us.to_le_bytes());
        for block_ref in [&self.checkpoint, &self.reconfiguration] {
            hasher.update(&block_ref.height.0.to_le_bytes());
            hasher.update(block_ref.digest.as_bytes());
        }
        hasher.finish()
    }

    /// Checks that this header is a valid child of `parent`, whose digest is `parent_digest`.
    pub fn follows(&self, parent: &Header, parent_digest: &Digest) -> Result<(), HeaderChainError> {
        if self.height != parent.height.next() {
            return Err(HeaderChainError::Gap {
                tip: parent.height,
                got: self.height,
            });
        }
        if self.chain != parent.chain || self.version != FORMAT_VERSION {
            return Err(HeaderChainError::OtherChain);
        }

        let height = self.height;
        if self.previous != *parent_digest {
            return Err(HeaderChainError::Parent {
                height,
                got: self.previous,
                want: *parent_digest,
            });
        }

        let before = BlockRef {
            height: parent.height,
            digest: *parent_digest,
        };

        // A header refers to the latest checkpoint block and to the latest reconfiguration block
        // below it. Each of these references must therefore either equal the parent's or point to
        // the parent itself.
        let moves =
            |block_ref: &BlockRef, held: &BlockRef| *block_ref == *held || *block_ref == before;

        // The view number increases if and only if the parent is a reconfiguration block.
        let is_next_view = self.view == parent.view.next()
            && before.height > Height(0)
            && self.reconfiguration == before;
        let is_same_view = self.view == parent.view
            && (before.height == Height(0) || self.reconfiguration == parent.reconfiguration);

        let same_log = self.receipts == parent.receipts;
        let steps = [
            ("view", is_same_view || is_next_view),
            (
                "receipts",
                same_log || self.receipts.size > parent.receipts.size,
            ),
            ("timestamp", self.timestamp_us > parent.timestamp_us),
            ("checkpoint", moves(&self.checkpoint, &parent.checkpoint)),
            (
                "reconfiguration",
                moves(&self.reconfiguration, &parent.reconfiguration),
            ),
        ];
        match steps.iter().find(|(_, is_right)| !is_right) {
            Some((field, _)) => Err(HeaderChainError::Step { height, field }),
            None => Ok(()),
        }
    }
}
