//! The JSON types of `GET /v1/former-keys/{client}` and `POST /v1/used-ids`.

use consortium_committee::Height;
use consortium_crypto::PublicKey;
use serde::{Deserialize, Serialize};

use crate::{Problem, ProblemCode};

/// The keys that have had the name that one key has now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FormerKeys {
    /// The key's full name, or `None` if it has no name.
    pub name: Option<String>,
    /// The keys that have lost that name and may have used ids, newest first.
    pub keys: Vec<FormerKey>,
}

impl FormerKeys {
    /// The most keys that are listed. An id is looked up under each before it is signed.
    pub const KEYS_MAX: usize = 8192;

    /// Returns the error for an id that no key of a full list has used, but an older one may have.
    pub fn too_many() -> Problem {
        let message = format!(
            "this signer's name has had {} or more other keys, so the members cannot tell whether \
             an early one has used this id, and nothing was written",
            Self::KEYS_MAX
        );
        let help = "Register the key under a new name for new writes. If this is a retry, check \
                    the history of its keys first.";
        Problem::new(410, ProblemCode::IdInUse, message, help)
    }
}

/// A key that has lost its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FormerKey {
    /// The public key.
    pub key: PublicKey,
    /// The height at which it lost the name, or 0 if that was on a predecessor ledger or is no
    /// longer known.
    pub until: Height,
}

impl FormerKey {
    /// Creates the entry of `key`.
    pub fn new(key: PublicKey, until: Height) -> Self {
        Self { key, until }
    }
}

/// The name that a transaction with an id has if one particular key signs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct IdOfKey {
    /// The public key.
    pub client: PublicKey,
    /// The sequence number that follows from the key and the id.
    pub sequence: u64,
}

impl IdOfKey {
    /// The most keys under which one request looks each id up.
    pub const KEYS_MAX: usize = 64;
    /// The most that one request looks up, which is a batch of ids under that many keys.
    pub const COUNT_MAX: usize = crate::BATCH_MAX * Self::KEYS_MAX;

    /// Creates the name.
    pub fn new(client: PublicKey, sequence: u64) -> Self {
        Self { client, sequence }
    }
}
