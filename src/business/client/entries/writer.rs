//! The one place that chooses whether the values of an operation are signed as they are, salted or
//! encrypted.
//!
//! A signed operation stays in its block even if the ledger rejects it. The choice therefore never
//! rests on one member's word. A key under `_private/` is always encrypted, and the guard finds the
//! forgettable spaces of all others.
//!
//! Invariants:
//! - Only an operation that has passed the guard can be submitted. Enforced by `Checked`.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
#[cfg(feature = "confidential")]
use consortium_records::Who;
#[cfg(feature = "confidential")]
use consortium_rulebook::Mismatch;
#[cfg(feature = "confidential")]
use tokio::time::Instant;

use super::retries::is_refusal;
use super::source::Origin;
use super::{Entries, Error};
#[cfg(feature = "confidential")]
use crate::confidential::{ConfidentialError, Keyring, PreparedWrite, Storage, is_private_write};
use crate::confidential::{is_possible, private_keys, split};
use crate::{Client, ClientError, ForgettableSpace, Keystore};

/// An operation with plain keys and values that has passed the guard. Submit it at once, because
/// the spaces can change.
#[derive(Clone, Debug, Default)]
pub struct Checked {
    operation: Bytes,
    spaces: Vec<ForgettableSpace>,
    private_keys: Vec<Bytes>,
    /// The prefixes of the spaces whose records must be split first.
    pub(super) with_private_fields: BTreeSet<Bytes>,
    has_derived_fields: bool,
    #[cfg(feature = "confidential")]
    has_repeatable_salts: bool,
    /// A secret record that does not fit its fields. Only a retry may still be submitted with it.
    #[cfg(feature = "confidential")]
    mistyped: Option<(Bytes, Mismatch)>,
    /// The outcome of an earlier attempt, if the guard would now refuse the operation.
    first_outcome: Option<Box<Result<Submitted, ClientError>>>,
}

impl Checked {
    /// Runs the guard, and finds the values of `operation` that must be salted or encrypted.
    async fn of(client: &Client, operation: Bytes) -> Result<Self, ClientError> {
        let inspected = client.inspect_fully(&operation).await?;
        Ok(Self {
            private_keys: private_keys(&operation),
            operation,
            spaces: inspected.forgettable,
            with_private_fields: inspected.with_private_fields,
            has_derived_fields: inspected.has_derived_fields,
            ..Self::default()
        })
    }

    /// Returns the same check for `operation`, which is this one with its records split.
    #[cfg(feature = "confidential")]
    pub(super) fn with_operation(&self, operation: Bytes) -> Self {
        Self {
            private_keys: private_keys(&operation),
            operation,
            with_private_fields: BTreeSet::new(),
            has_derived_fields: false,
            ..self.clone()
        }
    }

    /// Returns whether it has values for a space with private fields. It must then be submitted
    /// through [`Entries::submit`], and never be signed or shown to a member as it is.
    pub fn has_private_fields(&self) -> bool {
        !self.with_private_fields.is_empty()
    }

    /// Returns whether it has records with private or derived fields. [`Entries::submit`] then
    /// reads before it signs, and waits until the write is durable.
    pub fn needs_plan(&self) -> bool {
        self.has_private_fields() || self.has_derived_fields
    }

    /// Returns the operation.
    pub fn operation(&self) -> &Bytes {
        &self.operation
    }

    /// Returns the forgettable spaces for which it has values that will not be encrypted.
    pub fn forgettable_spaces(&self) -> &[ForgettableSpace] {
        &self.spaces
    }

    /// Returns the keys of its conditions and changes that can be confidential.
    pub fn confidential_keys(&self) -> &[Bytes] {
        &self.private_keys
    }

    /// Derives the salts from the client's key, so that a later process can finish the uploads. It
    /// has no effect on a write with an id or with confidential keys.
    #[cfg(feature = "confidential")]
    #[must_use]
    pub fn with_repeatable_salts(mut self) -> Self {
        self.has_repeatable_salts = true;
        self
    }
}

