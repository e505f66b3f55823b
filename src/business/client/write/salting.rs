//! Replaces the forgettable (erasable) values in an operation with their salted digests before it
//! is signed. The code calls such a digest a *stand-in*.
//!
//! A signed operation is stored in a block, where it cannot be erased. A forgettable value must
//! therefore never be signed, not even as the expected value of a condition. The salt is random
//! unless a retry has to reproduce it, and the client never stores it. See
//! `docs/use/forgetting.md`.

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_application::kv;
use consortium_crypto::{Digest, Domain, Hasher};
use consortium_engine_client::unstable::{invalid, random_bytes};
use consortium_records::wanted::plain_keys;
use consortium_records::{Condition, Operation, Transaction, digest_in, stand_in, with_size_class};

use crate::{Client, ClientError, Keystore};

/// What a writer needs to know about a space whose values can be erased.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForgettableSpace {
    /// The prefix of its keys.
    pub prefix: Bytes,
    /// Whether a key may be written only once.
    pub(crate) is_once: bool,
}

/// A forgettable value, its salt, and the salted digest that the ledger stores in its place.
#[derive(Clone)]
pub(crate) struct Salted {
    pub(crate) key: Bytes,
    pub(crate) salt: [u8; 32],
    pub(crate) value: Bytes,
    pub(crate) stand_in: Bytes,
}

/// The working state while the erasable values in one operation are replaced with salted digests.
pub(crate) struct Salting<'a> {
    client: &'a Client,
    spaces: &'a [ForgettableSpace],
    id: Option<&'a str>,
    /// The chain for which salts are derived. A retry may need those of a predecessor ledger.
    chain: Digest,
    values: Vec<Salted>,
    /// Whether the caller has salted a value itself, so that its size is unknown.
    has_unknown_size: bool,
}

impl Client {
    /// Submits `operation`, with the idempotency id in `named`, if any. `spaces` lists the key
    /// prefixes whose values must stay erasable. Such values are replaced with salted digests, and
    /// are uploaded before the operation is signed.
    pub(crate) async fn submit_salting(
        &self,
        spaces: &[ForgettableSpace],
        named: Option<(&Keystore, &str)>,
        operation: Bytes,
        wait: Wait,
    ) -> Result<Submitted, ClientError> {
        if !needs_salt(spaces, &operation) {
            return self.submit_as(named, operation, wait).await;
        }

        let mut salting = Salting::new(self, spaces, named.map(|(_, id)| id));
        let sized = salting.sized_operation(&operation).await?;
        self.submit_with(named, sized.into(), &salting.values).await
    }

    /// Returns `operation` with salted digests in place of its forgettable values, which are lost.
    pub(crate) async fn with_stand_ins(&self, operation: &[u8]) -> Result<Vec<u8>, ClientError> {
        let spaces = self
            .inspect_sealed(&Bytes::copy_from_slice(operation))
            .await?;
        if !needs_salt(&spaces, operation) {
            return Ok(operation.to_vec());
        }

        Salting::new(self, &spaces, None)
            .sized_operation(operation)
            .await
    }

    /// Returns `operation` with its size class and with salted digests that are derived from `id`,
    /// and the values to upload.
    pub(crate) async fn salted(
        &self,
        spaces: &[ForgettableSpace],
        id: &str,
        operation: &[u8],
    ) -> Result<(Bytes, Vec<Salted>), ClientError> {
        let mut salting = Salting::new(self, spaces, Some(id));
        let sized = salting.sized_operation(operation).await?;
        Ok((sized.into(), salting.values))
    }

    pub(crate) async fn submit_as(
        &self,
        named: Option<(&Keystore, &str)>,
        operation: Bytes,
        wait: Wait,
    ) -> Result<Submitted, ClientError> {
        match named {
            Some((keystore, id)) => self.submit_named(keystore, id, operation, wait).await,
            None => self.submit(operation, wait).await,
        }
    }

