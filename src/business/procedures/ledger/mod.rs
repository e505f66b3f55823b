//! The engine's connection to a ledger, and the queries of `records` over it.

mod scan;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_application::kv;
use consortium_client::{Client, Members, Options};
use consortium_crypto::SecretKey;
pub use consortium_procedures::ledger::*;

pub use self::scan::Scan;

/// The clients of `records` over a [`Ledger`]. The engine's own client refuses to sign operations
/// of `records`, because it cannot check them for secrets.
#[expect(async_fn_in_trait, reason = "only `Ledger` implements it")]
pub trait Clients {
    /// Like [`Ledger::asks`], with the queries of `records`.
    fn records_asks(&self) -> Members;

    /// Like [`Ledger::client_of`].
    async fn records_client_of(
        &self,
        secret: SecretKey,
        options: Options,
    ) -> Result<Client, RequestError>;

    /// Like [`Ledger::client`].
    async fn records_client(&self, secret: SecretKey) -> Result<Client, RequestError>;

    /// Like [`Ledger::submit`].
    async fn records_submit(
        &self,
        secret: SecretKey,
        operation: Bytes,
    ) -> Result<Submitted, RequestError>;
}

impl Clients for Ledger {
    fn records_asks(&self) -> Members {
        self.asks().clone().into()
    }

    async fn records_client_of(
        &self,
        secret: SecretKey,
        options: Options,
    ) -> Result<Client, RequestError> {
        Ok(self.client_of(secret, options).await?.into())
    }

    async fn records_client(&self, secret: SecretKey) -> Result<Client, RequestError> {
        Ok(self.client(secret).await?.into())
    }

    async fn records_submit(
        &self,
        secret: SecretKey,
        operation: Bytes,
    ) -> Result<Submitted, RequestError> {
        let client = self.records_client(secret).await?;
        Ok(client.submit(operation, Wait::Durable).await?)
    }
}

/// Returns an operation that changes nothing, for work that advances only with new blocks.
pub fn empty_operation() -> Bytes {
    let nothing = kv::Operation::Raw { bytes: &[] }.to_bytes();
    nothing
        .expect("an empty operation must be within the limits")
        .into()
}
