//! Verifies the signatures of the busiest clients with precomputed tables.
//!
//! A table makes a verification about twice as fast. It takes 640 KiB, and building it costs as
//! much as twenty verifications. A key therefore gets one only after many valid signatures, and
//! only a few keys have one at a time. The verdict is the same with and without a table.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use consortium_crypto::{Check, PublicKey, UnpackedKeys};

/// The most clients that have a table.
const TABLES_MAX: usize = 16;
/// The number of valid signatures after which all counts start again. It bounds the counted keys.
const PERIOD_SIGNATURES: u32 = 4096;
/// A key needs this many valid signatures in one period to get a table, or to keep it. Building
/// tables can therefore add at most a sixth to the work of verification.
const FREQUENT: u32 = 128;
/// With more signatures than this at once, batch verification is faster than the tables.
pub(super) const SIGNATURES_MAX: usize = 16;

#[derive(Default)]
struct State {
    /// The number of valid signatures in this period, in total and by key.
    total: u32,
    counts: HashMap<PublicKey, u32>,
    tables: HashMap<PublicKey, Arc<UnpackedKeys>>,
}

/// The tables and the counts, which all threads share.
#[derive(Default)]
pub(super) struct FrequentSigners(Mutex<State>);

impl FrequentSigners {
    /// Returns whether the key has a table, and the signature is valid.
    pub(super) fn confirms(&self, check: &Check) -> bool {
        let table = self.state().tables.get(&check.key).cloned();
        table.is_some_and(|table| table.verdict(check) == Some(true))
    }

    /// Counts one valid signature for each of `keys`.
    pub(super) fn count(&self, keys: impl IntoIterator<Item = PublicKey>) {
        let state = &mut *self.state();
        for key in keys {
            let count = state.counts.entry(key).or_default();
            *count += 1;
            if *count == FREQUENT && state.tables.len() < TABLES_MAX {
                // The table is built on its first use, without this lock.
                let table = || Arc::new(UnpackedKeys::new([key]));
                state.tables.entry(key).or_insert_with(table);
            }
            state.total += 1;
            if state.total == PERIOD_SIGNATURES {
                let counts = std::mem::take(&mut state.counts);
                let is_frequent = |key: &PublicKey| counts.get(key) >= Some(&FREQUENT);
                state.tables.retain(|key, _| is_frequent(key));
                state.total = 0;
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use consortium_blocks::SignedGroup;
    use consortium_crypto::{Digest, SecretKey};

    use super::*;

    fn signed_by(number: u8) -> Check {
        let key = SecretKey::from_seed([number; 32]);
        SignedGroup::sign(&Digest::ZERO, &key, &[]).check(&Digest::ZERO)
    }

    #[test]
    fn a_key_has_a_table_only_while_it_signs_often() {
        let (signers, check) = (FrequentSigners::default(), signed_by(1));
        signers.count(repeat_n(check.key, FREQUENT as usize - 1));
        assert!(!signers.confirms(&check));
        signers.count([check.key]);
        assert!(signers.confirms(&check));
        let forged = Check {
            key: check.key,
            ..signed_by(2)
        };
        assert!(!signers.confirms(&forged));
        signers.count(repeat_n(signed_by(2).key, 2 * PERIOD_SIGNATURES as usize));
        assert!(!signers.confirms(&check));
    }

    #[test]
    fn the_number_of_tables_is_bounded() {
        let signers = FrequentSigners::default();
        for number in 0..30 {
            signers.count(repeat_n(PublicKey(Digest([number; 32])), FREQUENT as usize));
        }
        assert_eq!(signers.state().tables.len(), TABLES_MAX);
    }
}
