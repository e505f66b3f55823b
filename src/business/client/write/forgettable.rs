//! Writes and erases forgettable values (see `docs/use/forgetting.md`).
//!
//! The ledger stores only a salted digest of such a value, which the code calls its *stand-in*. A
//! write first uploads the value to the members, and only then signs the digest. A writer that
//! stops at any point therefore leaves either no version, or one whose value the members have.
//!
//! Invariants:
//! - A write is signed only after f + 1 members have stored the value. If the client knows fewer
//!   members, all of them must store it. Enforced by `store_values`.

use bytes::Bytes;
use consortium_api::{ProblemCode, Submitted, Wait};
use consortium_committee::Height;
use consortium_engine_client::unstable::invalid;
use consortium_records::Operation;

use super::salting::Salted;
use super::uploads::upload;
use crate::read::forgettable::History;
use crate::{Client, ClientError, Keystore};

impl Client {
    /// Tells the members to erase all past and current values of `key`, and waits until that
    /// transaction is durable. The result code is 0 only if this client owns the space.
    ///
    /// # Errors
    ///
    /// Fails like [`submit`](consortium_engine_client::Client::submit).
    pub async fn forget(&self, key: &[u8]) -> Result<Submitted, ClientError> {
        let operation = Operation::Forget(Bytes::copy_from_slice(key)).to_bytes();
        let operation = operation.map_err(invalid)?;
        self.write(operation).await
    }

    /// Uploads the erasable `values` of `operation`, and then submits it.
    pub(crate) async fn submit_with(
        &self,
        named: Option<(&Keystore, &str)>,
        operation: Bytes,
        values: &[Salted],
    ) -> Result<Submitted, ClientError> {
        self.store_values(values).await?;
        self.submit_as(named, operation, Wait::Durable).await
    }

    /// Uploads the erasable values of a write that has not been signed yet. Concurrent calls share
    /// their requests. The members do not store a value again that they have erased.
    #[crate::compiled_once]
    pub(crate) async fn store_values(&self, values: &[Salted]) -> Result<(), ClientError> {
        if values.is_empty() {
            return Ok(());
        }
        upload(self, values).await
    }

    /// Uploads the value of a write that has executed, if the members lack it. Release 0.6.0 has
    /// uploaded after the transaction, so its first attempt may have stopped between the two.
    #[crate::compiled_once]
    pub(crate) async fn store_if_lacking(&self, salted: Salted) -> Result<(), ClientError> {
        let members = self.members()?;
        let found = members.forgettable(&salted.key, &salted.stand_in).await;
        if found.is_err_and(|error| error.has_code(ProblemCode::NotFound)) {
            self.store_values(&[salted]).await?;
        }
        Ok(())
    }

    /// Returns the newest versions of `key` at the height `known` or later.
    pub(crate) async fn stored_history(
        &self,
        key: &Bytes,
        known: Height,
    ) -> Result<History, ClientError> {
        let members = self.members()?;
        let history = members.stored_history(key, known, &self.shared.rules).await;
        history.map_err(|error| self.failed(error))
    }
}
