//! Proposes and accepts agreements that have confidential keys.

use consortium_api::{Submitted, Wait};
use consortium_engine_client::unstable::invalid;
use consortium_records::{Agreement, Operation, Proposal, is_for_fields};

use super::{ConfidentialError, Keyring};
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
    /// Fails before anything is signed if one of the values or hidden names does not open.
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
        self.secure_values(agreement).await?;

        let submitted = self.client().accept_unopened(agreement).await;
        submitted.map_err(ConfidentialError::Client)
    }
}