    /// Chooses a salt for `value` and computes the salted digest.
    ///
    /// The salt is normally random. If the write has an idempotency id, a retry must produce the
    /// same digest as the first attempt, so the salt is derived from the client's secret key.
    pub(crate) fn salt_on(
        &self,
        chain: &Digest,
        space: &ForgettableSpace,
        id: Option<&str>,
        key: &[u8],
        value: &[u8],
    ) -> Result<Salted, ClientError> {
        let salt = match id {
            Some(id) => {
                let id = if space.is_once { "" } else { id };
                let mut hasher = Hasher::new(Domain::Operation);
                hasher.update(b"salt\0").update(self.shared.secret.seed());
                hasher.update(chain.as_bytes());
                for part in [id.as_bytes(), key, value] {
                    let length = part.len() as u64;
                    hasher.update(&length.to_le_bytes()).update(part);
                }
                hasher.finish().0
            }
            None => random_bytes()?,
        };

        Ok(Salted {
            key: Bytes::copy_from_slice(key),
            salt,
            value: Bytes::copy_from_slice(value),
            stand_in: stand_in(key, &salt, value),
        })
    }
}

impl<'a> Salting<'a> {
    pub(crate) fn new(
        client: &'a Client,
        spaces: &'a [ForgettableSpace],
        id: Option<&'a str>,
    ) -> Self {
        Self {
            client,
            spaces,
            id,
            chain: *client.shared.rules.chain(),
            values: Vec::new(),
            has_unknown_size: false,
        }
    }

    /// Returns `operation` with its salted digests and its size class.
    async fn sized_operation(&mut self, operation: &[u8]) -> Result<Vec<u8>, ClientError> {
        let salted = self.operation(operation).await?;
        Ok(self.sized(&salted).unwrap_or(salted))
    }

    /// Returns the forms in which `operation` would have been signed on `chain`. An attempt
    /// from before format 4 has no size class.
    pub(crate) async fn forms_on(
        &self,
        chain: Digest,
        operation: &[u8],
    ) -> Result<Vec<Bytes>, ClientError> {
        let mut salting = Self {
            chain,
            ..Self::new(self.client, self.spaces, self.id)
        };

        let salted = salting.operation(operation).await?;
        let forms = salting.sized(&salted).into_iter().chain([salted]);
        Ok(forms.map(Bytes::from).collect())
    }

    /// Returns the `salted` operation with the size class of its values, if it can have one.
    fn sized(&self, salted: &[u8]) -> Option<Vec<u8>> {
        if self.has_unknown_size {
            return None;
        }

        let longest = self.values.iter().map(|salted| salted.value.len()).max()?;
        with_size_class(salted, longest)
    }

    async fn operation(&mut self, operation: &[u8]) -> Result<Vec<u8>, ClientError> {
        let salted = self.replace_values(operation).await?;
        assert!(
            !needs_salt(self.spaces, &salted),
            "forgettable values must be replaced with salted digests before signing"
        );
        Ok(salted)
    }

    #[crate::compiled_once]
    async fn replace_values(&mut self, operation: &[u8]) -> Result<Vec<u8>, ClientError> {
        if Operation::has_agreement_tag(operation) && needs_salt(self.spaces, operation) {
            return Err(invalid(
                "an agreement cannot write or compare a value in a forgettable space, unless that \
                 space is also confidential",
            ));
        }

        let decoded = Operation::from_bytes(operation);
        if let Ok(Operation::Transact(mut transaction)) = decoded {
            self.replace_in(&mut transaction).await?;
            return Operation::Transact(transaction).to_bytes().map_err(invalid);
        }
        if let Ok(Operation::Update(mut update)) = decoded {
            if update
                .records()
                .any(|key| space_of(self.spaces, key).is_some())
            {
                return Err(invalid(
                    "the members cannot set the fields of a record in a forgettable space, so \
                     nothing was sent; use `consortium submit set` or Entries::update",
                ));
            }

            self.replace_in(&mut update.transaction).await?;
            return Operation::Update(update).to_bytes().map_err(invalid);
        }

        let bytes = match kv::Operation::from_bytes(operation).map_err(invalid)? {
            kv::Operation::Put { key, value } => {
                let value = &self.written(key, value)?;
                kv::Operation::Put { key, value }.to_bytes()
            }
            kv::Operation::CompareAndSet { key, old, new } => {
                let new = &self.written(key, new)?;
                let old = match old {
                    Some(old) => Some(self.expected(key, old).await?),
                    None => None,
                };
                let old = old.as_deref();
                kv::Operation::CompareAndSet { key, old, new }.to_bytes()
            }
            other @ (kv::Operation::Get { .. }
            | kv::Operation::Delete { .. }
            | kv::Operation::Raw { .. }) => other.to_bytes(),
        };
        bytes.map_err(invalid)
    }

