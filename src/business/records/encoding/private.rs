//! Finds the values under `_private/` in an encoded operation.
//!
//! A rejected operation stays in its block. From format 3, clients and members therefore refuse a
//! plain value there before it is ordered, and judge by the key alone, without trusting any state.

use bytes::Bytes;
use consortium_application::kv::check_error;
use consortium_application::{CheckError, kv};
use consortium_blocks::{Feature, LedgerRules};
use consortium_confidential::{Header, PRIVATE};

use super::erasable::sealed_epoch;
use super::operation::Operation;
use super::transaction::{Condition, Transaction};

/// Why an operation with a plain value under `_private/` is not accepted.
pub(crate) const PLAIN: &str =
    "a value under _private/ must be encrypted by its writer: use a client that has a reader's key";

fn is_private(key: &[u8]) -> bool {
    key.starts_with(PRIVATE.as_bytes())
}

/// Returns a key under `_private/` for which `operation` has a value or a condition on a value
/// that has neither the form of an envelope nor that of an envelope's stand-in.
pub fn plain_private_key(operation: &[u8]) -> Option<Bytes> {
    find(operation, is_plain).ok()?
}

/// Returns a key under `_private/` for which `operation` has any value.
pub fn private_key_with_value(operation: &[u8]) -> Option<Bytes> {
    find(operation, |_| true).ok()?
}

/// Returns whether `operation` must be signed by a reader's own client. A member that signed it
/// for a caller would see a secret, or would let the caller choose someone else's reading key.
pub fn needs_reader(rules: LedgerRules, operation: &[u8]) -> bool {
    match Operation::from_bytes(operation) {
        Ok(
            Operation::AnnounceReadingKey(_)
            | Operation::AnnounceSignedKey(..)
            | Operation::ChangeReaders(..),
        ) => true,
        Ok(Operation::CreateSpaceWith(space)) => space.confidential.is_some(),
        Ok(_) | Err(_) => {
            rules.has(Feature::ConfidentialSpaces) && private_key_with_value(operation).is_some()
        }
    }
}

fn is_plain(value: &[u8]) -> bool {
    sealed_epoch(value).is_none()
}

/// Returns the test for a plain value under `rules`. Format 3 accepts only envelopes.
pub(crate) fn is_plain_under(rules: LedgerRules) -> fn(&[u8]) -> bool {
    if rules.has(Feature::ErasableSecrets) {
        is_plain
    } else {
        |value| Header::read(value).is_err()
    }
}

/// Decodes `operation`, and returns its first key under `_private/` with a value that `is_wanted`.
pub(crate) fn find(
    operation: &[u8],
    is_wanted: fn(&[u8]) -> bool,
) -> Result<Option<Bytes>, CheckError> {
    if Operation::has_records_tag(operation) {
        let read = Operation::from_bytes(operation).map_err(check_error)?;
        let all = read.outline();
        Ok(all.and_then(|all| in_transaction(&all, is_wanted)))
    } else {
        let read = kv::Operation::from_bytes(operation).map_err(check_error)?;
        Ok(in_kv(&read, is_wanted))
    }
}

fn in_transaction(all: &Transaction, is_wanted: fn(&[u8]) -> bool) -> Option<Bytes> {
    let compared = all
        .conditions
        .iter()
        .map(|(key, condition)| match condition {
            Condition::Value(value) => (key, Some(value)),
            Condition::Absent | Condition::Version(_) => (key, None),
        });
    let written = all.changes.iter().map(|(key, new)| (key, new.as_ref()));

    let mut values = compared.chain(written);
    let (key, _) = values
        .find(|(key, value)| is_private(key) && value.is_some_and(|value| is_wanted(value)))?;
    Some(key.clone())
}

fn in_kv(operation: &kv::Operation<'_>, is_wanted: fn(&[u8]) -> bool) -> Option<Bytes> {
    let (key, values) = match *operation {
        kv::Operation::Put { key, value } => (key, [Some(value), None]),
        kv::Operation::CompareAndSet { key, old, new } => (key, [Some(new), old]),
        kv::Operation::Get { .. } | kv::Operation::Delete { .. } | kv::Operation::Raw { .. } => {
            return None;
        }
    };

    let is_found = is_private(key) && values.into_iter().flatten().any(is_wanted);
    is_found.then(|| Bytes::copy_from_slice(key))
}
