//! Reads the membership, and finds the members on whose behalf a command acts.

pub(crate) mod application_ballot;
pub(crate) mod lookup;
pub(crate) mod small;
pub(crate) mod submit_operation;
