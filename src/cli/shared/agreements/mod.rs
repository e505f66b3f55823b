//! Proposes and reads agreements, for the `agreement` and `file` commands.

pub(crate) mod prospects;
pub(crate) mod show;
