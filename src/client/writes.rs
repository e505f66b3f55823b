//! Writes of a single key that first check whether it is in a forgettable space (a key prefix whose
//! values must stay erasable).
//!
//! Such a space accepts only salted digests. The ledger rejects any other value, but only after
//! storing it in a block, from which it can never be erased. [`Client::submit`] does not check,
//! because the check costs a request.

use consortium_api::{Submitted, Wait};
use consortium_application::kv::Operation;

use super::forgettable::invalid;
use super::{Client, ClientError};

impl Client {
    /// Sets `key` to `value` in a `kv` or `records` ledger, and waits until that is durable.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::submit`]. It also fails with [`ClientError::Refused`], before anything
    /// is signed, if the key is in a forgettable space. Use [`Client::put_forgettable`] there.
    pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<Submitted, ClientError> {
        self.write(Operation::Put { key, value }).await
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
        self.write(Operation::CompareAndSet { key, old, new }).await
    }

    async fn write(&self, operation: Operation<'_>) -> Result<Submitted, ClientError> {
        let bytes = operation.to_bytes().map_err(invalid)?;
        self.keep_out_plain_values(&bytes).await?;
        self.submit(bytes.into(), Wait::Durable).await
    }
}
