//! Reads from an immutable state, and their proofs.

pub(super) mod admission;
mod anchor;
mod answer;
mod answer_terms;
pub mod catalog;
pub mod closed;
pub mod envelopes;
mod forgettable;
pub(super) mod language;
pub(super) mod open_rulebooks;
pub(super) mod owner_requests;
pub(super) mod proof;
mod scan;
mod slips;
mod values;
mod versions;
pub mod wanted;
mod written;
