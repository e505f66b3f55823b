//! The entries that count the erasures of a key, on a ledger whose rulebook has edition 2.
//!
//! Each erasure gives such an entry a new version. A write states the erasures that its author
//! knows with an ordinary condition on that version, so every client can sign it, and every
//! verifier can prove the count.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_crypto::sha256;

use super::transaction::{Condition, Transaction};

/// No operation can write a key that begins with this, because it has no further slash.
const START: &str = "_tables/erased,";

/// Returns the key whose version counts the erasures of `stored_key`, or of its private fields.
pub fn erasure_count_key(stored_key: &[u8]) -> Bytes {
    format!("{START}{}", sha256(&[stored_key])).into()
}

/// Returns whether `key` counts erasures.
pub fn is_erasure_count(key: &[u8]) -> bool {
    key.starts_with(START.as_bytes())
}

/// Returns the counts that the conditions of `transaction` state, by [`erasure_count_key`].
pub fn stated_erasures(transaction: &Transaction) -> BTreeMap<Bytes, u64> {
    let mut stated = BTreeMap::new();
    for (key, condition) in &transaction.conditions {
        if let Condition::Version(count) = condition
            && is_erasure_count(key)
        {
            stated.insert(key.clone(), *count);
        }
    }
    stated
}
