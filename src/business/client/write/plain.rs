//! Transactions with plain values, which are checked against the ledger's current spaces.

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_engine_client::unstable::{Safeguard, invalid};
use consortium_records::{Operation, Transaction};

use crate::{Client, ClientError};

impl Client {
    /// Applies all changes of `transaction` atomically, and waits until the result is durable. The
    /// result code is 0 if the changes were applied.
    ///
    /// # Errors
    ///
    /// Fails like [`submit`](consortium_engine_client::Client::submit). It also fails with
    /// [`ClientError::Refused`], before anything is signed, if the transaction contains a plain
    /// value for a forgettable space.
    pub async fn transact(&self, transaction: Transaction) -> Result<Submitted, ClientError> {
        let operation = Operation::Transact(transaction).to_bytes();
        self.write(operation.map_err(invalid)?).await
    }

    /// Fails if `operation` cannot be signed with the plain values that it has.
    pub(crate) async fn require_plain(&self, operation: &Bytes) -> Result<(), ClientError> {
        self.checks.begin_plain_write(operation)?;
        self.checks.check(operation).await
    }

    /// Submits `operation` after a check that uses no cached spaces.
    pub(crate) async fn write(&self, operation: Vec<u8>) -> Result<Submitted, ClientError> {
        self.checks.begin_plain_write(&operation)?;
        self.submit(operation.into(), Wait::Durable).await
    }
}
