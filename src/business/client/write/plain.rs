//! Writes of plain values, which are checked against the ledger's current spaces.

use consortium_api::{Submitted, Wait};
use consortium_application::kv::Operation;
use consortium_records::{self as records, Transaction};

use crate::error::invalid;
use crate::{Client, ClientError};

impl Client {
    /// Sets `key` to `value` in a `kv` or `records` ledger, and waits until that is durable.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::submit`]. It also fails with [`ClientError::Refused`], before anything
    /// is signed, if the key is in a forgettable or confidential space. Use [`Client::entries`]
    /// there.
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

    /// Applies all changes of `transaction` atomically, and waits until the result is durable. The
    /// result code is 0 if the changes were applied.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::submit`]. It also fails with [`ClientError::Refused`], before anything
    /// is signed, if the transaction contains a plain value for a forgettable space.
    pub async fn transact(&self, transaction: Transaction) -> Result<Submitted, ClientError> {
        let operation = records::Operation::Transact(transaction).to_bytes();
        self.write(operation.map_err(invalid)?).await
    }

    /// Submits `operation` after a check that uses no cached spaces.
    pub(crate) async fn write(&self, operation: Vec<u8>) -> Result<Submitted, ClientError> {
        self.refuse_private_values(&operation)?;
        self.expire_spaces();
        self.submit(operation.into(), Wait::Durable).await
    }
}
