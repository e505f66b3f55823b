//! The keys that are reserved for shared tables.

use consortium_confidential::PRIVATE;

use super::rows::first_segment;

/// The prefix of all keys of shared tables.
pub const TABLES: &str = "_tables/";

pub(crate) fn is_reserved(key: &[u8]) -> bool {
    key.starts_with(TABLES.as_bytes())
}

/// Returns whether `key` lies under `_private/MEMBER/_tables/`, where a member shares tables with
/// some readers only. From format 3, such keys are written like those under [`TABLES`].
pub(crate) fn is_private_table(key: &[u8]) -> bool {
    let rest = key.strip_prefix(PRIVATE.as_bytes()).unwrap_or_default();
    first_segment(rest).is_some_and(|member| is_reserved(&rest[member.len() + 1..]))
}
