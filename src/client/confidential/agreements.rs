//! Proposes and accepts agreements that have confidential keys.

use consortium_api::{Submitted, Wait};
use consortium_application::records::{
    Agreement, Condition, Operation, Proposal, Query, Transaction, digest_in, is_for_fields,
    without_epoch,
};

use super::{ConfidentialError, Keyring, is_private};
use crate::error::invalid;
use crate::write::agreements::refuse_update;

impl Keyring {
    /// Like [`Client::propose`](crate::Client::propose), but encrypts the values under
    /// `_private/`.
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::submit`].
    pub async fn propose(&self, proposal: Proposal) -> Result<Submitted, ConfidentialError> {
        let operation = Operation::Propose(proposal).to_bytes();
        let operation = operation.map_err(|why| ConfidentialError::Client(invalid(why)))?;
        self.submit(operation.into(), None, Wait::Durable).await
    }

    /// Like [`Client::accept`](crate::Client::accept), but also accepts confidential values. Use
    /// [`Keyring::open_transaction`] with the proposer's key to inspect them first.
    ///
    /// # Errors
    ///
    /// Fails before anything is signed if one of the values or hidden names does not open, or if
    /// the terms could restore a value that has been erased.
    pub async fn accept(&self, agreement: &Agreement) -> Result<Submitted, ConfidentialError> {
        refuse_update(agreement).map_err(ConfidentialError::Client)?;
        self.accept_update(agreement).await
    }

    /// Like [`Keyring::accept`], but also accepts an agreement on an update.
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::accept`].
    pub async fn accept_update(
        &self,
        agreement: &Agreement,
    ) -> Result<Submitted, ConfidentialError> {
        let changes = &agreement.ordinary_terms().changes;
        if changes.iter().any(|(key, _)| is_for_fields(key)) {
            return Err(ConfidentialError::invalid(
                "the agreement has private fields, so nothing was sent; accept it with \
                 Entries::accept, which checks their rules first",
            ));
        }

        let proposer = &agreement.proposer.client;
        let opened = self.open_transaction(agreement.ordinary_terms(), proposer);
        self.check_spaces(&opened.await?).await?;
        Box::pin(self.refuse_restorations(agreement.ordinary_terms())).await?;
        self.secure_values(agreement).await?;

        let submitted = self.client().accept_unopened(agreement).await;
        submitted.map_err(ConfidentialError::Client)
    }

    /// Fails if the sealed `terms` require a version that has been erased, and write its key again.
    /// An erasure keeps the version, so the ledger would execute them.
    async fn refuse_restorations(&self, terms: &Transaction) -> Result<(), ConfidentialError> {
        for (key, condition) in &terms.conditions {
            let Condition::Version(number @ 1..) = *condition else {
                continue;
            };
            let has_erasable_value = terms.changes.iter().any(|(changed, value)| {
                let held = value.as_deref().unwrap_or_default();
                changed == key && digest_in(without_epoch(held)).is_some()
            });
            if !is_private(key) || !has_erasable_value {
                continue;
            }

            let history = Query::History {
                key: key.clone(),
                from: Some(number),
                limit: 1,
            };
            let page = self.client().query(history).await;
            let page = page.map_err(ConfidentialError::Client)?;
            let first = page.answer.entries.first();
            let version = first.and_then(|entry| entry.version.as_ref());
            if version.is_some_and(|version| version.is_forgotten) {
                return Err(ConfidentialError::invalid(format!(
                    "the terms require a version of '{}' that has been erased, and could restore \
                     it. To write the record again on purpose, delete it first",
                    key.escape_ascii()
                )));
            }
        }
        Ok(())
    }
}
