//! The JSON types of `GET /v1/former-keys/{client}`.

use consortium_committee::Height;
use consortium_crypto::PublicKey;
use serde::{Deserialize, Serialize};

/// The keys that have recently had the name that one key has now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FormerKeys {
    /// The key's full name, or `None` if it has no name.
    pub name: Option<String>,
    /// The keys that have lost that name within the lifetime of an id, newest first.
    pub keys: Vec<FormerKey>,
}

impl FormerKeys {
    /// The most keys that are listed. Each costs a lookup before every write with an id.
    pub const KEYS_MAX: usize = 8;
}

/// A key that has lost its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FormerKey {
    /// The public key.
    pub key: PublicKey,
    /// The height at which it lost the name, or 0 if it had the name on a predecessor ledger.
    pub until: Height,
}

impl FormerKey {
    /// Creates the entry of `key`.
    pub fn new(key: PublicKey, until: Height) -> Self {
        Self { key, until }
    }
}
