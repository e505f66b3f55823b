//! Opens the keyring of a reader of confidential spaces, and explains the state of those spaces.

pub(crate) mod accept;
pub(crate) mod advice;
pub(crate) mod blocked;
pub(crate) mod repair;
