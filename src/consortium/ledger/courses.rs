//! Routes each executing transaction to the application or to the ledger's own membership register.
//!
//! The rules are in `membership::register`. Some of the ledger's own operations are evaluated at
//! once, on a draft of the register, and the rest when the block is finished. The ledger itself
//! does not change here.

use std::sync::Arc;

use bytes::Bytes;

use super::Ledger;
use super::verdicts::Fresh;
use crate::blocks::{Outcome, Signers};
use crate::committee::Height;
use crate::membership::register::{Course, Draft, Drafted};

/// The transactions of a block that the ledger handles itself.
#[derive(Clone, Debug)]
pub(super) struct Own {
    /// The indexes of these transactions among the block's executing transactions, in ascending
    /// order. Each index comes with the outcome, if that is already known. The membership register
    /// executes the remaining transactions when the block is finished.
    pub(super) places: Vec<(usize, Option<Outcome>)>,
    /// The changes to the register made by the transactions whose outcome is known.
    pub(super) drafted: Option<Drafted>,
}

/// Splits `fresh`, the transactions that execute at `height`, into two sets. Returns the
/// application's operations, their signers, and the operations that the ledger handles itself.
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
