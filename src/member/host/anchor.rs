//! Checks that a member which has fetched a checkpoint goes on to follow the right chain.
//!
//! During the bootstrap, a quorum signs a recent block for the member (the *anchor*). When the
//! member's own chain reaches that height, it must contain the same block.

use consortium_blocks::BlockRef;
use consortium_committee::Height;
use consortium_crypto::Digest;

use crate::snapshots::Retention;

/// Our chain differs from the one that a quorum signed during the bootstrap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("our block {height} has digest {got}, but a quorum of its view signed {want}")]
pub struct WrongChain {
    height: Height,
    got: Digest,
    want: Digest,
}

/// The block that a quorum signed during the bootstrap. It is kept until our chain reaches it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Anchor(Option<BlockRef>);

impl Anchor {
    /// Takes the quorum-signed block that the bootstrap has stored, if there is one.
    pub fn new(stored: Option<BlockRef>) -> Self {
        Self(stored)
    }

    /// Returns the height of the quorum-signed block, unless our chain has already reached it.
    pub fn height(&self) -> Option<Height> {
        self.0.map(|anchor| anchor.height)
    }

    /// Compares one of our blocks with the anchor (the block that a quorum signed). Returns `true`
    /// once our chain reaches the anchor's height. The caller then deletes the stored anchor.
    ///
    /// # Errors
    ///
    /// Fails if the block differs from the anchor. The member must then stop.
    pub fn on_block(&mut self, height: Height, digest: Digest) -> Result<bool, WrongChain> {
        let Some(anchor) = self.0.take_if(|anchor| anchor.height <= height) else {
            return Ok(false);
        };

        if anchor.height == height && anchor.digest != digest {
            return Err(WrongChain {
                height,
                got: digest,
                want: anchor.digest,
            });
        }
        Ok(true)
    }

    /// Returns whether this member may fetch a checkpoint instead of its missing blocks, when peers
    /// say that this is faster. It may not if it retains old blocks, or if it is still catching up
    /// from the previous checkpoint that it fetched.
    pub fn allows_skipping(&self, retention: Retention) -> bool {
        self.0.is_none() && retention.blocks == Some(0)
    }
}
