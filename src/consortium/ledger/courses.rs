//! Routes each transaction of a block either to the application or to the ledger's own membership
//! state (the *register*).
//!
//! The rules for membership operations are in `membership::register`. Some of these operations are
//! evaluated immediately, on a temporary copy of the register. The others are evaluated when the
//! block is finished. Nothing in this module modifies the ledger.

use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::{Outcome, Signers};
use consortium_committee::Height;
use consortium_membership::register::{Course, Draft, Drafted, LimitRefusal, Register};

use super::Ledger;
use super::ids::ReplacedKeys;
use super::verdicts::Fresh;

/// The transactions of a block that the ledger handles itself.
#[derive(Clone, Debug)]
pub(super) struct Own {
    /// For each transaction that the ledger handles itself, its index among the block's executing
    /// transactions and its outcome. The list is sorted by index. An outcome of `None` means that
    /// the transaction has not run yet. It will run against the membership state when the block is
    /// finished.
    pub(super) places: Vec<(usize, Option<Outcome>)>,
    /// The membership state in which the block began, if ballots expired at its start.
    pub(super) expired: Option<Arc<Register>>,
    /// The uncommitted changes to the membership state, made by the transactions that have already
    /// been evaluated.
    pub(super) drafted: Option<Drafted>,
}

/// Splits `fresh`, the transactions that execute at `height`, into two sets. Returns the
/// application's operations, their signers, and the operations that the ledger handles itself.
pub(super) fn sort(
    ledger: &Ledger,
    height: Height,
    time_us: u64,
    fresh: &[Fresh],
) -> (Vec<Bytes>, Signers, Own) {
    let previous_us = ledger.tip().timestamp_us;
    let expired = ledger.register.before_block(height, previous_us, time_us);
    let expired = expired.map(Arc::new);
    let register = expired.as_ref().unwrap_or(&ledger.register);
    let mut draft = Draft::new(register, height, &ledger.verifier);

    let mut operations = Vec::with_capacity(fresh.len());
    let mut signers = Vec::with_capacity(fresh.len());
    let mut places = Vec::new();
    let mut replaced = ReplacedKeys::default();
    for (place, fresh) in fresh.iter().enumerate() {
        let key = &fresh.name.0;
        match draft.take(key, &fresh.operation) {
            // The key's replacement may already have executed the same id.
            Course::Application(..)
                if fresh.id_account.is_some() && replaced.contains(ledger, key) =>
            {
                places.push((place, Some(LimitRefusal::Replaced.with(Bytes::new()))));
            }
            // The next block can compare it with everything that the name has written.
            Course::Application(_, signer)
                if fresh.id_account.is_some() && ledger.is_newly_named(key, &signer) =>
            {
                places.push((place, Some(Outcome::postponed())));
            }
            Course::Application(operation, signer) => {
                operations.push(operation);
                signers.push(signer);
            }
            Course::Settled(outcome) => places.push((place, Some(outcome))),
            Course::Register => places.push((place, None)),
        }
    }

    let signers = Signers::new(signers, Arc::clone(&ledger.voters))
        .under(ledger.register.rules_in_effect())
        .founded_with(&ledger.parameters)
        .with_newcomers(Arc::clone(&ledger.newcomers))
        .with_partners(ledger.register.sponsors())
        .with_shares(Arc::clone(&ledger.shares))
        .with_limits(Arc::clone(&ledger.limits))
        .with_names(ledger.register.name_lookup());
    let drafted = draft.finish();
    let own = Own {
        places,
        expired,
        drafted,
    };
    (operations, signers, own)
}
