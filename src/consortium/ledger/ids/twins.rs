//! Refuses a write that may be a retry of what another key with the same name has executed.
//!
//! The ledger cannot compare the ids of two keys (see `names`), but it can compare their
//! operations. From format 6, it remembers each successful write with an id under its signer's
//! name. A later transaction has a *twin* if another key of its name has executed the same
//! operation. It is then a retry or a second write, and only someone who knows the id can tell.
//!
//! The ledger refuses such a transaction without using up its id. Its signer looks the id up under
//! the earlier keys, and if it is new, *confirms* the write by signing it again with an expiry that
//! is one block earlier. The sequence number and the operation stay the same, so that clients of
//! every release recognise the confirmed write as an attempt with that id.
//!
//! Named writes stay in memory, and so for only a day. After that, only the signer's lookup finds
//! the first attempt. From format 7, a table that has many of them remembers only that a key has
//! written, once in each chunk. Every write of the name's next key then has a twin, which costs its
//! signer a confirmation but lets no retry through.
//!
//! Invariants:
//! - Two keys of one name do not both succeed with one marked operation while it is promised.
//!   Tested by `from_format_6_no_change_of_keys_lets_a_retry_execute_again`.
//! - A confirmed write is remembered like a marked one. Tested by
//!   `a_confirmed_write_executes_once_and_keeps_its_id`.
//! - A twin outlives the transactions that it has refused, and so their confirmations. Tested by
//!   `a_refused_retry_expires_before_its_twin_is_forgotten`.

use consortium_blocks::{Feature, Signer, Transaction};
use consortium_crypto::{Digest, PublicKey};
use consortium_membership::register::is_own;

use super::chunk::{IdChunk, NamedWrite};
use super::names::full_name;
use super::room::small_limit;
use super::{ReplacedKeys, grace_blocks, id_step_blocks, is_marked};
use crate::ledger::Ledger;

/// The meaning of a lone transaction's expiry, if its sequence number is new.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) enum IdUse {
    /// It has no id.
    Without,
    /// It has an id, which must be remembered.
    New,
    /// It has an id and a twin, and must not execute.
    PossibleRetry,
}

impl Ledger {
    /// Classifies a `transaction` that `key` has signed alone, for the next block.
    pub(in crate::ledger) fn id_use(
        &self,
        key: &PublicKey,
        transaction: &Transaction,
        replaced: &mut ReplacedKeys,
    ) -> IdUse {
        if self.is_confirmation(key, transaction) {
            return IdUse::New;
        }
        if !is_marked(transaction, &self.parameters) {
            return IdUse::Without;
        }
        let Some(chunk) = self.chunk_of_twin(key, transaction) else {
            return IdUse::New;
        };

        // A transaction that outlives the grace period was signed after the promised time.
        let grace_blocks = grace_blocks(&self.parameters);
        let earliest_due = transaction.expiry.minus(grace_blocks);
        let is_late = chunk.due.is_some_and(|due| due < earliest_due);

        // A replaced key is rejected later, with a code that says what to do.
        if is_late || replaced.contains(self, key) {
            return IdUse::New;
        }
        IdUse::PossibleRetry
    }

    /// Writes without an id can have a confirmation's expiry too, so it counts only with a twin.
    fn is_confirmation(&self, key: &PublicKey, transaction: &Transaction) -> bool {
        let step = id_step_blocks(&self.parameters);
        transaction.expiry.0 % step == step - 1
            && step > 1
            && !is_own(&transaction.operation)
            && self.chunk_of_twin(key, transaction).is_some()
    }

    fn chunk_of_twin(&self, key: &PublicKey, transaction: &Transaction) -> Option<&IdChunk> {
        let owner = self.id_owner(key)?;
        let write = NamedWrite::new(&owner, key, &transaction.digest());
        let same = self.ids.agreed.chunk_of_twin(write);
        if !self.rules_in_effect().has(Feature::ManyIds) {
            return same;
        }

        let any = NamedWrite::of_any_operation(&owner, key);
        let chunks = same.into_iter().chain(self.ids.agreed.chunk_of_twin(any));
        chunks.max_by_key(|chunk| chunk.number)
    }

    /// Returns what is remembered under `owner` if `key` succeeds with `operation` and an id.
    pub(in crate::ledger) fn named_write(
        &self,
        owner: &str,
        key: &PublicKey,
        operation: &Digest,
    ) -> NamedWrite {
        let is_crowded = self.ids.agreed.writes() >= small_limit(&self.parameters);
        if is_crowded && self.rules_in_effect().has(Feature::ManyIds) {
            return NamedWrite::of_any_operation(owner, key);
        }
        NamedWrite::new(owner, key, operation)
    }

    /// Returns whether `key` has become `signer` within the block that is beginning, so that its
    /// twins were not sought under that name.
    pub(in crate::ledger) fn is_newly_named(&self, key: &PublicKey, signer: &Signer) -> bool {
        if !self.rules_in_effect().has(Feature::NamedIds) {
            return false;
        }

        let name = signer.name();
        name.is_some() && name != self.id_owner(key)
    }

    /// Returns the name to which the ids of `key` belong. That is its present name or else its last
    /// one, because a key may go on writing after a revocation or a restore.
    pub(in crate::ledger) fn id_owner(&self, key: &PublicKey) -> Option<String> {
        if !self.rules_in_effect().has(Feature::NamedIds) {
            return None;
        }
        if let Some(named) = self.register.current_name(key) {
            return named.signer.name();
        }
        if let Some((signer, _)) = self.register.lost_name(key) {
            return signer.name();
        }

        let mut inherited = self.inherited_keys();
        let last = inherited.rfind(|inherited| inherited.key == *key)?;
        Some(full_name((&last.member, last.client.as_deref())))
    }
}
