//! Encrypts the confidential values of an operation, and submits it.
//!
//! Invariants:
//! - A value under `_private/` is signed only as an envelope or as the stand-in of one, and never
//!   as a condition. Enforced by `seal_all`.
//! - The same id and operation give the same bytes again, even after a new epoch has started.
//!   Tested by `readers_change_safely_although_members_lie_and_a_writer_is_hostile`.

use std::sync::Arc;

use bytes::Bytes;
use consortium_api::{Outcome, Signers, Submitted, Wait};
use consortium_application::kv;
use consortium_application::map::value_digest;
use consortium_confidential::{EpochKeys, Sealed};
use consortium_crypto::{PublicKey, sha256};
use consortium_engine_client::unstable::{
    ATTEMPTS_MAX, Execution, ask_ahead, id_of_attempt, lock, random_bytes,
};
use consortium_records::{
    Code, Condition, FieldSpace, Operation, Query, Transaction, sealed_epoch,
};
use tokio::time::Instant;

use super::erasable::Deliveries;
use super::forms::{self, Form};
use super::opener::{SPACE_AGE, Seen, covering};
use super::pins::Predecessors;
use super::retry::doubtful;
use super::{ConfidentialError, Keyring, is_private};
use crate::{Client, ClientError, ForgettableSpace, Keystore};

/// A condition that no key fulfils.
const NEVER: Condition = Condition::Version(u64::MAX);

/// What all attempts of one call of [`Keyring::submit`] have in common.
pub(super) struct Write<'a> {
    pub(super) client: Client,
    operation: Bytes,
    /// The forgettable spaces in which the operation has plain values.
    pub(super) forgettable: Vec<ForgettableSpace>,
    /// The caller's id, from which those of the attempts are derived.
    id: Option<&'a str>,
    /// Whether the write has an id, and a key in a confidential and forgettable space.
    is_erasable: bool,
    wait: Wait,
}

/// An earlier attempt of a write, whose signer, epochs and versions a retry must use again.
pub(super) struct Earlier {
    signer: PublicKey,
    transaction: Transaction,
}

impl Earlier {
    /// Returns `None` if `operation` has neither conditions nor changes.
    pub(super) fn of(signer: PublicKey, operation: &[u8]) -> Option<Self> {
        let (_, transaction) = forms::split(operation)?;
        Some(Self {
            signer,
            transaction,
        })
    }
}

/// Encrypts values for one epoch of one space. Use it at once, and ask
/// [`Keyring::sealer`] again for the next operation.
#[derive(Clone, Debug)]
pub struct Sealer {
    keys: Arc<EpochKeys>,
    pub(super) signer: PublicKey,
    predecessors: Predecessors,
}

impl Sealer {
    /// Returns the number of the epoch.
    pub fn epoch(&self) -> u32 {
        self.keys.epoch().number
    }

    /// Returns the key under which the ledger stores `key`.
    pub fn stored_key(&self, key: &[u8]) -> Result<Vec<u8>, ConfidentialError> {
        self.predecessors.check(key)?;
        let stored = self.keys.stored_key(key);
        stored.map_err(ConfidentialError::invalid)
    }

    /// Encrypts `value` for a transaction that the keyring's client signs. Pass 32 random bytes as
    /// `nonce`, or the transaction's id if a retry must produce the same bytes.
    ///
    /// # Errors
    ///
    /// Fails in a forgettable space, whose envelopes must not get into a block. Use
    /// [`Keyring::submit`] there.
    pub fn seal(
        &self,
        key: &[u8],
        value: &[u8],
        nonce: &[u8],
    ) -> Result<Sealed, ConfidentialError> {
        if self.keys.is_erasable() {
            let prefix = self.keys.space().prefix.escape_ascii();
            let reason =
                format!("the space {prefix} is forgettable, so no block may hold its values");
            return Err(ConfidentialError::Invalid { reason });
        }

        self.envelope(key, value, nonce)
    }

