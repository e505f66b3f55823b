//! Reads values, queries, proofs and events from the members.
//!
//! `certified` and `records` fetch answers with their proofs, and `freshness` makes a read
//! current. `tail` follows the events. The proofs themselves are checked in `verify`.

pub(crate) mod certified;
pub(crate) mod closed;
pub(crate) mod event_verifier;
pub(crate) mod forgettable;
pub mod freshness;
pub(crate) mod prover;
pub(crate) mod records;
pub(crate) mod replaced_key;
pub(crate) mod shared_queries;
pub(crate) mod tail;
pub(crate) mod withheld;
pub(crate) mod witnesses;
