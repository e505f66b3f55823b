//! Submits the operations of `submit`, and first encrypts those that have keys under `_private/`.
//! Before format 3, that is an ordinary prefix, and such operations are sent as they are.

use bytes::Bytes;
use tokio::sync::Mutex;

use super::{explain, keyring};
use crate::api::{Submitted, Wait};
use crate::application::records::{Agreement, Operation, Transaction};
use crate::cli::failure::Failure;
use crate::cli::forgettable::expects_value;
use crate::cli::signing::Signing;
use crate::cli::submit_lines::keys_of;
use crate::cli::target::Targets;
use crate::client::confidential::{Keyring, is_possible, private_keys};
use crate::client::{Client, ForgettableSpace, Keystore};
use crate::crypto::PublicKey;

/// A client, with a keyring for the operations that need one.
pub(crate) struct Sealing {
    client: Client,
    /// `None` if the ledger cannot have confidential spaces. A failure is reported only when an
    /// operation needs the keyring.
    keyring: Option<Result<Keyring, Failure>>,
    /// The name of the signing key.
    signer: String,
    /// Whether the ledger is known to reserve `_private/`, or `None` before the first lookup. The
    /// lock is fair, so the lines of `submit -` stay in order.
    is_reserved: Mutex<Option<bool>>,
}

impl Sealing {
    pub(crate) fn new(targets: &Targets, client: &Client, signing: &Signing) -> Self {
        let what = "keys under _private/ can be confidential, and writing them needs the genesis \
                    file, so nothing was sent";
        let keyring = || match &targets.genesis {
            Some(_) => keyring(client),
            None => Err(Failure::usage(what, "add --genesis FILE")),
        };

        Self {
            client: client.clone(),
            keyring: is_possible(targets.genesis.as_ref()).then(keyring),
            signer: signing.name().unwrap_or("the default key").to_owned(),
            is_reserved: Mutex::default(),
        }
    }

    /// Returns a client that may send `operation` as it is, if that has keys under `_private/` and
    /// the ledger is proved not to reserve this prefix.
    async fn unreserved(&self, operation: &[u8]) -> Result<Option<Client>, Failure> {
        let Some(keyring) = &self.keyring else {
            return Ok(None);
        };
        if !self.client.may_be_unreserved(operation) {
            return Ok(None);
        }
        let Some(key) = private_keys(operation).pop() else {
            return Ok(None);
        };

        let mut is_reserved = self.is_reserved.lock().await;
        if is_reserved.is_none()
            && let Ok(keyring) = keyring
        {
            // If the key has a confidential space, the members would only refuse the probe.
            *is_reserved = Some(matches!(keyring.space(&key).await, Ok(Some(_))));
        }
        if *is_reserved == Some(true) {
            return Ok(None);
        }
        drop(is_reserved);

        let client = self.client.unreserved(operation).await?;
        if client.is_none() {
            *self.is_reserved.lock().await = Some(true);
        }
        Ok(client)
    }

    fn keyring_for(&self, operation: &[u8]) -> Result<Option<&Keyring>, Failure> {
        let Some(keyring) = &self.keyring else {
            return Ok(None);
        };
        if private_keys(operation).is_empty() {
            return Ok(None);
        }

        keyring.as_ref().map(Some).map_err(Failure::clone)
    }

    /// Decrypts a transaction that `proposer` sealed. Fails if any of its values does not open.
    pub(crate) async fn open(
        &self,
        sealed: &Transaction,
        proposer: &PublicKey,
    ) -> Result<Transaction, Failure> {
        let operation = Operation::Transact(sealed.clone()).to_bytes();
        let operation = operation.expect("a decoded transaction must encode again");
        let Some(keyring) = self.keyring_for(&operation)? else {
            return Ok(sealed.clone());
        };

        let opened = keyring.open_transaction(sealed, proposer).await;
        opened.map_err(|error| explain(error, Some(&self.signer)))
    }

    /// Fails if the client remembers another confidential space for one of the keys of `opened`.
    /// Otherwise makes sure that the members have the forgettable values of `agreement`.
    pub(crate) async fn prepare_acceptance(
        &self,
        agreement: &Agreement,
        opened: &Transaction,
    ) -> Result<(), Failure> {
        // Without a keyring, a transaction with confidential keys would not have opened.
        let Some(Ok(keyring)) = &self.keyring else {
            return Ok(());
        };

        keyring.check_spaces(opened).await?;
        Ok(keyring.secure_values(agreement).await?)
    }

    /// Returns `operation` with its confidential keys and values encrypted, for a dry run.
    pub(crate) async fn sealed(&self, operation: Bytes) -> Result<Bytes, Failure> {
        let Some(keyring) = self.keyring_for(&operation)? else {
            return Ok(operation);
        };

        let sealed = keyring.seal_for_dry_run(&operation).await;
        sealed.map_err(|error| explain(error, Some(&self.signer)))
    }

    /// Submits `operation`. `spaces` are the forgettable spaces that its other keys may lie in.
    pub(crate) async fn submit(
        &self,
        spaces: &[ForgettableSpace],
        named: Option<(&Keystore, &str)>,
        operation: Bytes,
        wait: Wait,
    ) -> Result<Submitted, Failure> {
        if let Some(client) = self.unreserved(&operation).await? {
            let submitted = client.submit_salting(spaces, named, operation, wait);
            return Ok(submitted.await?);
        }

        let Some(keyring) = self.keyring_for(&operation)? else {
            let submitted = self.client.submit_salting(spaces, named, operation, wait);
            return Ok(submitted.await?);
        };

        let submitted = keyring.submit(operation, named, wait).await;
        submitted.map_err(|error| explain(error, Some(&self.signer)))
    }
}

/// Keeps the lines of `submit -` in order, although a confidential one may have to wait for keys.
#[derive(Default)]
pub(crate) struct LineOrder {
    was_confidential: bool,
}

impl LineOrder {
    /// Returns whether the next line must be sent alone. That is so if it compares a confidential
    /// value, mixes confidential keys with others, or is of another kind than the previous line.
    pub(crate) fn must_be_alone(&mut self, operation: &[u8]) -> bool {
        let private = private_keys(operation);
        let is_confidential = !private.is_empty();
        let was_confidential = std::mem::replace(&mut self.was_confidential, is_confidential);

        is_confidential != was_confidential
            || is_confidential && (expects_value(operation) || private != keys_of(operation))
    }
}
