//! Writes and erases the values of spaces that are both confidential and forgettable.
//!
//! The ledger gets only the stand-in of an envelope, which is uploaded before the write is signed.
//!
//! Invariants:
//! - Once the envelope is erased, nothing that remains lets anyone compute it from a guess of the
//!   value, not even with the writer's key. Its nonce is therefore random, or comes from a random
//!   seed that the caller erases (see `prepared`). Enforced by `Deliveries`.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{ProblemCode, Submitted};
use consortium_confidential::{Names, Space};
use consortium_crypto::{Digest, PublicKey, sha256};
use consortium_engine_client::unstable::random_bytes;
use consortium_records::{
    Agreement, ENVELOPE_SALT, FieldSpace, Operation, Query, digest_in, sealed_stand_in, stand_in,
    with_size_class, without_epoch,
};

use super::opener::Fetched;
use super::{ConfidentialError, Keyring, Sealer, forms, is_private};
use crate::ClientError;
use crate::write::salting::Salted;

/// The start of the names of the files that list the documents of an unfinished write.
const PENDING: &str = "pending-";
/// How long such a file is kept, which is as long as the write's id lasts.
const PENDING_AGE: Duration = Duration::from_secs(24 * 3600);

/// The forgettable values of one operation.
#[derive(Default)]
pub(crate) struct Deliveries {
    nonce: Option<Digest>,
    envelopes: Vec<Salted>,
    /// The values for which the stand-in of an earlier attempt is repeated.
    repeated: Vec<Repeated>,
    longest_bytes: usize,
}

struct Repeated {
    signer: PublicKey,
    stored_key: Bytes,
    stand_in: Bytes,
    value: Bytes,
}

impl Deliveries {
    /// Begins a write whose caller keeps `nonce` until the write is settled.
    pub(super) fn with_nonce(nonce: Digest) -> Self {
        Self {
            nonce: Some(nonce),
            ..Self::default()
        }
    }

    /// Returns the envelopes to upload.
    pub(crate) fn values(&self) -> &[Salted] {
        &self.envelopes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.envelopes.is_empty() && self.repeated.is_empty()
    }

    /// Adds the size class of the envelopes to `sealed`, unless it has other stand-ins, which the
    /// class would cover too.
    pub(super) fn sized(&self, sealed: Bytes) -> Bytes {
        let has_others = || {
            let changes = forms::split(&sealed)
                .into_iter()
                .flat_map(|(_, transaction)| transaction.changes);
            changes
                .filter_map(|(_, value)| value)
                .any(|value| digest_in(&value).is_some())
        };
        if self.is_empty() || has_others() {
            return sealed;
        }

        with_size_class(&sealed, self.longest_bytes).map_or(sealed, Bytes::from)
    }

    /// Fails if there is a value that the caller would have to upload.
    pub(super) fn require_none(&self) -> Result<(), ConfidentialError> {
        if !self.is_empty() {
            let reason = "a forgettable value would be lost: write it with Keyring::submit";
            return Err(ConfidentialError::invalid(reason));
        }
        Ok(())
    }

    /// Returns the stored key and the stand-in for a value. `saved` is what an earlier attempt with
    /// the same id has signed in its place.
    pub(super) fn seal(
        &mut self,
        sealer: &Sealer,
        key: &[u8],
        value: &Bytes,
        saved: Option<&Bytes>,
    ) -> Result<(Bytes, Bytes), ConfidentialError> {
        let nonce = self.nonce.map_or_else(random_bytes, |nonce| Ok(nonce.0))?;
        let sealed = sealer.envelope(key, value, &nonce)?;
        self.longest_bytes = self.longest_bytes.max(sealed.envelope.len());

        let stored_key = Bytes::from(sealed.stored_key);
        let stand_in = sealed_stand_in(&stored_key, &sealed.envelope);
        let stand_in = stand_in.expect("a new envelope must have the form of one");

        if let Some(saved) = saved.filter(|saved| **saved != stand_in) {
            self.repeated.push(Repeated {
                signer: sealer.signer,
                stored_key: stored_key.clone(),
                stand_in: saved.clone(),
                value: value.clone(),
            });
            return Ok((stored_key, saved.clone()));
        }

        let envelope = salted(stored_key.clone(), sealed.envelope.into());
        self.envelopes.push(envelope);
        Ok((stored_key, stand_in))
    }
}

impl Keyring {
    /// Erases all past and current values of `key`, and waits until that transaction is durable.
    /// Unlike [`Client::forget`](crate::Client::forget), it also takes a hidden name.
    ///
    /// # Errors
    ///
    /// Fails before anything is signed if `key` is under `_private/` but in no forgettable space.
    pub async fn forget(&self, key: &[u8]) -> Result<Submitted, ConfidentialError> {
        let stored_key = self.key_to_forget(key).await?;
        let submitted = self.client().forget(&stored_key).await?;
        self.note(&submitted);
        Ok(submitted)
    }

