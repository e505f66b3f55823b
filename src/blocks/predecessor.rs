//! The reference from a successor ledger to the ledger that it replaces.
//!
//! A ledger stops permanently if it loses more than f committee members. Operators can then found a
//! successor that starts from the last state. The reference is part of the successor's chain ID, so
//! a client that pins that ID also pins the state from which the successor started.

use consortium_committee::Height;
use consortium_crypto::{Digest, SignBytes};
use serde::{Deserialize, Serialize};

/// The ledger and block from which a successor ledger starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Predecessor {
    /// The chain ID of the old ledger.
    pub chain: Digest,
    /// The height of the last block of the old ledger whose effects are inherited.
    pub height: Height,
    /// The digest of the header at that height.
    pub digest: Digest,
    /// The digest of the inherited state, which consists of the application's state and the member
    /// names already taken.
    pub state_digest: Digest,
}

impl Predecessor {
    /// Appends the reference to the bytes that are hashed into the chain ID.
    pub(super) fn write(&self, bytes: SignBytes) -> SignBytes {
        bytes
            .u8(1)
            .digest(&self.chain)
            .u64(self.height.0)
            .digest(&self.digest)
            .digest(&self.state_digest)
    }
}
