//! The writes of `kv`, which `records` has too.

use consortium_api::{Submitted, Wait};
use consortium_application::kv::Operation;

use crate::error::invalid;
use crate::{Client, ClientError};

impl Client {
    /// Sets `key` to `value` in a `kv` or `records` ledger, and waits until that is durable.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::submit`]. It also fails with [`ClientError::Refused`], before anything
    /// is signed, if the key is in a forgettable or confidential space. Use `Client::entries` of
    /// `consortium-client` there.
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

    async fn write(&self, operation: Vec<u8>) -> Result<Submitted, ClientError> {
        self.begin_plain_write(&operation)?;
        self.submit(operation.into(), Wait::Durable).await
    }
}