    pub(super) fn envelope(
        &self,
        key: &[u8],
        value: &[u8],
        nonce: &[u8],
    ) -> Result<Sealed, ConfidentialError> {
        self.predecessors.check(key)?;
        let sealed = self.keys.seal(key, self.signer.as_bytes(), value, nonce);
        sealed.map_err(ConfidentialError::invalid)
    }
}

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
        let write = Box::pin(self.seal_and_send(operation, named, wait));
        self.client().preparing(named.is_some(), write).await
    }

    #[crate::compiled_once]
    async fn seal_and_send(
        &self,
        operation: Bytes,
        named: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<Submitted, ConfidentialError> {
        let client = self.client().without_lookups();
        // Sealing finds and checks the spaces of confidential keys.
        let forgettable = if forms::is_private_write(&operation) {
            let shared = &client.shared;
            shared
                .require_protection(&operation, Instant::now())
                .await?;
            Vec::new()
        } else {
            client.expire_spaces();
            client.inspect(&operation).await?
        };
        let write = Write {
            is_erasable: named.is_some() && self.has_erasable_key(&operation).await?,
            id: named.map(|(_, id)| id),
            client,
            operation,
            forgettable,
            wait,
        };

        let mut rejected: Option<(Submitted, Vec<u32>)> = None;
        for attempt in 1.. {
            let id = write.id.map(|id| id_of_attempt(id, attempt));
            let keystore = named.map(|(keystore, _)| keystore);
            let retried = keystore.zip(id.as_deref());

            let earlier = self.earlier(retried).await?;
            let sealing = self.seal_write(&write, retried, earlier.as_ref()).await;
            let mut sealed = sealing.as_ref().ok().map(|(sealed, _)| sealed.clone());
            if let Some((submitted, old)) = rejected.take()
                && sealed.as_deref().map(epochs) == Some(old)
            {
                return Ok(submitted);
            }

            let mut outcome = match sealing {
                Ok((sealed, deliveries)) => self.send(&write, retried, sealed, deliveries).await,
                Err(error) => Err(error),
            };

            // These rare steps have large futures.
            if let Some((retried, error)) = retried.zip(doubtful(&outcome)) {
                let tried = sealed.take();
                outcome = Box::pin(self.recognise(&write, retried, tried.as_ref(), error)).await;
            }
            if let Some(id) = write.id
                && attempt < ATTEMPTS_MAX
                && Box::pin(self.was_sealed_again(id, attempt, &outcome)).await?
            {
                continue;
            }

            let submitted = outcome?;
            let code = submitted.result.as_ref().map(|result| result.code);
            if code == Some(Code::Unmet as u16) {
                return self.report_unmet(&write.operation, submitted).await;
            }
            if code != Some(Code::StaleEpoch as u16) {
                return Ok(submitted);
            }

            self.expire();
            if attempt == ATTEMPTS_MAX {
                return Ok(submitted);
            }
            rejected = sealed.map(|sealed| (submitted, epochs(&sealed)));
        }
        unreachable!("the last attempt returns")
    }

    /// Returns this key's earlier attempt with the id, from the keystore or else from the ledger.
    async fn earlier(
        &self,
        named: Option<(&Keystore, &str)>,
    ) -> Result<Option<Earlier>, ClientError> {
        let Some((keystore, id)) = named else {
            return Ok(None);
        };

        let client = self.client();
        let shared = &client.shared;
        let mut operation = shared.saved_operation(keystore, shared.rules.chain(), id)?;
        if operation.is_none() {
            operation = shared
                .proved_attempt(id)
                .await
                .map(|proved| proved.operation);
        }
        Ok(operation.and_then(|operation| Earlier::of(client.public(), &operation)))
    }

    /// Seals the attempt of `write` that has the id in `named`, like the `earlier` one if given.
    pub(super) async fn seal_write(
        &self,
        write: &Write<'_>,
        named: Option<(&Keystore, &str)>,
        earlier: Option<&Earlier>,
    ) -> Result<(Bytes, Deliveries), ConfidentialError> {
        let operation = &write.operation;
        let deliveries = Deliveries::default();
        let Some((id, _)) = write.id.zip(named) else {
            let nonce = random_bytes::<32>()?;
            return self.seal_with(write, &nonce, earlier, deliveries).await;
        };

        // The other envelopes stay, so their nonce must not depend on a forgettable value.
        let of_id = sha256(&[id.as_bytes()]).0;
        if write.is_erasable || !write.forgettable.is_empty() {
            return self.seal_with(write, &of_id, earlier, deliveries).await;
        }

        let of_operation = [of_id, sha256(&[operation]).0].concat();
        self.seal_with(write, &of_operation, earlier, deliveries)
            .await
    }

    async fn seal_with(
        &self,
        write: &Write<'_>,
        nonce: &[u8],
        earlier: Option<&Earlier>,
        mut deliveries: Deliveries,
    ) -> Result<(Bytes, Deliveries), ConfidentialError> {
        let sealed = self.seal_like(&write.operation, nonce, earlier, &mut deliveries);
        let mut sealed = Box::pin(sealed).await?;
        if write.forgettable.is_empty() {
            sealed = deliveries.sized(sealed);
        }
        Ok((sealed, deliveries))
    }

    async fn send(
        &self,
        write: &Write<'_>,
        named: Option<(&Keystore, &str)>,
        sealed: Bytes,
        deliveries: Deliveries,
    ) -> Result<Submitted, ConfidentialError> {
        let wait = if deliveries.is_empty() {
            write.wait
        } else {
            Wait::Durable
        };

        let client = &write.client;
        let stored = client.store_values(deliveries.values()).await?;
        let outcome = client.submit_salting(&write.forgettable, named, sealed, wait);
        let outcome = outcome.await;
        if Execution::of(&outcome).is_some_and(|execution| execution.is_done) {
            stored.finish().await?;
        }
        self.finish(deliveries, outcome).await
    }

    /// Returns the `outcome` of an attempt, unless it repeats one that had other values.
    pub(super) async fn finish(
        &self,
        deliveries: Deliveries,
        outcome: Result<Submitted, ClientError>,
    ) -> Result<Submitted, ConfidentialError> {
        if let Ok(submitted) = &outcome {
            self.note(submitted);
        }
        if Execution::of(&outcome).is_some_and(|execution| execution.is_done) {
            // This rare step has a large future.
            Box::pin(self.compare_repeated(&deliveries)).await?;
        }
        Ok(outcome?)
    }

    /// Changes the result `unmet` to `mismatch` if `operation` is a compare-and-set. A confidential
    /// one is sent as a `transact`, but the caller expects the same result as for a plain key.
    async fn report_unmet(
        &self,
        operation: &[u8],
        mut submitted: Submitted,
    ) -> Result<Submitted, ConfidentialError> {
        if let Ok(kv::Operation::CompareAndSet { key, .. }) = kv::Operation::from_bytes(operation) {
            let query = Query::Get(self.stored_key(key).await?, None);
            let entry = self.0.opener.first(query).await?.answer.entries.pop();
            let stored = entry.and_then(|entry| entry.version?.value);
            let digest = stored.map(|value| value_digest(&value).0.to_vec());
            let code = kv::Code::Mismatch as u16;
            submitted.result = Some(Outcome::new(code, &digest.unwrap_or_default()));
        }
        Ok(submitted)
    }

    /// Returns `operation` with its confidential keys and values encrypted. A condition on such a
    /// value is checked here, and becomes a condition on the key's version.
    ///
    /// # Errors
    ///
    /// Fails for a forgettable value, which only [`Keyring::submit`] can deliver.
    pub async fn seal(&self, operation: &[u8]) -> Result<Bytes, ConfidentialError> {
        let nonce = random_bytes::<32>()?;
        let mut deliveries = Deliveries::default();
        let sealed = self.seal_like(operation, &nonce, None, &mut deliveries);
        let sealed = sealed.await?;
        deliveries.require_none()?;
        Ok(sealed)
    }

    /// Like [`Keyring::seal`], but replaces forgettable values with stand-ins and drops them. Pass
    /// the result only to [`Client::dry_run`](crate::Client::dry_run).
    pub async fn seal_for_dry_run(&self, operation: &[u8]) -> Result<Bytes, ConfidentialError> {
        let nonce = random_bytes::<32>()?;
        let mut dropped = Deliveries::default();
        self.seal_like(operation, &nonce, None, &mut dropped).await
    }

    /// Returns the sealer for the current epoch of the space that contains `key`.
    pub async fn sealer(&self, key: &[u8]) -> Result<Sealer, ConfidentialError> {
        let field_space = FieldSpace::of(key).map(|(space, _)| space);
        let name = field_space.as_ref().map(FieldSpace::prefix);
        let turn = Arc::clone(
            lock(&self.0.refreshing)
                .entry(name.unwrap_or_default())
                .or_default(),
        );

        // The lock is fair, so concurrent writes continue in the order in which they started.
        let _alone = turn.lock().await;
        if let Some(sealer) = self.recent_sealer(key) {
            return Ok(sealer);
        }

        let seen = match &field_space {
            Some(space) => Box::pin(self.field_space(space)).await?,
            None => self.checked(key).await?,
        };
        let sealer = self.sealer_of(&seen, seen.space.epoch).await?;
        // Cached keys can come from a state that was only read, and so was never checked.
        if sealer.keys.epoch().check != seen.space.check {
            return Err(ConfidentialError::Changed {
                prefix: seen.space.prefix.clone(),
                what: format!(
                    "the members have shown two secrets for epoch {}",
                    seen.space.epoch
                ),
            });
        }
        // The names of a field space's readers have been checked beside the companies' lists.
        if field_space.is_none() {
            self.check_names(&seen).await?;
        }

        let mut sealers = lock(&self.0.sealers);
        sealers.retain(|_, (at, _)| at.elapsed() < SPACE_AGE);
        sealers.insert(seen.space.prefix.clone(), (seen.at, sealer.clone()));
        Ok(sealer)
    }

    /// Starts to refresh the sealer for the part at `key` while its write is still being tried. It
    /// does so only for a field space that the keyring has used, so a slip creates no space.
    pub(crate) fn refresh_ahead(&self, key: &Bytes) {
        let is_used =
            |(space, _): (FieldSpace, _)| lock(&self.0.refreshing).contains_key(&space.prefix());
        if self.recent_sealer(key).is_some() || !FieldSpace::of(key).is_some_and(is_used) {
            return;
        }

        // A failure is reported when the write asks for the sealer itself.
        let keyring = self.clone();
        let key = key.clone();
        ask_ahead(Box::pin(async move { drop(keyring.sealer(&key).await) }));
    }

    fn recent_sealer(&self, key: &[u8]) -> Option<Sealer> {
        let sealers = lock(&self.0.sealers);
        let (at, sealer) = covering(&sealers, key)?;
        (at.elapsed() < SPACE_AGE).then(|| sealer.clone())
    }

    #[crate::compiled_once]
    async fn sealer_of(&self, seen: &Seen, epoch: u32) -> Result<Sealer, ConfidentialError> {
        Ok(Sealer {
            keys: self.0.opener.keys(seen, epoch).await?,
            signer: self.client().public(),
            predecessors: self.0.pins.predecessors(&seen.space)?,
        })
    }

    /// Fails if a correct member says that a reader's key has lost its name. The ledger would
    /// reject the write, but whoever has stolen that key could open the attempt.
    #[crate::compiled_once]
    pub(super) async fn check_names(&self, seen: &Seen) -> Result<(), ConfidentialError> {
        let keys = Vec::from_iter(seen.space.readers.keys().copied());
        let lists = self.signers(Some(&keys)).await;

        for (key, reader) in &seen.space.readers {
            let name = reader.who.to_string();
            let lacks = |list: &&Signers| {
                let mut signers = list.signers.iter();
                list.height >= seen.height
                    && !signers.any(|signer| signer.key == *key && signer.name == name)
            };
            if lists.iter().filter(lacks).count() >= self.enough_to_revoke() {
                let prefix = seen.space.prefix.clone();
                let who = reader.who.clone();
                return Err(ConfidentialError::RevokedReader { prefix, who });
            }
        }
        Ok(())
    }

    /// Returns how many members must say that a key has lost its name.
    pub(super) fn enough_to_revoke(&self) -> usize {
        let shared = &self.client().shared;
        let listed = shared.link().transport.members_count();
        (shared.rules.faults() + 1).min(listed).max(1)
    }

    /// Seals `operation` with the epochs and versions in `earlier`, or else with the current ones.
    pub(super) async fn seal_like(
        &self,
        operation: &[u8],
        nonce: &[u8],
        earlier: Option<&Earlier>,
        deliveries: &mut Deliveries,
    ) -> Result<Bytes, ConfidentialError> {
        match forms::split(operation) {
            // An acceptance repeats what the proposer has sealed.
            Some((Form::Accept(..), _)) | None => Ok(Bytes::copy_from_slice(operation)),
            Some((form, all)) => {
                let sealed = self.seal_all(all, nonce, earlier, deliveries).await?;
                forms::join(form, sealed)
            }
        }
    }

    #[crate::compiled_once]
    async fn seal_all(
        &self,
        mut all: Transaction,
        nonce: &[u8],
        earlier: Option<&Earlier>,
        deliveries: &mut Deliveries,
    ) -> Result<Transaction, ConfidentialError> {
        for (index, (key, condition)) in all.conditions.iter_mut().enumerate() {
            if !is_private(key) {
                continue;
            }

            let stored_key = self.key_to_sign(key).await?;
            if let Condition::Value(expected) = condition {
                *condition = match earlier.map(|earlier| earlier.transaction.conditions.get(index))
                {
                    Some(Some((_, Condition::Version(number)))) => Condition::Version(*number),
                    Some(_) => NEVER,
                    None => match self.get(key).await {
                        Ok(Some(version)) if version.value.as_ref() == Some(&*expected) => {
                            Condition::Version(version.number)
                        }
                        Ok(_) | Err(ConfidentialError::Forgotten { .. }) => NEVER,
                        Err(error) => return Err(error),
                    },
                };
            }
            *key = stored_key;
        }

        for (index, (key, value)) in all.changes.iter_mut().enumerate() {
            if !is_private(key) {
                continue;
            }
            let Some(value) = value else {
                *key = self.key_to_sign(key).await?;
                continue;
            };

            let saved = earlier.and_then(|earlier| earlier.transaction.changes.get(index));
            let saved = saved.and_then(|(_, value)| value.as_ref());
            let sealer = match earlier.zip(saved.and_then(|saved| sealed_epoch(saved))) {
                Some((earlier, epoch)) => {
                    let seen = self.0.opener.find(key).await?;
                    let seen = seen.ok_or_else(|| <ConfidentialError>::no_space(key))?;
                    Sealer {
                        signer: earlier.signer,
                        ..self.sealer_of(&seen, epoch).await?
                    }
                }
                None => self.sealer(key).await?,
            };

            if sealer.keys.is_erasable() {
                (*key, *value) = deliveries.seal(&sealer, key, value, saved)?;
                continue;
            }

            let sealed = sealer.seal(key, value, nonce)?;
            // An earlier attempt may have had its epoch from a state that nobody has checked.
            if saved.is_some_and(|saved| *saved != sealed.envelope) {
                return Err(ClientError::Conflict.into());
            }
            *key = sealed.stored_key.into();
            *value = sealed.envelope.into();
        }

        Ok(all)
    }

    /// Returns whether `key` has a confidential space, and fails if the client remembers another
    /// one. The new space might show a name that the old one hid.
    pub(super) async fn check_space_of(&self, key: &[u8]) -> Result<bool, ConfidentialError> {
        let Some(seen) = self.0.opener.find(key).await? else {
            return Ok(false);
        };

        let predecessors = match seen.predecessors.get() {
            Some(known) => known,
            None => {
                let read = self.0.pins.predecessors(&seen.space)?;
                seen.predecessors.get_or_init(|| read)
            }
        };
        predecessors.check(key)?;
        Ok(true)
    }

    /// Fails if the client remembers another space for one of the keys of `opened`.
    pub async fn check_spaces(&self, opened: &Transaction) -> Result<(), ConfidentialError> {
        for (key, _) in &opened.conditions {
            self.check_space_of(key).await?;
        }
        for (key, _) in &opened.changes {
            self.check_space_of(key).await?;
        }
        Ok(())
    }

    /// Returns the stored key for a deletion or a condition. A key outside every space must exist,
    /// because it may otherwise be a hidden name with a mistyped prefix.
    async fn key_to_sign(&self, key: &Bytes) -> Result<Bytes, ConfidentialError> {
        let opener = &self.0.opener;
        if !self.check_space_of(key).await? {
            let found = opener.query(Query::Get(key.clone(), None)).await?;
            if found.answer.entries.is_empty() {
                return Err(ConfidentialError::no_space(key));
            }
        }
        opener.stored_key(key).await
    }
}

/// Returns the epoch of each envelope in a sealed operation.
fn epochs(operation: &[u8]) -> Vec<u32> {
    let changes = forms::split(operation).map(|(_, all)| all.changes);
    let changes = changes.into_iter().flatten();
    let private = changes.filter(|(key, _)| is_private(key));
    private
        .filter_map(|(_, value)| sealed_epoch(&value?))
        .collect()
}
