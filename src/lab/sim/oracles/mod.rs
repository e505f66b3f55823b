//! The oracles, which check the properties that must hold in every simulation run.

pub(super) mod choices;
mod copies;
pub(super) mod decisions;
pub(super) mod leader_loss;
pub(super) mod ledger;
pub(super) mod promises;
mod snapshots;
pub(super) mod views;