/// Returns the keys that `operation` puts, sets or deletes.
fn changed_keys(operation: &[u8]) -> Vec<Bytes> {
    let Some((form, transaction)) = split(operation) else {
        return Vec::new();
    };
    let set = form.sets().iter().flat_map(|set| &set.keys).cloned();
    transaction
        .changes
        .into_iter()
        .map(|(key, _)| key)
        .chain(set)
        .collect()
}

/// A client, with a keyring for the operations that need one.
pub(super) struct Writer {
    pub(super) client: Client,
    keystore: Option<Keystore>,
    #[cfg(feature = "confidential")]
    keyring: std::sync::OnceLock<Keyring>,
    #[cfg(feature = "confidential")]
    own_name: tokio::sync::OnceCell<Who>,
    #[cfg(feature = "confidential")]
    pub(super) record_locks: super::records::RecordLocks,
    #[cfg(feature = "confidential")]
    pub(super) planned_spaces: super::records::PlannedSpaces,
}

impl Writer {
    pub(super) fn new(client: Client, keystore: Option<Keystore>) -> Self {
        Self {
            client: client.splitting_records(),
            keystore,
            #[cfg(feature = "confidential")]
            own_name: Default::default(),
            #[cfg(feature = "confidential")]
            record_locks: Default::default(),
            #[cfg(feature = "confidential")]
            planned_spaces: Default::default(),
            #[cfg(feature = "confidential")]
            keyring: Default::default(),
        }
    }

    pub(super) fn keystore(&self) -> Result<Keystore, Error> {
        match &self.keystore {
            Some(keystore) => Ok(keystore.clone()),
            None => Ok(Keystore::from_environment()?),
        }
    }

    pub(super) fn has_spaces(&self) -> bool {
        is_possible(self.client.shared.rules.genesis())
    }

    pub(super) async fn submit(
        &self,
        checked: &Checked,
        id: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<Submitted, Error> {
        assert!(!checked.has_private_fields(), "records must be split first");
        let operation = checked.operation.clone();
        let spaces = &checked.spaces;

        if !checked.private_keys.is_empty() && self.has_spaces() {
            return Box::pin(self.submit_sealed(operation, id, wait)).await;
        }

        #[cfg(feature = "confidential")]
        if checked.has_repeatable_salts && id.is_none() {
            return Ok(self.client.submit_repeatably(spaces, operation).await?);
        }
        Ok(self
            .client
            .submit_salting(spaces, id, operation, wait)
            .await?)
    }
}

#[cfg(feature = "confidential")]
impl Writer {
    pub(super) fn keyring(&self) -> Result<&Keyring, Error> {
        if let Some(keyring) = self.keyring.get() {
            return Ok(keyring);
        }
        if self.client.shared.rules.genesis().is_none() {
            return Err(Error::NeedsGenesis);
        }

        let keystore = self.keystore()?;
        Ok(self
            .keyring
            .get_or_init(|| Keyring::new(&self.client, Some(keystore))))
    }

    /// Returns the name of the client's key.
    pub(super) async fn own_name(&self) -> Result<Who, Error> {
        let keyring = self.keyring()?;
        let name = self.own_name.get_or_try_init(|| keyring.own_name()).await;
        name.cloned().map_err(Error::of_confidential)
    }

