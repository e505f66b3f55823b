//! Splits a write into steps that different processes can take: preparing its bytes, uploading its
//! forgettable values, and signing.
//!
//! The outbox of `apply` needs this, because it chooses sequence numbers and expiries itself, and
//! learns results from events. Each write has a secret random *seed*, from which its salts and
//! nonces are derived. Erase the seed once the write is settled, because it can confirm a guess.
//!
//! `entries` chooses which values are salted or encrypted, as it does for other writes.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_blocks::{SignedGroup, Transaction};
use consortium_crypto::sha256;
use tokio::time::{Instant, timeout};

use super::erasable::Deliveries;
use super::{ConfidentialError, Keyring};
use crate::write::salting::Salted;
use crate::write::uploads::encode;
use crate::{ClientError, ForgettableSpace};

/// How long a group waits for the members' distances, which is more than any round trip takes.
const SURVEY_LIMIT: Duration = Duration::from_millis(500);

/// An operation that is safe to sign, with the values that must stay out of its block.
pub struct PreparedWrite {
    /// The bytes to sign, after [`Keyring::store_prepared`].
    pub operation: Bytes,
    values: Vec<Salted>,
}

impl From<Bytes> for PreparedWrite {
    /// Wraps an operation that has no forgettable values.
    fn from(operation: Bytes) -> Self {
        let values = Vec::new();
        Self { operation, values }
    }
}

impl Keyring {
    /// Seals `operation` if it `is_confidential`, and salts its values in the `forgettable` spaces.
    /// Fails if the members could never accept the result.
    #[crate::compiled_once]
    pub(crate) async fn prepare_as(
        &self,
        mut operation: Bytes,
        forgettable: &[ForgettableSpace],
        is_confidential: bool,
        seed: &[u8],
    ) -> Result<PreparedWrite, ConfidentialError> {
        let client = self.client();

        // The other envelopes stay, so their nonce must not reveal that of an erasable one.
        let mut deliveries = Deliveries::with_nonce(sha256(&[b"erasable", seed]));
        if is_confidential {
            let nonce = sha256(&[b"lasting", seed]).0;
            let sealed = self.seal_like(&operation, &nonce, None, &mut deliveries);
            operation = Box::pin(sealed).await?;
        }

        let (operation, mut values) = if forgettable.is_empty() {
            (deliveries.sized(operation), Vec::new())
        } else {
            let id = sha256(&[b"salt", seed]).to_string();
            Box::pin(client.salted(forgettable, &id, &operation)).await?
        };
        values.extend_from_slice(deliveries.values());

        for salted in &values {
            encode(salted)?;
        }
        let shared = &client.shared;
        shared.check_length(&operation)?;
        shared
            .require_protection(&operation, Instant::now())
            .await?;
        Ok(PreparedWrite { operation, values })
    }

    /// Uploads the forgettable values of `writes`, which may be signed afterwards.
    ///
    /// # Errors
    ///
    /// Fails if too few members store them.
    pub async fn store_prepared(&self, writes: &[PreparedWrite]) -> Result<(), ClientError> {
        let values = Vec::from_iter(writes.iter().flat_map(|write| write.values.clone()));
        self.client().store_values(&values).await
    }

    /// Signs operations from [`Keyring::prepare`] as one group, and waits until they are durable.
    pub async fn submit_prepared(
        &self,
        transactions: &[Transaction],
    ) -> Vec<Result<Box<Submitted>, ClientError>> {
        let shared = &self.client().shared;
        if shared.known_members().needs_distances() {
            // The survey only finds the nearest member here, so the group can do without it.
            let _surveyed = timeout(SURVEY_LIMIT, shared.refresh_height()).await;
        }

        let group = SignedGroup::sign(shared.rules.chain(), &shared.secret, transactions);
        let submission = shared.submission(group, Wait::Durable, Instant::now());
        let sequences = transactions.iter().map(|transaction| transaction.sequence);
        shared.send(&submission, sequences).await
    }
}
