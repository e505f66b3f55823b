//! Splits a write into steps that different processes can take: preparing its bytes, signing them,
//! and uploading its forgettable values.
//!
//! The outbox of `apply` needs this, because it chooses sequence numbers and expiries itself, and
//! learns results from events. Each write has a secret random *seed*, from which its salts and
//! nonces are derived. Erase the seed after the upload, because it can confirm a guess of a value.
//!
//! This module only carries out a [`Storage`]. `entries` chooses it, as it does for other writes.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_blocks::{SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::sha256;
use consortium_records::Operation;
use tokio::time::{Instant, timeout};

use super::erasable::Deliveries;
use super::sealing::Earlier;
use super::{ConfidentialError, Keyring};
use crate::write::salting::Salted;
use crate::{ClientError, ForgettableSpace};

/// How long a group waits for the members' distances, which is more than any round trip takes.
const SURVEY_LIMIT: Duration = Duration::from_millis(500);

/// An operation with plain keys and values, and what must happen to them before it is signed.
pub(crate) struct Storage {
    pub(crate) operation: Bytes,
    /// The spaces whose values are salted.
    pub(crate) forgettable: Vec<ForgettableSpace>,
    /// Whether it has keys whose values are encrypted.
    pub(crate) is_confidential: bool,
}

/// An operation that is safe to sign, with the values that must stay out of its block.
struct Prepared {
    operation: Bytes,
    deliveries: Deliveries,
    salted: Vec<Salted>,
}

impl Keyring {
    /// Returns the bytes to sign for `storage`.
    pub(crate) async fn prepare_as(
        &self,
        storage: Storage,
        seed: &[u8],
    ) -> Result<Bytes, ConfidentialError> {
        let prepared = self.prepare_like(storage, seed, None).await?;
        let Prepared { operation, .. } = prepared;

        let shared = &self.client().shared;
        shared.check_length(&operation)?;
        shared
            .require_protection(&operation, Instant::now())
            .await?;
        Ok(operation)
    }

    /// Signs operations from [`Keyring::prepare`] as one group, and waits until they are durable.
    pub async fn submit_prepared(
        &self,
        transactions: &[Transaction],
    ) -> Vec<Result<Box<Submitted>, ClientError>> {
        let shared = &self.client().shared;
        if shared.link().needs_distances() {
            // The survey only finds the nearest member here, so the group can do without it.
            let _surveyed = timeout(SURVEY_LIMIT, shared.refresh_height()).await;
        }

        let group = SignedGroup::sign(shared.rules.chain(), &shared.secret, transactions);
        let submission = shared.submission(group, Wait::Durable, Instant::now());
        let sequences = transactions.iter().map(|transaction| transaction.sequence);
        shared.send(&submission, sequences).await
    }

    /// Uploads the forgettable values of `storage`, whose prepared form has `executed` at `height`.
    pub(crate) async fn upload_as(
        &self,
        storage: Storage,
        seed: &[u8],
        executed: &[u8],
        height: Height,
    ) -> Result<(), ConfidentialError> {
        let is_proposal = Operation::has_agreement_tag(&storage.operation);
        let prepared = self.prepare_like(storage, seed, Some(executed)).await?;

        for salted in &prepared.salted {
            if memchr::memmem::find(executed, &salted.stand_in).is_none() {
                return Err(ClientError::Conflict.into());
            }
            self.client().upload(salted, height, false).await?;
        }

        self.upload_all(&prepared.deliveries, height, is_proposal)
            .await
    }

    /// Makes later reads include the verified `height`.
    pub fn include(&self, height: Height) {
        self.note_height(height);
    }

    #[crate::compiled_once]
    async fn prepare_like(
        &self,
        storage: Storage,
        seed: &[u8],
        executed: Option<&[u8]>,
    ) -> Result<Prepared, ConfidentialError> {
        let Storage {
            mut operation,
            forgettable,
            is_confidential,
        } = storage;
        let client = self.client();
        let mut deliveries = Deliveries::default();

        if is_confidential {
            // The other envelopes stay, so their nonce must not reveal that of an erasable one.
            deliveries = Deliveries::with_nonce(sha256(&[b"erasable", seed]));
            let nonce = sha256(&[b"lasting", seed]).0;
            let earlier = executed.and_then(|executed| Earlier::of(client.public(), executed));
            let sealed = self.seal_like(&operation, &nonce, earlier.as_ref(), &mut deliveries);
            operation = Box::pin(sealed).await?;
        }

        let (operation, salted) = if forgettable.is_empty() {
            (deliveries.sized(operation), Vec::new())
        } else {
            let id = sha256(&[b"salt", seed]).to_string();
            Box::pin(client.salted(&forgettable, &id, &operation)).await?
        };
        Ok(Prepared {
            operation,
            deliveries,
            salted,
        })
    }
}
