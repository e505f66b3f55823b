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
use consortium_application::kv;
use consortium_records::Who;
use tokio::time::Instant;

use super::fields::update_in;
use super::path::Path;
use super::source::Origin;
use super::{Entries, Error};
use crate::confidential::{
    ConfidentialError, Keyring, PreparedWrite, Sealing, is_possible, is_private_write,
    private_keys, split,
};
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
    /// Whether its records have been split, and their fields filled in.
    is_planned: bool,
}

/// The ids of one round of a write.
pub(super) struct Ids<'a> {
    pub(super) keystore: &'a Keystore,
    /// The id with which it is signed.
    pub(super) signed: String,
    /// The id from which its nonces are derived.
    pub(super) plan: String,
}

/// A write that has been submitted.
pub(super) struct Sent {
    pub(super) submitted: Submitted,
    /// Whether the ledger has rejected it for its epoch, and it can be sealed for a newer one.
    pub(super) has_new_epoch: bool,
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

    /// Like [`Checked::of`], but spares an operation that has only confidential keys the guard's
    /// requests. The guard would find nothing, and sealing checks their spaces.
    async fn for_keyring(client: &Client, operation: Bytes) -> Result<Self, ClientError> {
        let private_keys = private_keys(&operation);
        if private_keys.is_empty() || !is_private_write(&operation) {
            return Self::of(client, operation).await;
        }

        let shared = &client.shared;
        shared
            .require_protection(&operation, Instant::now())
            .await?;
        Ok(Self {
            operation,
            private_keys,
            ..Self::default()
        })
    }

    /// Returns whether it may set fields of a forgettable record, which the members cannot.
    pub(super) fn may_set_secret_records(&self) -> bool {
        !self.spaces.is_empty() && update_in(&self.operation).is_some()
    }

    pub(super) fn is_planned(&self) -> bool {
        self.is_planned
    }

    /// Returns the same check for `operation`, which is this one with its records split.
    pub(super) fn with_operation(&self, operation: Bytes) -> Self {
        Self {
            private_keys: private_keys(&operation),
            operation,
            with_private_fields: BTreeSet::new(),
            has_derived_fields: false,
            is_planned: true,
            ..self.clone()
        }
    }

