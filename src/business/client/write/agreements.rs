//! Accepts, rejects and follows agreements, which are transactions that execute only when
//! all their parties have accepted them. See `docs/use/agreements.md`.

use consortium_api::{Event, Submitted, Wait};
use consortium_crypto::{Digest, PublicKey};
use consortium_engine_client::unstable::invalid;
use consortium_records::{Agreement, Operation, Proposal, Transaction, Update};

use crate::private_prefix::is_private;
use crate::{Client, ClientError};

/// A successful step of an agreement, as an event of the `records` application shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AgreementEvent {
    /// The agreement's id.
    pub id: Digest,
    /// What happened.
    pub step: AgreementStep,
    /// The agreement's title, which is the proposer's text. A rejection does not repeat it.
    pub title: Option<String>,
}

/// What an operation did to an agreement. Expiry is not an operation, so it has no event.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AgreementStep {
    /// The event's signer proposed it.
    Proposed(Proposal),
    /// The event's signer accepted it, but other parties have not.
    #[non_exhaustive]
    Accepted {
        /// The parties that are still missing.
        waiting_for: Vec<String>,
    },
    /// The last party accepted it, and its transaction has made its changes.
    #[non_exhaustive]
    Executed {
        /// The proposer's key, for which any confidential values are sealed.
        proposer: PublicKey,
        /// The names of the proposer and of all who accepted.
        signers: Vec<String>,
        /// The transaction. For an update, it has a put of each record's new value.
        transaction: Transaction,
    },
    /// The event's signer rejected or withdrew it.
    Rejected,
}

impl AgreementEvent {
    /// Decodes `event`. Returns `None` if it is not about an agreement, or if it was rejected.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other operations concern no agreement"
    )]
    pub fn of(event: &Event) -> Option<Self> {
        let result = &event.result;
        if result.code != 0 {
            return None;
        }

        let operation = hex::decode(event.operation.as_str()?).ok()?;
        let operation = Operation::from_bytes(&operation).ok()?;
        let whole_result = result.encoding.read(&result.value)?;
        let result = str::from_utf8(Update::without_values(&whole_result)).ok()?;
        let names = |names: &str| Vec::from_iter(names.split(',').map(str::to_owned));

        let terms = operation.update().map(|update| &update.transaction);
        let title = terms
            .or(operation.transaction())
            .and_then(Transaction::title);
        let title = title.map(str::to_owned);

        let (id, step) = match operation {
            Operation::Propose(proposal) => {
                (result.parse().ok()?, AgreementStep::Proposed(proposal))
            }
            Operation::Accept(id, _) | Operation::AcceptUpdate(id, _) => {
                match result.strip_prefix("executed ") {
                    Some(rest) => {
                        let (proposer, signers) = rest.split_once(' ')?;
                        let step = AgreementStep::Executed {
                            proposer: proposer.parse().ok()?,
                            signers: names(signers),
                            transaction: match operation.update() {
                                Some(update) => update.resolve(&whole_result)?,
                                None => operation.transaction()?.clone(),
                            },
                        };
                        (id, step)
                    }
                    None => {
                        let waiting_for = names(result.strip_prefix("waiting for ")?);
                        (id, AgreementStep::Accepted { waiting_for })
                    }
                }
            }
            Operation::Reject(id) => (id, AgreementStep::Rejected),
            _ => return None,
        };
        Some(Self { id, step, title })
    }
}

impl Client {
    /// Accepts an agreement that [`Client::agreement`] has returned, and waits until that is
    /// durable. The result's value is `waiting for PARTIES`, or begins with `executed`.
    ///
    /// # Errors
    ///
    /// Fails like [`submit`](consortium_engine_client::Client::submit). It also fails with
    /// [`ClientError::Refused`], before anything is signed, if the agreement has a key under
    /// `_private/`, because a party must not agree to a name or a value that it has not decrypted.
    /// Use `Keyring::accept` for those. An agreement that has an update needs
    /// [`Client::accept_update`].
    pub async fn accept(&self, agreement: &Agreement) -> Result<Submitted, ClientError> {
        refuse_update(agreement)?;
        self.accept_update(agreement).await
    }

    /// Like [`Client::accept`], but also accepts an agreement on an update. This is a separate
    /// method so that a program which checks only [`Agreement::transaction`] accepts no update.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::accept`].
    pub async fn accept_update(&self, agreement: &Agreement) -> Result<Submitted, ClientError> {
        if agreement.ordinary_terms().keys().any(|key| is_private(key)) {
            return Err(invalid(
                "the agreement has a confidential key, so nothing was sent; accept it with \
                 Keyring::accept, which decrypts it first",
            ));
        }

        self.accept_unopened(agreement).await
    }

    /// Rejects or withdraws the open agreement with this id, and waits until that is durable.
    ///
    /// # Errors
    ///
    /// Fails like [`submit`](consortium_engine_client::Client::submit).
    pub async fn reject(&self, id: Digest) -> Result<Submitted, ClientError> {
        let operation = Operation::Reject(id).to_bytes().map_err(invalid)?;
        self.submit(operation.into(), Wait::Durable).await
    }

    pub(crate) async fn accept_unopened(
        &self,
        agreement: &Agreement,
    ) -> Result<Submitted, ClientError> {
        let operation = Operation::acceptance_of(agreement);
        let operation = operation.to_bytes().map_err(invalid)?;
        self.submit(operation.into(), Wait::Durable).await
    }
}

pub(crate) fn refuse_update(agreement: &Agreement) -> Result<(), ClientError> {
    if agreement.update.is_some() {
        return Err(invalid(
            "the agreement sets fields of records, so nothing was sent; check its update, and \
             accept it with accept_update",
        ));
    }
    Ok(())
}
