//! Checks and salts the operations of `records`, before the engine's client signs them.
//!
//! `client` defines the client and its state, to which the other modules add their steps. Every
//! operation passes `guard`, and `salting` replaces its forgettable values.

pub(crate) mod agreements;
pub(crate) mod client;
pub(crate) mod dry_run;
pub(crate) mod failed_key;
pub(crate) mod forgettable;
pub(crate) mod guard;
pub(crate) mod plain;
pub(crate) mod rule_warnings;
pub(crate) mod salting;
pub(crate) mod uploads;
