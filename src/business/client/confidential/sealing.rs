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
use consortium_engine_client::unstable::{lock, random_bytes};
use consortium_records::{Code, Condition, FieldSpace, Query, Transaction, sealed_epoch};
use futures_util::FutureExt;

use super::erasable::Deliveries;
use super::forms::{self, Form};
use super::opener::{SPACE_AGE, Seen, covering};
use super::pins::Predecessors;
use super::{ConfidentialError, Keyring, is_private};
use crate::{ClientError, ForgettableSpace, Keystore};

/// A condition that no key fulfils.
pub(crate) const NEVER: Condition = Condition::Version(u64::MAX);

/// An operation that has passed the guard, and is to be sealed.
pub(crate) struct Sealing<'a> {
    pub(crate) operation: &'a Bytes,
    /// The forgettable spaces in which the operation has plain values.
    pub(crate) forgettable: &'a [ForgettableSpace],
    /// The id from which its nonces are derived. It stays the same after a new epoch.
    pub(crate) id: Option<&'a str>,
}

/// An earlier attempt of a write, whose signer, epochs and versions a retry must use again.
pub(crate) struct Earlier {
    signer: PublicKey,
    transaction: Transaction,
}

impl Earlier {
    /// Returns `None` if `operation` has neither conditions nor changes.
    pub(crate) fn of(signer: PublicKey, operation: &[u8]) -> Option<Self> {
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
    /// Seals `write`, uploads its forgettable values, and submits it with the id in `named`. Also
    /// returns whether a new epoch has overtaken it, for which it can be sealed again.
    #[crate::compiled_once]
    pub(crate) async fn seal_and_send(
        &self,
        write: &Sealing<'_>,
        named: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<(Submitted, bool), ConfidentialError> {
        let (sealed, deliveries) = self.seal_write(write, None).await?;
        let wait = if deliveries.is_empty() {
            wait
        } else {
            Wait::Durable
        };

        let client = self.client().without_lookups();
        client.store_values(deliveries.values()).await?;
        let submitted = client.submit_salting(write.forgettable, named, sealed.clone(), wait);
        let submitted = submitted.await?;
        self.note(&submitted);

        // These rare steps have large futures.
        let code = submitted.result.as_ref().map(|result| result.code);
        if code == Some(Code::Unmet as u16) {
            let reported = Box::pin(self.report_unmet(write.operation, submitted)).await?;
            return Ok((reported, false));
        }
        if code != Some(Code::StaleEpoch as u16) {
            return Ok((submitted, false));
        }

        // With the same epochs, another attempt would only be rejected again.
        self.expire();
        let (resealed, _) = Box::pin(self.seal_write(write, None)).await?;
        Ok((submitted, epochs(&resealed) != epochs(&sealed)))
    }

    /// Seals `write`, like the `earlier` attempt if one is given.
    pub(crate) async fn seal_write(
        &self,
        write: &Sealing<'_>,
        earlier: Option<&Earlier>,
    ) -> Result<(Bytes, Deliveries), ConfidentialError> {
        let nonce = self.nonce_of(write).await?;
        let mut deliveries = Deliveries::default();
        let sealed = self.seal_like(write.operation, &nonce, earlier, &mut deliveries);
        let mut sealed = Box::pin(sealed).await?;
        if write.forgettable.is_empty() {
            sealed = deliveries.sized(sealed);
        }
        Ok((sealed, deliveries))
    }

    async fn nonce_of(&self, write: &Sealing<'_>) -> Result<Vec<u8>, ConfidentialError> {
        let Some(id) = write.id else {
            return Ok(random_bytes::<32>()?.to_vec());
        };

        // The other envelopes stay, so their nonce must not depend on a forgettable value.
        let of_id = sha256(&[id.as_bytes()]).0;
        if self.has_erasable_key(write.operation).await? || !write.forgettable.is_empty() {
            return Ok(of_id.to_vec());
        }
        Ok([of_id, sha256(&[write.operation]).0].concat())
    }

    /// Changes the result `unmet` to `mismatch` if `operation` is a compare-and-set. A confidential
    /// one is sent as a `transact`, but the caller expects the same result as for a plain key.
    pub(crate) async fn report_unmet(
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
        tokio::spawn(async move { drop(keyring.sealer(&key).await) }.boxed());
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
        let lists = self.signers(&keys).await;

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
        let listed = shared.known_members().transport.members_count();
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
        for key in Vec::from_iter(opened.keys()) {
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
