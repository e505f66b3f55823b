//! Reads files of business rules, and warns about their effects.

pub(crate) mod file;
pub(crate) mod frozen;
pub(crate) mod warnings;
