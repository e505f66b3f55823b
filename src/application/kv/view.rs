//! The [`Reader`] of the `kv` application, which serves reads and proofs from an immutable state.

use std::collections::BTreeMap;

use consortium_crypto::Digest;

use super::super::map::{KEY, Map, key_path};
use super::super::{QueryError, Reader};
use super::Operation;

/// The response to a read request, which is an encoded [`Operation::Get`].
///
/// It is encoded as `00` if the key is absent, and otherwise as `01` followed by the value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer(pub Option<Vec<u8>>);

impl Answer {
    /// Decodes a response from [`Reader::query`].
    ///
    /// # Errors
    ///
    /// Returns [`QueryError::Malformed`] if `bytes` is not a valid response.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, QueryError> {
        match bytes.split_first() {
            Some((0, [])) => Ok(Self(None)),
            Some((1, value)) => Ok(Self(Some(value.to_vec()))),
            _ => Err(malformed("not a valid response to a get request")),
        }
    }
}

/// The state at one height, with the past states that are retained for proofs. Cloning it only
/// increments a reference count for each state.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub(super) height: u64,
    pub(super) map: Map,
    pub(super) sealed: BTreeMap<u64, (Digest, Map)>,
}

impl Reader for View {
    fn height(&self) -> u64 {
        self.height
    }

    fn query(&self, request: &[u8]) -> Result<Vec<u8>, QueryError> {
        let value = self.map.read(requested_key(request)?);
        Ok(value.map_or_else(|| vec![0], |value| [&[1], &value[..]].concat()))
    }

    fn read_bytes(&self, operation: &[u8]) -> usize {
        if let Ok(operation) = Operation::from_bytes(operation)
            && let Some(key) = operation.read_key()
        {
            return self.map.value_bytes_at(&key_path(key)).unwrap_or(0);
        }
        0
    }

    fn prove(&self, key: &[u8], root: &Digest) -> Result<Vec<u8>, QueryError> {
        KEY.check(key.len()).map_err(malformed)?;

        let mut newest_first = self.sealed.values().rev();
        let (_, map) = newest_first
            .find(|(sealed, _)| sealed == root)
            .ok_or(QueryError::Root { root: *root })?;

        let proof = map.prove(key);
        Ok(proof
            .to_bytes()
            .expect("a value in the map must be within the size limit"))
    }
}

/// Decodes a read request, and returns the key that it asks for.
pub fn requested_key(request: &[u8]) -> Result<&[u8], QueryError> {
    let Operation::Get { key } = Operation::from_bytes(request).map_err(malformed)? else {
        return Err(malformed(
            "a read request supports only the `get` operation",
        ));
    };
    Ok(key)
}

/// Returns the error for a request that cannot be decoded.
pub fn malformed(reason: impl ToString) -> QueryError {
    let reason = reason.to_string();
    QueryError::Malformed { reason }
}
