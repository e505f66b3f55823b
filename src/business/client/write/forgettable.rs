//! Writes and erases forgettable values (see `docs/use/forgetting.md`).
//!
//! The ledger stores only a salted digest of such a value, which the code calls its *stand-in*. A
//! write first uploads the value to the members, and only then signs the digest. A writer that
//! stops at any point therefore leaves either no version, or one whose value the members have.
//!
//! Invariants:
//! - A write succeeds only after f + 1 members have stored the value. If the client knows fewer
//!   members, all of them must store it. Enforced by `store_values` and `finish`.

use bytes::Bytes;
use consortium_api::{ProblemCode, Submitted, Wait};
use consortium_committee::Height;
use consortium_engine_client::unstable::{Execution, invalid, timed_out};
use consortium_records::Operation;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use super::salting::Salted;
use super::uploads::{BACKOFF, Holders, upload};
use crate::read::forgettable::{History, path};
use crate::{Api, Client, ClientError, Keystore};

/// The erasable values of a write, which the members have stored so that it may be signed.
#[must_use = "call `finish` after the write has succeeded"]
pub struct Stored {
    client: Client,
    /// The values that still need members of release 0.6.0.
    late: Vec<(Salted, Holders)>,
}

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
        let stored = self.store_values(values).await?;
        let outcome = self.submit_as(named, operation, Wait::Durable).await;
        if Execution::of(&outcome).is_some_and(|execution| execution.is_done) {
            stored.finish().await?;
        }
        outcome
    }

    /// Uploads the erasable values of a write that has not been signed yet. Concurrent calls share
    /// their requests. The members do not store a value again that they have erased.
    #[crate::compiled_once]
    pub(crate) async fn store_values(&self, values: &[Salted]) -> Result<Stored, ClientError> {
        let mut late = Vec::new();
        if !values.is_empty() {
            for (salted, holders) in values.iter().zip(upload(self, values).await?) {
                if holders.missing > 0 {
                    late.push((salted.clone(), holders));
                }
            }
        }

        let client = self.clone();
        Ok(Stored { client, late })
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

impl Stored {
    /// Returns whether [`Stored::finish`] has nothing to do.
    pub fn is_complete(&self) -> bool {
        self.late.is_empty()
    }

    /// Completes a write that has succeeded. This makes requests only while the committee has
    /// members of release 0.6.0, which take a value only after its transaction.
    ///
    /// # Errors
    ///
    /// [`ClientError::TimedOut`] if too few members have a value, although its write has executed.
    #[crate::compiled_once]
    pub async fn finish(self) -> Result<(), ClientError> {
        let shared = &self.client.shared;
        let limit = shared.options.limit;
        let height = shared.known_height();

        for (salted, holders) in &self.late {
            let mut puts = FuturesUnordered::new();
            for api in &holders.older {
                puts.push(put_to_older(&self.client, api, salted, height));
            }

            let enough = puts.by_ref().take(holders.missing).count();
            if timeout(limit, enough).await.is_err() {
                let last = "the write has executed, but too few members have stored its erasable \
                            value. Upgrade all members, and write the value again";
                return Err(timed_out(limit, last));
            }
        }
        Ok(())
    }
}

/// Uploads a value whose transaction is at `height` or below to a member of release 0.6.0, until it
/// has stored the value or the ledger no longer needs that.
async fn put_to_older(client: &Client, api: &Api, salted: &Salted, height: Height) {
    let limit = client.shared.options.limit;
    let body = Bytes::from([&salted.salt[..], &salted.value].concat());
    let path = path(&salted.key);

    let mut backoff = BACKOFF;
    let mut has_executed = false;
    while let Err(error) = api.put(&path, body.clone(), limit).await {
        // A later write may have pushed the version out of the key's history.
        let is_gone = has_executed && error.has_code(ProblemCode::Absent);
        if is_gone || error.has_code(ProblemCode::Forgotten) {
            return;
        }

        sleep(backoff.next_delay()).await;
        let status = api.status(limit).await;
        has_executed = status.is_ok_and(|status| status.tip.height >= height);
    }
}