    /// Returns the same check for `operation`, which is this one with conditions on its own keys.
    pub(super) fn with_conditions(&self, operation: Bytes) -> Self {
        Self {
            operation,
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
}

/// Returns the keys that `operation` puts, sets or deletes.
pub(super) fn changed_keys(operation: &[u8]) -> Vec<Bytes> {
    let Some((form, transaction)) = split(operation) else {
        return Vec::new();
    };
    form.changed_keys(&transaction)
}

/// A client, with a keyring for the operations that need one.
pub(super) struct Writer {
    pub(super) client: Client,
    keystore: Option<Keystore>,
    pub(super) path: Path,
    /// Whether it only seals for a [`Keyring`], whose caller has chosen what to write where.
    serves_keyring: bool,
    keyring: std::sync::OnceLock<Keyring>,
    own_name: tokio::sync::OnceCell<Who>,
    pub(super) planned_spaces: super::records::PlannedSpaces,
}

impl Writer {
    pub(super) fn new(client: Client, keystore: Option<Keystore>) -> Self {
        Self {
            client: client.splitting_records(),
            keystore,
            path: Path::default(),
            serves_keyring: false,
            own_name: Default::default(),
            planned_spaces: Default::default(),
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

    /// Seals and salts `checked` as its spaces require, and submits it.
    pub(super) async fn send(
        &self,
        checked: &Checked,
        ids: Option<&Ids<'_>>,
        wait: Wait,
    ) -> Result<Sent, Error> {
        assert!(!checked.has_private_fields(), "records must be split first");
        if !checked.private_keys.is_empty() && self.has_spaces() {
            return Box::pin(self.send_sealed(checked, ids, wait)).await;
        }

        // The operation has passed the guard against the facts of its batch.
        let client = self.client.without_lookups();
        let named = ids.map(Ids::named);
        let operation = checked.operation.clone();
        let submitted = client.submit_salting(&checked.spaces, named, operation, wait);
        Ok(Sent {
            submitted: submitted.await?,
            has_new_epoch: false,
        })
    }

    /// Makes the next write look up the epoch of each confidential space again.
    pub(super) fn expire_epochs(&self) {
        if let Some(keyring) = self.keyring.get() {
            keyring.expire();
        }
    }
}

impl Ids<'_> {
    fn named(&self) -> (&Keystore, &str) {
        (self.keystore, &self.signed)
    }
}

impl Writer {
    pub(super) fn of_keyring(keyring: &Keyring) -> Self {
        let client = keyring.client().clone();
        Self {
            serves_keyring: true,
            keyring: keyring.clone().into(),
            client: client.clone(),
            ..Self::new(client, None)
        }
    }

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
        Ok(name?.clone())
    }

    async fn send_sealed(
        &self,
        checked: &Checked,
        ids: Option<&Ids<'_>>,
        wait: Wait,
    ) -> Result<Sent, Error> {
        let keyring = self.keyring()?;
        let write = Sealing {
            operation: &checked.operation,
            forgettable: &checked.spaces,
            id: ids.map(|ids| ids.plan.as_str()),
        };

        let named = ids.map(Ids::named);
        let (submitted, has_new_epoch) = keyring.seal_and_send(&write, named, wait).await?;
        Ok(Sent {
            submitted,
            has_new_epoch,
        })
    }

    /// Returns the key under which the ledger stores the values of `key`. Without a genesis file,
    /// it is the key itself, which the guard refuses if it may be a hidden name.
    pub(super) async fn key_to_forget(&self, key: &Bytes) -> Result<Bytes, Error> {
        let has_genesis = self.client.shared.rules.genesis().is_some();
        if !crate::confidential::is_private(key) || !has_genesis || !self.has_spaces() {
            return Ok(key.clone());
        }

        Ok(Box::pin(self.keyring()?.key_to_forget(key)).await?)
    }
}

/// The steps of a write whose caller signs and sends it later.
impl Keyring {
    /// Checks `operation` against the cached spaces, and returns the bytes to sign for it.
    pub async fn prepare(
        &self,
        operation: Bytes,
        seed: &[u8],
    ) -> Result<PreparedWrite, ConfidentialError> {
        let checked = Checked::for_keyring(self.client(), operation).await?;
        let is_confidential = !checked.private_keys.is_empty();
        self.prepare_as(checked.operation, &checked.spaces, is_confidential, seed)
            .await
    }
}

impl Entries {
    /// Checks any encoded `operation` against spaces that are at most a second old, or newer than
    /// the last call of [`Client::expire_spaces`].
    pub async fn check(&self, operation: Bytes) -> Result<Checked, Error> {
        let guard = self.guard()?;
        let operation = Box::pin(self.with_erasure_counts(operation)).await?;
        let checked = self.inspect(guard, operation).await?;
        self.require_types(&checked).await?;
        Ok(checked)
    }

    /// Runs the `guard` for an `operation` that has its counts of erasures.
    pub(super) async fn inspect(
        &self,
        guard: &Client,
        operation: Bytes,
    ) -> Result<Checked, ClientError> {
        if self.serves_keyring() {
            return Checked::for_keyring(guard, operation).await;
        }
        Checked::of(guard, operation).await
    }

    /// Fails if a secret record of `checked` does not fit its fields, which members cannot see.
    pub(super) async fn require_types(&self, checked: &Checked) -> Result<(), Error> {
        if !self.serves_keyring()
            && let Some((key, mismatch)) = Box::pin(self.mistyped_record(checked)).await
        {
            return Err(Error::record(&key, mismatch));
        }
        Ok(())
    }

    /// Returns whether a plain value for `key` would be salted.
    pub(super) async fn is_forgettable(&self, key: &[u8]) -> Result<bool, Error> {
        let put = kv::Operation::Put { key, value: &[] }.to_bytes();
        let checked = Checked::of(self.guard()?, put.map_err(Error::invalid)?.into());
        Ok(!checked.await?.spaces.is_empty())
    }

    pub(super) fn serves_keyring(&self) -> bool {
        let writer = self.writer.as_ref();
        writer.is_some_and(|writer| writer.serves_keyring)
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

impl Entries {
    pub(super) async fn seal_values_for_dry_run(&self, operation: Bytes) -> Result<Bytes, Error> {
        let writer = self.writer()?;
        if !writer.has_spaces() || private_keys(&operation).is_empty() {
            return Ok(operation);
        }

        Ok(Box::pin(writer.keyring()?.seal_for_dry_run(&operation)).await?)
    }
}
