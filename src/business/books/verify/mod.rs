//! Verifies the books of an archive, and finds those that it lacks.

pub(crate) mod absent;
pub(crate) mod book;