    /// Returns the stored key for `key`. That can already be a stored key, because an entry whose
    /// name does not open must be erasable too.
    pub async fn key_to_forget(&self, key: &[u8]) -> Result<Bytes, ConfidentialError> {
        self.0.pins.0.expire(PENDING, PENDING_AGE)?;
        self.check_space_of(key).await?;

        let may_be_stored = self.space(key).await?.is_some_and(|space| {
            space.names == Names::Hidden && Space::has_stored_form(&space.prefix, space.names, key)
        });

        let stored_key = match self.stored_key(key).await {
            Err(error) if may_be_stored && error.is_about_content() => None,
            Err(error) => return Err(self.why_not_erased(key, error).await),
            Ok(stored_key) => Some(stored_key),
        };

        if let Some(stored_key) = stored_key {
            let query = Query::Get(stored_key.clone(), None);
            if !may_be_stored || !self.0.opener.first(query).await?.answer.entries.is_empty() {
                return Ok(stored_key);
            }
        }

        Ok(Bytes::copy_from_slice(key))
    }

    /// Replaces `error` if the space is not forgettable, because then no reader could erase `key`.
    async fn why_not_erased(&self, key: &[u8], error: ConfidentialError) -> ConfidentialError {
        let Ok(operation) = Operation::Forget(Bytes::copy_from_slice(key)).to_bytes() else {
            return error;
        };

        match self.client().inspect(&operation.into()).await {
            Err(ClientError::Refused { problem }) if problem.code == ProblemCode::NoSpace => {
                ClientError::Refused { problem }.into()
            }
            Ok(_) | Err(_) => error,
        }
    }

    /// Returns whether `operation` names a key in a confidential and forgettable space.
    pub(super) async fn has_erasable_key(
        &self,
        operation: &[u8],
    ) -> Result<bool, ConfidentialError> {
        for key in forms::private_keys(operation) {
            // A field space may not exist yet.
            match FieldSpace::of(&key) {
                Some((space, _)) if space.is_erasable => return Ok(true),
                Some(_) => continue,
                None => {}
            }

            let Some(seen) = self.0.opener.find(&key).await? else {
                continue;
            };
            match self.0.opener.any_keys(&seen).await {
                Ok(keys) if keys.is_erasable() => return Ok(true),
                Err(error) if !error.is_about_content() => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }

        Ok(false)
    }

    /// Saves the `documents` of the write with `id` for a retry, or removes them if it has none.
    pub(crate) fn keep_attachments(
        &self,
        id: &str,
        documents: &[String],
    ) -> Result<(), ClientError> {
        let memory = &self.0.pins.0;
        memory.expire(PENDING, PENDING_AGE)?;

        let name = self.attachments_file(id);
        if documents.is_empty() {
            return memory.remove(&name);
        }
        memory.write(&name, &documents)
    }

    pub(crate) fn kept_attachments(&self, id: &str) -> Result<Vec<String>, ClientError> {
        let kept: Option<Vec<String>> = self.0.pins.0.read(&self.attachments_file(id))?;
        Ok(kept.unwrap_or_default())
    }

    fn attachments_file(&self, id: &str) -> String {
        let name = sha256(&[self.client().public().as_bytes(), id.as_bytes()]);
        format!("{PENDING}{name}-documents.json")
    }

    /// Fails if the earlier attempt that `deliveries` repeats has written another value. A value
    /// that the members no longer have counts as equal.
    pub(crate) async fn compare_repeated(
        &self,
        deliveries: &Deliveries,
    ) -> Result<(), ConfidentialError> {
        for repeated in &deliveries.repeated {
            self.compare(repeated).await?;
        }
        Ok(())
    }

    /// Uploads the forgettable values of an open agreement again. A party does this before it
    /// accepts, because the proposer may have given them only to a member that will drop them.
    pub async fn secure_values(&self, agreement: &Agreement) -> Result<(), ConfidentialError> {
        let proposer = &agreement.proposer;
        let changes = &agreement.ordinary_terms().changes;
        let mut values = Vec::new();
        for (key, value) in changes.iter().filter(|(key, _)| is_private(key)) {
            let held = value.as_deref().unwrap_or_default();
            let envelope = match self.0.opener.behind(key, &proposer.client, held).await {
                // A party to the agreement need not be a party to all its private fields.
                Err(ConfidentialError::NotReader { .. }) if FieldSpace::of(key).is_some() => None,
                envelope => envelope?,
            };
            values.extend(envelope.map(|envelope| salted(key.clone(), envelope)));
        }

        Ok(self.client().store_values(&values).await?)
    }

    async fn compare(&self, repeated: &Repeated) -> Result<(), ConfidentialError> {
        // The earlier attempt had a lasting value in this place.
        if digest_in(without_epoch(&repeated.stand_in)).is_none() {
            return Err(ClientError::Conflict.into());
        }

        let key = &repeated.stored_key;
        let opener = &self.0.opener;
        let fetched = match opener.fetch(key, &repeated.stand_in).await {
            Err(ConfidentialError::Client(error)) if error.is_closed_key() => return Ok(()),
            fetched => fetched?,
        };

        match fetched {
            Fetched::Envelope(envelope) => {
                let opened = opener.open(key, &repeated.signer, &envelope).await?;
                if opened.value != repeated.value {
                    return Err(ClientError::Conflict.into());
                }
                Ok(())
            }
            Fetched::Lacking | Fetched::Forgotten | Fetched::Absent => Ok(()),
        }
    }
}

fn salted(stored_key: Bytes, envelope: Bytes) -> Salted {
    Salted {
        stand_in: stand_in(&stored_key, &ENVELOPE_SALT, &envelope),
        key: stored_key,
        salt: ENVELOPE_SALT,
        value: envelope,
    }
}
