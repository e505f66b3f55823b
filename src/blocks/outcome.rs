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

impl Outcome {
    /// Returns the digest that the receipt contains: BLAKE3 over the little-endian code and the
    /// bytes.
    pub fn digest(&self) -> Digest {
        outcome_digest(self.code, &self.bytes)
    }
}
