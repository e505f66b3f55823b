//! Reads values, proofs and events from the members.
//!
//! `certified` fetches values with their proofs, and `freshness` makes a read current. `tail`
//! follows the events. The proofs themselves are checked in `verify`.

pub(crate) mod certified;
pub(crate) mod event_verifier;
pub mod freshness;
pub(crate) mod prover;
pub(crate) mod tail;
pub(crate) mod withheld;
pub(crate) mod witnesses;
