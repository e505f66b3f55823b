//! Reads queries, closed keys and forgettable values from the members.
//!
//! `records` fetches the pages of a query with their proofs, which are checked in `verify`.

pub(crate) mod closed;
pub(crate) mod forgettable;
pub(crate) mod records;
pub(crate) mod replaced_key;
pub(crate) mod shared_queries;
pub(crate) mod withheld;
