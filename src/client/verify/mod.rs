//! Verifies what the members say against the client's root of trust.
//!
//! `trust_root` checks certificates and proofs. `views` and `known_views` extend that trust from
//! the genesis file to later committees.

pub(crate) mod checked;
#[doc(hidden)]
pub mod event_check;
pub(crate) mod known_views;
pub(crate) mod proof_file;
pub(crate) mod trust_root;
pub(crate) mod view_file;