    async fn submit_sealed(
        &self,
        operation: Bytes,
        id: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<Submitted, Error> {
        let submitted = self.keyring()?.submit(operation, id, wait).await;
        submitted.map_err(Error::of_confidential)
    }

    /// Returns the key under which the ledger stores the values of `key`. Without a genesis file,
    /// it is the key itself, which the guard refuses if it may be a hidden name.
    pub(super) async fn key_to_forget(&self, key: &Bytes) -> Result<Bytes, Error> {
        let has_genesis = self.client.shared.rules.genesis().is_some();
        if !crate::confidential::is_private(key) || !has_genesis || !self.has_spaces() {
            return Ok(key.clone());
        }

        let stored_key = Box::pin(self.keyring()?.key_to_forget(key)).await;
        stored_key.map_err(Error::of_confidential)
    }
}

#[cfg(not(feature = "confidential"))]
impl Writer {
    async fn submit_sealed(
        &self,
        _: Bytes,
        _: Option<(&Keystore, &str)>,
        _: Wait,
    ) -> Result<Submitted, Error> {
        Err(Error::unsupported(
            "writing under _private/ needs the feature `confidential` of consortium-client, so \
             nothing was sent",
        ))
    }

    /// Returns `key`, which the guard refuses if it may be a hidden name.
    pub(super) async fn key_to_forget(&self, key: &Bytes) -> Result<Bytes, Error> {
        Ok(key.clone())
    }
}

/// The steps of a write whose caller signs and sends it later.
#[cfg(feature = "confidential")]
impl Keyring {
    /// Checks `operation` against the cached spaces, and returns the bytes to sign for it.
    pub async fn prepare(
        &self,
        operation: Bytes,
        seed: &[u8],
    ) -> Result<PreparedWrite, ConfidentialError> {
        let storage = storage_of(self.client(), operation).await?;
        self.prepare_as(storage, seed).await
    }
}

/// Chooses the storage of a write that is signed later.
#[cfg(feature = "confidential")]
async fn storage_of(client: &Client, operation: Bytes) -> Result<Storage, ClientError> {
    // If all keys are encrypted, the guard has nothing to find, and sealing checks their spaces.
    if !private_keys(&operation).is_empty() && is_private_write(&operation) {
        let shared = &client.shared;
        shared
            .require_protection(&operation, Instant::now())
            .await?;
        return Ok(Storage {
            operation,
            forgettable: Vec::new(),
            is_confidential: true,
        });
    }

    let checked = Checked::of(client, operation).await?;
    Ok(Storage {
        is_confidential: !checked.private_keys.is_empty(),
        operation: checked.operation,
        forgettable: checked.spaces,
    })
}

impl Entries {
    /// Checks any encoded `operation` against spaces that are at most a second old, or newer than
    /// the last call of [`Client::expire_spaces`].
    pub async fn check(&self, operation: Bytes) -> Result<Checked, Error> {
        let client = &self.writer()?.client;
        let operation = Box::pin(self.with_erasure_counts(operation)).await?;
        let checked = Checked::of(client, operation).await?;
        #[cfg(feature = "confidential")]
        let checked = {
            let mistyped = Box::pin(self.mistyped_record(&checked)).await;
            Checked {
                mistyped,
                ..checked
            }
        };
        Ok(checked)
    }

    /// Checks a write that has an `id`. If these very bytes have executed with it, an upgrade or a
    /// new rulebook does not refuse them, and submitting them only returns their first result.
    pub async fn check_retry(&self, operation: Bytes, id: &str) -> Result<Checked, Error> {
        let refusal = match self.check(operation.clone()).await {
            Err(error) if is_refusal(&error) => error,
            checked => return checked,
        };

        let writer = self.writer()?;
        let named = (&writer.keystore()?, id);
        match Box::pin(writer.client.outcome_if_repeated(named, &operation)).await? {
            Some(outcome) => Ok(Checked {
                operation,
                first_outcome: Some(outcome),
                ..Checked::default()
            }),
            None => Err(refusal),
        }
    }

