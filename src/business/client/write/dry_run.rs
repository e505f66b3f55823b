//! Asks the members whether a write would pass now, without showing them its secrets.

use consortium_api::DryRun;
use tokio::time::Instant;

use crate::{Client, ClientError};

impl Client {
    /// Returns the result that an encoded `put`, `del`, `cas`, `transact` or `update` of `records`
    /// would have if this client submitted it now. Nothing is signed or stored. For a proposal, it
    /// also tries the terms, as if each party had accepted under exactly its own name.
    ///
    /// The result has no proof, so f + 1 members must give it, or all if the client knows fewer.
    /// Another write can change it at any time. Forgettable values are replaced with salted
    /// digests, as they would be in a write. An operation on a confidential space must first be
    /// sealed with a `Keyring`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the operation is invalid or of another kind, or if the client's
    /// token may not read a key on which the result depends. Otherwise fails like [`Client::get`].
    pub async fn dry_run(&self, operation: &[u8]) -> Result<DryRun, ClientError> {
        let client = self.checking_as_of(Instant::now());
        client.dry_run_as_checked(operation).await
    }

    /// Like [`Client::dry_run`], but with the spaces that this clone's guard accepts.
    pub(crate) async fn dry_run_as_checked(&self, operation: &[u8]) -> Result<DryRun, ClientError> {
        self.shared.refuse_unsealed(operation)?;
        let operation = self.with_stand_ins(operation).await?;
        self.shared.dry_run_unchecked(&operation).await
    }
}
