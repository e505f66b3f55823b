//! Computes the answers to queries from their proofs. Nothing here sends a request.

pub(crate) mod file_kind;
pub(crate) mod page;
pub(crate) mod pages_file;
