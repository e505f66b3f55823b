//! The request and the response of `POST /v1/dry-run`, which tells whether a write would pass now.

use bytes::Bytes;
use consortium_application::Application;
use consortium_committee::Height;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::data::{Encoding, Outcome};

/// A write to try, and who would sign it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DryRunRequest {
    /// A public key in hex, or the name of a member or of one of its clients.
    pub signer: String,
    /// The encoded operation as a string of hex digits, or the operation's JSON form.
    pub operation: Value,
}

impl DryRunRequest {
    /// Creates the request for an encoded operation.
    pub fn new(signer: impl ToString, operation: &[u8]) -> Self {
        Self {
            signer: signer.to_string(),
            operation: const_hex::encode(operation).into(),
        }
    }

    /// Returns the encoded operation.
    ///
    /// # Errors
    ///
    /// Returns the reason if the operation is neither hex nor a JSON form of `application`.
    pub fn operation_bytes(&self, application: &dyn Application) -> Result<Vec<u8>, String> {
        match self.operation.as_str() {
            Some(digits) => {
                const_hex::decode(digits).map_err(|why| format!("the operation: {why}"))
            }
            None => application
                .operation_from_json(&self.operation)
                .map_err(|error| error.reason),
        }
    }
}

/// The result that a write would have in one member's newest state. It comes without a proof, and
/// another write can change it at any time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DryRun {
    /// The height of the state on which the write was tried.
    pub height: Height,
    /// The result that the write would have. Its code is 0 if the write would pass.
    pub result: Outcome,
    /// The key at which the write would be rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<FailedKey>,
    /// The keys on which the result depends, so that the server can check the caller's scopes.
    #[serde(skip)]
    pub keys: Vec<Bytes>,
}

impl DryRun {
    /// Creates the response of a member.
    pub fn new(height: Height, result: Outcome, keys: Vec<Bytes>) -> Self {
        Self {
            height,
            result,
            failed: None,
            keys,
        }
    }
}

/// The key of an operation whose check failed in a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedKey {
    /// Its first position among the conditions followed by its changes, counted from 0.
    pub index: usize,
    /// The key as the operation has it.
    pub key: String,
    /// How `key` is written.
    pub encoding: Encoding,
}

impl FailedKey {
    /// Describes the key at the position `index`.
    pub fn new(index: usize, key: &[u8]) -> Self {
        let (key, encoding) = Encoding::write(key);
        Self {
            index,
            key,
            encoding,
        }
    }
}
