//! The result of executing one transaction. A receipt commits to it by its digest.

use bytes::Bytes;
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

use super::receipts::outcome_digest;

/// How many bytes of a transaction's result are remembered, to respond to repeated submissions.
pub const OUTCOME_BYTES_MAX: usize = 256;

/// The result of one executed transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// 0 for success, or an error code that the application defines.
    pub code: u16,
    /// The data that the application returned. Text formats encode it as hex.
    #[serde(with = "super::text")]
    pub bytes: Bytes,
}

/// The code of [`Outcome::postponed`]. No receipt of an application's operation contains it.
const POSTPONED: u16 = u16::MAX;

impl Outcome {
    /// Returns the outcome of an operation that the application has not executed, because the block
    /// has no room for its work. From format 3, the ledger does not record such a transaction. It
    /// answers `busy`, so the client sends the same transaction again.
    ///
    /// The operation must have changed nothing. To keep a client's operations in order, postpone
    /// the later ones of the same key in the block too. An operation that the members approved by
    /// vote cannot be postponed.
    pub fn postponed() -> Self {
        Self {
            code: POSTPONED,
            bytes: Bytes::new(),
        }
    }

    /// Returns whether this is [`Outcome::postponed`].
    pub fn is_postponed(&self) -> bool {
        self.code == POSTPONED
    }

    /// Returns the digest that the receipt contains: BLAKE3 over the little-endian code and the
    /// bytes.
    pub fn digest(&self) -> Digest {
        outcome_digest(self.code, &self.bytes)
    }
}
