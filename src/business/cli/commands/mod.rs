//! One module for each command of the business ledger, or for its part in one of the engine's. No
//! module here imports another, so whatever two of them need belongs in `shared`.

pub(crate) mod agreements;
#[cfg(feature = "lab")]
pub(crate) mod bench;
pub(crate) mod books;
pub(crate) mod client;
pub(crate) mod confidential;
pub(crate) mod deliver;
pub(crate) mod desk;
pub(crate) mod example;
pub(crate) mod file;
pub(crate) mod get;
pub(crate) mod import;
mod member;
pub(crate) mod records;
pub(crate) mod rulebook;
pub(crate) mod rules;
pub(crate) mod submit;
pub(crate) mod tables;
pub(crate) mod tail;
pub(crate) mod verify;