    /// Encrypts, salts, signs and uploads as the spaces require. A rejection is not an error here.
    pub async fn submit(
        &self,
        checked: &Checked,
        id: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<Submitted, Error> {
        let (submitted, _) = self.submit_naming_keys(checked, id, wait).await?;
        Ok(submitted)
    }

    /// Like [`Entries::submit`], but also returns the keys that the operation changes, including
    /// those that a template has given.
    pub async fn submit_naming_keys(
        &self,
        checked: &Checked,
        id: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<(Submitted, Vec<Bytes>), Error> {
        match (self.submit_or_refuse(checked, id, wait).await, id) {
            (Err(error), Some(named)) => Err(self.explain_refusal(named, error).await),
            (outcome, _) => outcome,
        }
    }

    /// Like [`Entries::submit_naming_keys`], but the caller must check that a refusal does not deny
    /// an earlier attempt.
    pub(super) async fn submit_or_refuse(
        &self,
        checked: &Checked,
        id: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<(Submitted, Vec<Bytes>), Error> {
        match (self.submit_checked(checked, id, wait).await, id) {
            (Err(Error::Client(error)), Some(named)) => {
                Err(self.explain_conflict(checked, named, error).await)
            }
            (outcome, _) => outcome,
        }
    }

    #[crate::compiled_once]
    async fn submit_checked(
        &self,
        checked: &Checked,
        id: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<(Submitted, Vec<Bytes>), Error> {
        if let Some(outcome) = checked.first_outcome.clone() {
            return Ok(((*outcome)?, changed_keys(&checked.operation)));
        }

        #[cfg(feature = "confidential")]
        if let Some((key, mismatch)) = &checked.mistyped {
            // The first attempt may have executed under an earlier rulebook.
            let client = &self.writer()?.client;
            let earlier = match id {
                Some(id) => Box::pin(client.first_attempt(id, Vec::new())).await?,
                None => None,
            };
            if earlier.is_none() {
                return Err(Error::record(key, mismatch.clone()));
            }
        }

        #[cfg(feature = "confidential")]
        if checked.needs_plan() {
            return Box::pin(self.submit_records(checked, id)).await;
        }
        let submitted = self.writer()?.submit(checked, id, wait).await?;

        // The height is verified only if there is a result.
        if submitted.result.is_some() {
            self.include(submitted.height);
        }
        Ok((submitted, changed_keys(&checked.operation)))
    }

    pub(super) fn writer(&self) -> Result<&Writer, Error> {
        let Some(writer) = &self.writer else {
            return Err(Error::unsupported(
                "these entries can only be read; get them from a Client to write",
            ));
        };

        // Without addresses, the guard cannot look up the spaces, and would let every value pass.
        if let Origin::Members(live) = self.reader.origin() {
            live.members()?;
        }
        Ok(writer)
    }
}

#[cfg(feature = "confidential")]
impl Entries {
    /// Returns `operation` with its confidential keys and values encrypted. Pass the result only to
    /// [`Client::dry_run`], which checks it and salts its other values.
    pub async fn seal_for_dry_run(&self, operation: Bytes) -> Result<Bytes, Error> {
        let checked = Box::pin(self.check_for_trial(operation)).await?;
        if checked.needs_plan() {
            return Box::pin(self.split_for_dry_run(&checked)).await;
        }
        self.seal_values_for_dry_run(checked.operation).await
    }

    /// Like [`Entries::check`] with current spaces, for an operation that is no retry.
    pub(super) async fn check_for_trial(&self, operation: Bytes) -> Result<Checked, Error> {
        self.writer()?.client.expire_spaces();
        let checked = self.check(operation).await?;
        match &checked.mistyped {
            Some((key, mismatch)) => Err(Error::record(key, mismatch.clone())),
            None => Ok(checked),
        }
    }

    pub(super) async fn seal_values_for_dry_run(&self, operation: Bytes) -> Result<Bytes, Error> {
        let writer = self.writer()?;
        if !writer.has_spaces() || private_keys(&operation).is_empty() {
            return Ok(operation);
        }

        let sealed = Box::pin(writer.keyring()?.seal_for_dry_run(&operation)).await;
        sealed.map_err(Error::of_confidential)
    }
}
