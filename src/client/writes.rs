//! Writes that first check whether their keys are in a forgettable space (a key prefix whose values
//! must stay erasable).
//!
//! Such a space accepts only salted digests. The ledger rejects any other value, but only after
//! storing it in a block, from which it can never be erased. [`Client::submit`] does not check,
//! because the check costs a request.

use consortium_api::{Submitted, Wait};
use consortium_application::kv::Operation;
use consortium_application::records::wanted::plain_keys;

use super::error::invalid;
use super::{Client, ClientError, needs_salt};

impl Client {
    /// Sets `key` to `value` in a `kv` or `records` ledger, and waits until that is durable.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::submit`]. It also fails with [`ClientError::Refused`], before anything
    /// is signed, if the key is in a forgettable space. Use [`Client::put_forgettable`] there.
    /// From format 3, the same applies under `_private/`, which needs
    /// [`confidential`](crate::confidential).
    pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<Submitted, ClientError> {
        let operation = Operation::Put { key, value }.to_bytes();
        self.write(operation.map_err(invalid)?).await
    }

    /// Sets `key` to `new` if its value is `old`, where `None` means that the key is absent, and
    /// waits until that is durable. The code of the result is 0 if the value was set.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::put`].
    pub async fn cas(
        &self,
        key: &[u8],
        old: Option<&[u8]>,
        new: &[u8],
    ) -> Result<Submitted, ClientError> {
        let operation = Operation::CompareAndSet { key, old, new }.to_bytes();
        self.write(operation.map_err(invalid)?).await
    }

    /// Submits `operation` unless it has a plain value for a forgettable space.
    pub(super) async fn write(&self, operation: Vec<u8>) -> Result<Submitted, ClientError> {
        let client = self.for_plain_values(&operation).await?;
        client.reject_plain_values(&operation).await?;
        client.submit(operation.into(), Wait::Durable).await
    }

    /// Fails if `operation` would write a value to a forgettable space directly, instead of its
    /// salted digest. The ledger would reject it too, but only after storing it in a block
    /// permanently.
    async fn reject_plain_values(&self, operation: &[u8]) -> Result<(), ClientError> {
        let keys = plain_keys(operation);
        let (Some(first), Some(last)) = (keys.iter().min(), keys.iter().max()) else {
            return Ok(());
        };
        // A custom transport has no HTTP addresses, so it cannot look up which keys need erasable
        // values.
        if self.shared.transport.doors().is_empty() {
            return Ok(());
        }
        let shared = first.iter().zip(last.iter()).take_while(|(a, b)| a == b);
        let prefix = first.slice(..shared.count());
        if needs_salt(&self.forgettable_spaces(prefix).await?, operation) {
            return Err(invalid(
                "the transaction has a plain value for a forgettable space, so nothing was sent; \
                 write the value with put_forgettable",
            ));
        }
        Ok(())
    }
}
