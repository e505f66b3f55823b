//! Defines two kinds of signed statement that are not consensus votes. A checkpoint vote describes
//! a snapshot that the signer has taken. An anchor tells a joining member which block is the
//! signer's latest.
//!
//! Neither statement constrains how the signer votes later. Both can therefore be signed
//! repeatedly, and need no log record before they are sent.

use consortium_crypto::{Check, Digest, SignBytes, Signature, Tag};
use serde::{Deserialize, Serialize};

use super::{Height, Seat, View, ViewId};

/// The description of a snapshot. All correct members compute the same one for a given height.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Taken {
    /// The height of the last block that the snapshot includes.
    pub height: Height,
    /// The digest of the header at that height.
    pub header: Digest,
    /// The root of the snapshot's manifest.
    pub manifest: Digest,
    /// The digest of the complete state, independent of how it is split into segments.
    pub state: Digest,
    /// The total size of the segments in bytes.
    pub bytes: u64,
    /// The number of segments.
    pub segments: u32,
}

impl Taken {
    /// Returns the statement that a CHECKPOINT vote in `view` signs.
    pub fn statement(&self, chain: &Digest, view: ViewId) -> SignBytes {
        SignBytes::new(Tag::Checkpoint, chain)
            .u64(view.0)
            .u64(self.height.0)
            .digest(&self.header)
            .digest(&self.manifest)
            .digest(&self.state)
            .u64(self.bytes)
            .u32(self.segments)
    }
}

/// A committee member's signed description of a snapshot that it has taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointVote {
    /// The view in which the vote was signed.
    pub view: ViewId,
    /// The description of the snapshot.
    pub taken: Taken,
    /// The signer's index in the committee.
    pub seat: Seat,
    /// The signature by the signer's consensus key.
    pub signature: Signature,
}

impl CheckpointVote {
    /// Returns the signature to verify, or `None` if the vote is for another view or the signer has
    /// no key.
    pub fn check(&self, view: &View) -> Option<Check> {
        let statement = self.taken.statement(view.chain(), self.view);
        check(view, self.view, self.seat, statement, self.signature)
    }
}

/// A random challenge from a bootstrapping member, which prevents the replay of old responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Nonce(pub [u8; 32]);

/// A committee member's signed report of its latest certified block, in response to a nonce.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnchorVote {
    /// The view in which the report was signed.
    pub view: ViewId,
    /// The nonce from the request.
    pub nonce: Nonce,
    /// The height of the signer's latest certified block.
    pub height: Height,
    /// The digest of that block's header.
    pub digest: Digest,
    /// The signer's index in the committee.
    pub seat: Seat,
    /// The signature by the signer's consensus key.
    pub signature: Signature,
}

impl AnchorVote {
    pub(super) fn statement(&self, chain: &Digest) -> SignBytes {
        SignBytes::new(Tag::Anchor, chain)
            .u64(self.view.0)
            .digest(&Digest(self.nonce.0))
            .u64(self.height.0)
            .digest(&self.digest)
    }

    /// Returns the signature to verify, or `None` if the report is for another view or the signer
    /// has no key.
    pub fn check(&self, view: &View) -> Option<Check> {
        let statement = self.statement(view.chain());
        check(view, self.view, self.seat, statement, self.signature)
    }
}

fn check(
    view: &View,
    signed_in: ViewId,
    seat: Seat,
    statement: SignBytes,
    signature: Signature,
) -> Option<Check> {
    if signed_in != view.id() {
        return None;
    }

    let key = view.key(seat)?;
    Some(Check {
        key,
        statement,
        signature,
    })
}
