//! Checks an agreement for one of its parties, and accepts it.
//!
//! The check of a private rule holds only until its inputs change. An acceptance therefore has
//! guards on their versions, and if the ledger finds another version, the check starts again.

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_records::unstable::{Cause, guarded_acceptance};
use consortium_records::{Agreement, Transaction};

use super::operations::has_private_key;
use super::retry::ROUNDS_MAX;
use super::{Entries, Error};
use crate::write::failed_key::rejection_of;

/// An agreement that has passed the checks of [`Entries::check_acceptance`].
#[derive(Debug)]
pub struct Acceptance {
    entries: Entries,
    agreement: Agreement,
    opened: Transaction,
    guards: Vec<(Bytes, u64)>,
}

impl Entries {
    /// Returns the acceptance of `agreement`, whose decrypted transaction is `opened`, and makes
    /// sure that the members have its forgettable values. Fails if the client remembers another
    /// confidential space for one of its keys, or if it breaks a private rule.
    pub async fn check_acceptance(
        &self,
        agreement: &Agreement,
        opened: &Transaction,
    ) -> Result<Acceptance, Error> {
        let mut acceptance = Acceptance {
            entries: self.clone(),
            agreement: agreement.clone(),
            opened: opened.clone(),
            guards: Vec::new(),
        };
        let writer = self.writer()?;
        if !writer.has_spaces() {
            return Ok(acceptance);
        }

        acceptance.check_records().await?;
        if has_private_key(agreement.ordinary_terms()) {
            let keyring = writer.keyring()?;
            Box::pin(keyring.check_spaces(opened)).await?;
            Box::pin(keyring.secure_values(agreement)).await?;
        }
        Ok(acceptance)
    }
}

impl Acceptance {
    /// Returns whether another write can make the ledger ask for a new check.
    pub fn has_guards(&self) -> bool {
        !self.guards.is_empty()
    }

    /// Returns the operation that accepts for `person`.
    ///
    /// # Errors
    /// Fails if the terms leave no room for the guards and the person.
    pub fn encode(&self, person: Option<&str>) -> Result<Bytes, Error> {
        let operation = guarded_acceptance(&self.agreement, &self.guards, person);
        match operation.and_then(|operation| operation.to_bytes()) {
            Ok(bytes) => Ok(bytes.into()),
            Err(error) => Err(Error::invalid(format!(
                "cannot accept these terms, so ask the proposer to split them: {error}"
            ))),
        }
    }

    /// Accepts for `person`, and waits until that is durable. A rejection is not an error here.
    ///
    /// # Errors
    /// Fails like a write, or like [`Entries::check_acceptance`] if the check had to be repeated.
    pub async fn submit(mut self, person: Option<&str>) -> Result<Submitted, Error> {
        let mut rounds = 0;
        loop {
            rounds += 1;
            let client = &self.entries.writer()?.client;
            let submitted = Box::pin(client.submit(self.encode(person)?, Wait::Durable)).await?;

            // The height is verified only if there is a result.
            let Some(result) = &submitted.result else {
                return Ok(submitted);
            };
            self.entries.include(submitted.height);
            if rejection_of(result, &[]).cause != Cause::Guard || rounds == ROUNDS_MAX {
                return Ok(submitted);
            }

            self.check_records().await?;
        }
    }

    async fn check_records(&mut self) -> Result<(), Error> {
        let entries = &self.entries;
        let checked = entries.acceptance_guards(&self.agreement, &self.opened);
        self.guards = Box::pin(checked).await?;
        Ok(())
    }
}
