//! Writes forgettable values so that a later process can finish their uploads without saved state.
//!
//! The salts are derived from the client's secret key, like those of a write with an id. Whoever
//! has that key and the same value can therefore compute the digest on the ledger again.

use bytes::Bytes;
use consortium_api::{Submitted, Wait};

use super::salting::needs_salt;
use crate::{Client, ClientError, ForgettableSpace};

/// Takes the place of an id in the salts. A change would orphan the writes of interrupted imports.
const SALT_ID: &str = "import";

impl Client {
    /// Like [`Client::submit_salting`] without an id, but with salts that can be computed again.
    pub(crate) async fn submit_repeatably(
        &self,
        spaces: &[ForgettableSpace],
        operation: Bytes,
    ) -> Result<Submitted, ClientError> {
        if !needs_salt(spaces, &operation) {
            return self.submit(operation, Wait::Durable).await;
        }
        let (salted, values) = self.salted(spaces, SALT_ID, &operation).await?;
        self.submit_with(None, salted, &values).await
    }

    /// Returns the salted digest that a write with repeatable salts has for `value`.
    pub fn repeatable_digest(
        &self,
        space: &ForgettableSpace,
        key: &[u8],
        value: &[u8],
    ) -> Result<Bytes, ClientError> {
        Ok(self.salt(space, Some(SALT_ID), key, value)?.stand_in)
    }
}
