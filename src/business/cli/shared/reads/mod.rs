//! Reads records from the members or from an archive.

pub(crate) mod gaps;
pub(crate) mod reader;
pub(crate) mod source;
