//! Reads from an immutable state, and their proofs.

mod answer;
mod answer_terms;
pub mod catalog;
pub mod closed;
pub(super) mod early_writes;
pub mod envelopes;
pub(super) mod open_rulebooks;
pub(super) mod owner_requests;
pub(super) mod proof;
mod scan;
pub(super) mod slips;
pub mod wanted;
