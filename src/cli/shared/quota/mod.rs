//! Reads and formats the accounts' use of the shared resources.

pub(crate) mod share_effects;
