//! Sorts what executes in a block: for the application, settled already, or for the register.
//!
//! In: the transactions that execute. Out: the application's operations with their signers, and
//! where each transaction's outcome comes from. Holds: the ledger is not changed.
//! Elsewhere: the rules (`membership::register`), putting outcomes together (`finish`).

use std::sync::Arc;

use bytes::Bytes;

use super::Ledger;
use super::verdicts::Fresh;
use crate::blocks::{Outcome, Signers};
use crate::committee::Height;
use crate::membership::register::{Course, Draft, Drafted};

/// What the ledger itself answers of a block.
#[derive(Clone, Debug)]
pub(super) struct Own {
    /// Places among those that execute, ascending, with the outcome where it is settled; the
    /// register carries the others out.
    pub(super) places: Vec<(usize, Option<Outcome>)>,
    /// What those that are settled changed.
    pub(super) drafted: Option<Drafted>,
}

/// Sorts `fresh`, the transactions that execute at `height`, the block after the ledger's tip.
pub(super) fn sort(ledger: &Ledger, height: Height, fresh: &[Fresh]) -> (Vec<Bytes>, Signers, Own) {
    let mut draft = Draft::new(&ledger.register, height, &ledger.verifier);
    let mut operations = Vec::with_capacity(fresh.len());
    let mut signers = Vec::with_capacity(fresh.len());
    let mut places = Vec::new();
    for (place, fresh) in fresh.iter().enumerate() {
        match draft.take(&fresh.name.0, &fresh.operation) {
            Course::Application(operation, signer) => {
                operations.push(operation);
                signers.push(signer);
            }
            Course::Settled(outcome) => places.push((place, Some(outcome))),
            Course::Register => places.push((place, None)),
        }
    }
    let (signers, drafted) = (
        Signers::new(signers, Arc::clone(&ledger.voters)),
        draft.finish(),
    );
    (operations, signers, Own { places, drafted })
}
