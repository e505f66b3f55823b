//! A write that has waited in a queue, and that is prepared again for each attempt.
//!
//! The queue keeps only the plain operation and a seed, from which any process computes the same
//! forgettable values.
//!
//! Invariants:
//! - A write states no erasure that is younger than its request. Enforced by `with_known_erasures`.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_records::unstable::stated_erasures;
use consortium_records::{Agreement, Condition, Query, Transaction, Undeclared};
use consortium_rulebook::{Mismatch, Rulebook};
use futures_util::FutureExt;

use super::object::Object;
use super::request::{is_marked, values_in};
use super::split::is_declared_in;
use crate::confidential::{ConfidentialError, Keyring, PreparedWrite, is_private_write, split};
use crate::entries::acceptance::Acceptance;
use crate::entries::retry::is_proposal;
use crate::entries::{Entries, Error};

/// Why a queued write cannot be signed.
#[derive(Debug, thiserror::Error)]
pub enum QueuedError {
    /// The rulebook does not declare one of the write's keys or fields.
    #[error("a key was refused because {0}")]
    Undeclared(Undeclared),
    /// The write could undo an erasure.
    #[error("a record has been erased, and this request could restore it")]
    Erased,
    /// A secret value does not fit its fields. Its key is left out, because that may be secret too.
    #[error("{0}")]
    Mistyped(Mismatch),
    /// Any other write would fail in the same way.
    #[error(transparent)]
    Other(#[from] Error),
}

/// A request from a queue.
pub struct QueuedWrite<'a> {
    /// Reads the records and the rulebook.
    pub entries: &'a Entries,
    /// Encrypts the values.
    pub keyring: &'a Keyring,
    /// The operation, with whole records and plain values.
    pub operation: Bytes,
    /// The secret from which its salts and nonces are derived.
    pub seed: &'a [u8],
    /// If the request means to write erased records again, the time at which it was made.
    pub rewrites_erased_before_us: Option<u64>,
}

/// The data that a write reads before it is signed. Earlier writes to it must execute first.
#[derive(Clone, Copy, Debug)]
pub struct Dependencies {
    /// Whether it reads the versions of the keys that it writes, or the counts of their erasures.
    pub reads_versions: bool,
    /// Whether it has private or derived fields, for which `InFlight` knows what it reads.
    pub is_planned: bool,
    /// Whether it has a condition on another value, which the client checks if that is secret.
    pub compares_values: bool,
}

impl QueuedWrite<'_> {
    /// Returns what the result of [`QueuedWrite::prepare`] depends on.
    ///
    /// # Errors
    /// Fails if the guard refuses the operation.
    pub async fn dependencies(&self) -> Result<Dependencies, Error> {
        // Sealing checks the spaces of confidential keys, so they are spared the guard's requests.
        let mut marked = BTreeSet::new();
        let mut is_planned = false;
        if !is_private_write(&self.operation) {
            let client = &self.entries.writer()?.client;
            let inspected = client.inspect_fully(&self.operation).await?;
            is_planned = inspected.needs_plan();
            marked = inspected.with_private_fields;
        }

        let conditions = transaction_of(&self.operation).conditions;
        Ok(Dependencies {
            reads_versions: is_proposal(&self.operation)
                || self.rewrites_erased_before_us.is_some(),
            is_planned,
            compares_values: conditions.iter().any(|(key, condition)| {
                matches!(condition, Condition::Value(_)) && !is_marked(&marked, key)
            }),
        })
    }

    /// Checks, plans, encrypts and salts the write, and returns the bytes to sign.
    ///
    /// # Errors
    /// Returns why nothing may be signed now.
    pub async fn prepare(&self) -> Result<PreparedWrite, QueuedError> {
        match Box::pin(self.encode()).await {
            Ok(prepared) => Ok(prepared),
            Err(error) => Err(self.classify(error).boxed().await),
        }
    }

    async fn encode(&self) -> Result<PreparedWrite, QueuedError> {
        let Self { entries, seed, .. } = self;
        let mut plain = self.with_known_erasures().boxed().await?;
        if !is_private_write(&self.operation) {
            plain = Box::pin(entries.split_for_outbox(plain, seed)).await?;
        }
        let plain = entries.with_versions(plain).await?;
        let prepared = self.keyring.prepare(plain.clone(), seed).await;
        let prepared = prepared.map_err(Error::Confidential)?;

        // The members cannot check what is encrypted or salted.
        if prepared.operation != plain {
            let checked = Box::pin(entries.check_secret_values(&self.operation)).await;
            checked.map_err(QueuedError::Mistyped)?;
        }
        Ok(prepared)
    }

    /// Returns the operation with the counts of erasures that its author can have known.
    async fn with_known_erasures(&self) -> Result<Bytes, QueuedError> {
        let operation = self.operation.clone();
        let Some(requested_us) = self.rewrites_erased_before_us else {
            return Ok(operation);
        };

        let entries = self.entries.rewriting_erased();
        let operation = entries.with_erasure_counts(operation).await?;
        let mut stated = stated_erasures(&transaction_of(&operation));
        stated.retain(|_, count| *count > 0);

        let origin = entries.ledger_reader().origin();
        for (count_key, count) in stated {
            let mut page = origin.page(Query::Get(count_key, None)).boxed().await?;
            let newest = page.answer.entries.pop().and_then(|entry| entry.version);
            if newest.is_none_or(|last| last.number != count || last.time_us >= requested_us) {
                return Err(QueuedError::Erased);
            }
        }
        Ok(operation)
    }

    /// Gives a refusal the name that the members have for it.
    async fn classify(&self, error: QueuedError) -> QueuedError {
        if matches!(error, QueuedError::Other(Error::Erased { .. })) {
            return QueuedError::Erased;
        }

        let is_about_content = matches!(
            error,
            QueuedError::Mistyped(_)
                | QueuedError::Other(
                    Error::Record { .. } | Error::Confidential(ConfidentialError::NoSpace { .. })
                )
        );
        if !is_about_content {
            return error;
        }
        let Ok(Some(rulebook)) = self.entries.rulebook().await else {
            return error;
        };
        undeclared_in(&rulebook, &self.operation).map_or(error, QueuedError::Undeclared)
    }
}

/// Like [`Entries::check_acceptance`], for an acceptance that has been queued.
///
/// # Errors
/// Fails if the `opened` terms break a private rule, or could undo an erasure.
pub async fn check_queued_acceptance(
    entries: &Entries,
    agreement: &Agreement,
    opened: &Transaction,
) -> Result<Acceptance, QueuedError> {
    let checked = Box::pin(entries.check_acceptance(agreement, opened)).await;
    if matches!(checked, Err(Error::Record { .. }))
        && let Err(Error::Record { .. }) = Box::pin(entries.refuse_erased_terms(agreement)).await
    {
        return Err(QueuedError::Erased);
    }
    Ok(checked?)
}

pub(super) fn transaction_of(operation: &[u8]) -> Transaction {
    split(operation).map(|(_, all)| all).unwrap_or_default()
}

/// Finds a key or a field that `rulebook` lacks. Unlike the guard, it knows the private ones too.
fn undeclared_in(rulebook: &Rulebook, operation: &[u8]) -> Option<Undeclared> {
    let (form, all) = split(operation)?;
    for (key, value) in values_in(&all, form.sets()) {
        let Some(space) = rulebook.space_of(key) else {
            return Some(Undeclared::Space);
        };
        let fits = |object: Object| object.names().all(|name| is_declared_in(space, name));
        if !space.fields.is_empty() && !Object::parse(value).is_some_and(fits) {
            return Some(Undeclared::Field);
        }
    }
    None
}
