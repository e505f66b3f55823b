//! Reads from the members or from an archive.

pub mod archive;
pub mod partial;
pub mod proved;
pub mod reach;