    async fn replace_in(&mut self, transaction: &mut Transaction) -> Result<(), ClientError> {
        for (key, value) in &mut transaction.changes {
            if let Some(value) = value {
                *value = self.written(key, value)?;
            }
        }
        for (key, condition) in &mut transaction.conditions {
            if let Condition::Value(value) = condition {
                *value = self.expected(key, value).await?;
            }
        }
        Ok(())
    }

    /// Returns the bytes to sign for writing `value` to `key`, and records any value to upload.
    fn written(&mut self, key: &[u8], value: &[u8]) -> Result<Bytes, ClientError> {
        let Some(space) = self.space(key, value) else {
            self.has_unknown_size |= value.starts_with(b"forgettable:");
            return Ok(Bytes::copy_from_slice(value));
        };

        let salted = self
            .client
            .salt_on(&self.chain, space, self.id, key, value)?;
        let stand_in = salted.stand_in.clone();
        self.values.push(salted);
        Ok(stand_in)
    }

    /// Converts the condition "`key` has `value`" into a salted digest that is safe to sign. If
    /// `key` does have that value, returns the digest that the ledger currently stores. Otherwise
    /// returns a digest that matches nothing, so that the condition fails without revealing
    /// `value`.
    async fn expected(&mut self, key: &[u8], value: &[u8]) -> Result<Bytes, ClientError> {
        let client = self.client;
        let key = Bytes::copy_from_slice(key);
        let Some(space) = self.space(&key, value) else {
            return Ok(Bytes::copy_from_slice(value));
        };

        let known = client.shared.known_height();
        let versions = client.stored_history(&key, known).await?;
        // A retry with the same id must produce the same operation. If the first attempt has
        // already overwritten the key, evaluate the condition against the value that the key had
        // before that write.
        let is_ours = |stored: &Bytes| self.values.iter().any(|ours| ours.stand_in == *stored);
        let ours = versions
            .iter()
            .position(|stored| stored.as_ref().is_some_and(is_ours));
        let before = versions.get(ours.map_or(0, |index| index + 1));
        let stored = before.cloned().flatten();

        if let Some(stored) = stored.filter(|stored| digest_in(stored).is_some()) {
            let present = client.members()?.forgettable(&key, &stored).await;
            if present.map_err(|error| client.failed(error))?.as_deref() == Some(value) {
                return Ok(stored);
            }
        }

        let unmatched = client.salt_on(&self.chain, space, self.id, &unmatched_key(&key), value);
        Ok(unmatched?.stand_in)
    }

    /// Returns the forgettable space (a key prefix with erasable values) that contains `key`.
    /// Returns `None` if there is none, or if `value` is already a salted digest.
    fn space(&self, key: &[u8], value: &[u8]) -> Option<&'a ForgettableSpace> {
        if digest_in(value).is_some() {
            return None;
        }
        space_of(self.spaces, key)
    }
}

/// Returns whether `operation` contains a plain value that must be replaced with a salted digest.
/// This applies to keys under the prefixes in `spaces`, whose values must stay erasable.
pub(crate) fn needs_salt(spaces: &[ForgettableSpace], operation: &[u8]) -> bool {
    let is_in_one = |key: &Bytes| space_of(spaces, key).is_some();
    !spaces.is_empty() && plain_keys(operation).iter().any(is_in_one)
}

/// Returns the key with which the value of a false condition on `key` is salted.
pub(crate) fn unmatched_key(key: &[u8]) -> Vec<u8> {
    [b"expected\0", key].concat()
}

/// Returns the space (a registered key prefix) that contains `key`. `spaces` must be sorted by
/// prefix and must not overlap.
pub(crate) fn space_of<'a>(
    spaces: &'a [ForgettableSpace],
    key: &[u8],
) -> Option<&'a ForgettableSpace> {
    let below = spaces.partition_point(|space| space.prefix[..] <= *key);
    let space = spaces[..below].last();
    space.filter(|space| key.starts_with(&space.prefix))
}
