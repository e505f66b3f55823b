//! Reads from the members or from an archive.

pub(crate) mod archive;
pub(crate) mod gaps;
pub(crate) mod proved;
pub(crate) mod reach;
pub(crate) mod reader;
pub(crate) mod source;
