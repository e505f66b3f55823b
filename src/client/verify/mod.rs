//! Verifies what the members say against the client's root of trust.
//!
//! `trust_root` checks certificates and proofs, and `known_views` extends that trust from the
//! genesis file to later committees. `attestations` decides whether a read is current. Nothing here
//! sends a request.

pub(crate) mod attestations;
pub(crate) mod checked;
pub mod event_check;
pub(crate) mod known_views;
pub(crate) mod neighbours;
pub(crate) mod proof_file;
pub(crate) mod trust_root;
pub(crate) mod view_file;
