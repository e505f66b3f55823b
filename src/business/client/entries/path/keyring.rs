//! The writes of a [`Keyring`], which take the same path as those of entries.

use std::sync::Arc;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_application::kv;
use consortium_records::{Operation, Transaction};

use crate::Keystore;
use crate::confidential::{ConfidentialError, Keyring};
use crate::entries::writer::Writer;
use crate::entries::{Entries, Error};

impl Keyring {
    /// Encrypts `value`, sets `key` to it, and waits until that is durable.
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::submit`].
    pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<Submitted, ConfidentialError> {
        let bytes = kv::Operation::Put { key, value }.to_bytes();
        let bytes = bytes.map_err(<ConfidentialError>::invalid)?;
        self.submit(bytes.into(), None, Wait::Durable).await
    }

    /// Applies all changes atomically, and waits until the result is durable. They can be in
    /// several confidential spaces and outside them.
    pub async fn transact(&self, all: Transaction) -> Result<Submitted, ConfidentialError> {
        let bytes = Operation::Transact(all).to_bytes();
        let bytes = bytes.map_err(<ConfidentialError>::invalid)?;
        self.submit(bytes.into(), None, Wait::Durable).await
    }

    /// Seals and submits `operation`, with the idempotency id in `named` if there is one. If a new
    /// epoch overtakes it, it is sealed again. The values of forgettable spaces are uploaded
    /// before the operation is signed.
    ///
    /// # Errors
    ///
    /// Fails before anything is signed if a key under `_private/` is in no confidential space, or
    /// if the client is not one of its readers. Otherwise it fails like
    /// [`submit_named`](consortium_engine_client::Client::submit_named).
    pub async fn submit(
        &self,
        operation: Bytes,
        named: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<Submitted, ConfidentialError> {
        let client = self.client();
        let entries = Entries {
            writer: Some(Arc::new(Writer::of_keyring(self))),
            ..client.entries()
        };

        match entries.submit(operation, named, wait).await {
            Ok((submitted, _)) => Ok(submitted),
            Err(Error::Confidential(error)) => Err(error),
            Err(Error::Client(error)) => Err(error.into()),
            Err(Error::Read(error)) => Err(client.failed(error).into()),
            Err(error) => Err(ConfidentialError::invalid(error)),
        }
    }
}
