//! The oracles, which check the properties that must hold in every simulation run.

mod copies;
pub(super) mod leader_loss;
pub(super) mod ledger;
pub(super) mod promises;
mod snapshots;
pub(super) mod views;
