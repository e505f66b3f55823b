//! Writes and erases the values of spaces that are both confidential and forgettable.
//!
//! The ledger gets only the stand-in of an envelope, which is uploaded after the write is durable.
//!
//! Invariants:
//! - Once the envelope is erased, nothing that remains lets anyone compute it from a guess of the
//!   value, not even with the writer's key. Its nonce is therefore random, or comes from a random
//!   seed that the caller erases (see `prepared`). Enforced by `Deliveries`.
//! - A write with an id keeps that nonce in a file, but only until the envelope is delivered. If
//!   the write is never finished, a later write with an id or a `forget` removes the file after 24
//!   hours. Enforced by `deliver` and `deliveries_of`.
//! - A stand-in is sent only if its envelope can be uploaded, if it has executed already, or if
//!   it can never succeed. It would otherwise replace a value with nothing. Enforced by
//!   `require_deliverable`.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Problem, ProblemCode, Submitted};
use consortium_committee::Height;
use consortium_confidential::{Names, Space};
use consortium_crypto::{Digest, PublicKey, sha256};
use consortium_engine_client::unstable::{Execution, random_bytes};
use consortium_records::{
    Agreement, Code, ENVELOPE_SALT, FieldSpace, Operation, Query, digest_in, sealed_stand_in,
    stand_in, with_size_class,
};

use super::memory::Memory;
use super::opener::Fetched;
use super::{ConfidentialError, Keyring, Sealer, forms, is_private};
use crate::write::salting::Salted;
use crate::{ClientError, Keystore};

/// The start of the names of the files with nonces.
const PENDING: &str = "pending-";
/// How long the nonce of an interrupted write is kept, which is as long as its id lasts.
const PENDING_AGE: Duration = Duration::from_secs(24 * 3600);

/// The forgettable values of one operation.
#[derive(Default)]
pub(super) struct Deliveries {
    nonce: Option<Digest>,
    /// Where the nonce is saved.
    file: Option<(Memory, String)>,
    /// The envelopes to upload, by their stored keys.
    envelopes: Vec<(Bytes, Bytes)>,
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
    /// Begins a write whose caller keeps `nonce` until the envelopes are delivered.
    pub(super) fn with_nonce(nonce: Digest) -> Self {
        Self {
            nonce: Some(nonce),
            ..Self::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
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

        self.envelopes
            .push((stored_key.clone(), sealed.envelope.into()));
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

    /// Begins or resumes the write with `id`. A new nonce is saved only for a first attempt.
    pub(super) fn deliveries_of(
        &self,
        keystore: &Keystore,
        id: &str,
        is_first: bool,
    ) -> Result<Deliveries, ClientError> {
        let client = self.client();
        let rules = &client.shared.rules;
        // A write that was interrupted before a restore has its nonce under the old chain.
        let predecessor = rules
            .genesis()
            .and_then(|genesis| Some(genesis.successor_of?.chain));
        let memory = Memory::new(Some(keystore.clone()), *rules.chain(), predecessor);
        memory.expire(PENDING, PENDING_AGE)?;

        let name = sha256(&[client.public().as_bytes(), id.as_bytes()]);
        let name = format!("{PENDING}{name}.json");
        let mut nonce = memory.read(&name)?;
        if nonce.is_none() && is_first {
            memory.write(&name, nonce.insert(Digest(random_bytes()?)))?;
        }

        Ok(Deliveries {
            nonce,
            file: Some((memory, name)),
            ..Deliveries::default()
        })
    }

    /// Fails if the write with `id` repeats a saved attempt that could still succeed, but can no
    /// longer compute that attempt's envelopes.
    pub(super) async fn require_deliverable(
        &self,
        deliveries: &Deliveries,
        keystore: &Keystore,
        id: &str,
    ) -> Result<(), ClientError> {
        if deliveries.repeated.is_empty() {
            return Ok(());
        }

        let client = self.client();
        let shared = &client.shared;
        let Some(saved) = shared.saved_operation(keystore, shared.rules.chain(), id)? else {
            return Ok(());
        };
        if shared.proved_attempt(id).await.is_some() || client.is_id_used(id).await? {
            return Ok(());
        }

        // The ledger's verdict tells the caller for certain what became of its id. Only an erasure
        // guarantees a rejection, because another write could remove any other reason meanwhile.
        let tried = client.shared.dry_run_unchecked(&saved).await;
        if tried.is_ok_and(|tried| tried.result.code == Code::Erased as u16) {
            return Ok(());
        }

        let message = "the ledger does not know the first attempt with this id, and its erasable \
                       values can no longer be uploaded, so nothing more was written";
        let help = "Check the history of its keys, and repeat the write with a new id if it has \
                    had no effect.";
        let problem = Problem::new(410, ProblemCode::Expired, message, help);
        Err(ClientError::Refused { problem })
    }

    /// Saves the `documents` of the write with `id` like its nonce, or removes them if it has none.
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

    /// Uploads the envelopes of a durable operation, unless the ledger has rejected it.
    pub(super) async fn deliver(
        &self,
        deliveries: Deliveries,
        execution: Execution,
        is_proposal: bool,
    ) -> Result<(), ConfidentialError> {
        if execution.is_done {
            self.upload_all(&deliveries, execution.height, is_proposal)
                .await?;
        }

        if let Some((memory, name)) = deliveries.file {
            memory.remove(&name)?;
        }
        Ok(())
    }

    /// Uploads the envelopes of an operation that has succeeded at `height`.
    pub(super) async fn upload_all(
        &self,
        deliveries: &Deliveries,
        height: Height,
        is_proposal: bool,
    ) -> Result<(), ConfidentialError> {
        for (key, value) in &deliveries.envelopes {
            self.upload(key.clone(), value.clone(), height, is_proposal)
                .await?;
        }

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
        for (key, value) in changes.iter().filter(|(key, _)| is_private(key)) {
            let held = value.as_deref().unwrap_or_default();
            let envelope = match self.0.opener.behind(key, &proposer.client, held).await {
                // A party to the agreement need not be a party to all its private fields.
                Err(ConfidentialError::NotReader { .. }) if FieldSpace::of(key).is_some() => None,
                envelope => envelope?,
            };
            if let Some(envelope) = envelope {
                self.upload(key.clone(), envelope, Height(proposer.height), true)
                    .await?;
            }
        }
        Ok(())
    }

    async fn upload(
        &self,
        key: Bytes,
        envelope: Bytes,
        height: Height,
        is_proposed: bool,
    ) -> Result<(), ClientError> {
        let salted = Salted {
            stand_in: stand_in(&key, &ENVELOPE_SALT, &envelope),
            key,
            salt: ENVELOPE_SALT,
            value: envelope,
            is_once: false,
        };
        self.client().upload(&salted, height, is_proposed).await
    }

    /// Fails if an earlier attempt has written another value, or has not delivered its value.
    async fn compare(&self, repeated: &Repeated) -> Result<(), ConfidentialError> {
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
            Fetched::Lacking => Err(ConfidentialError::Undelivered { key: key.clone() }),
            Fetched::Forgotten | Fetched::Absent => Ok(()),
        }
    }
}
