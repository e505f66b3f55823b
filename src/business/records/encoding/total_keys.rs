//! The start and the lengths of the keys that all kinds of total share.

/// The start of every key that belongs to a total. No operation can write such a key.
pub const TOTALS: &str = "_tables/total,";

/// The length of the digest prefix that identifies a definition.
pub(super) const ID_BYTES: usize = 16;
/// The length of the prefix of one total.
pub(crate) const TOTAL_PREFIX_BYTES: usize = TOTALS.len() + 2 * ID_BYTES + 1;
/// The longest group whose total still has a valid key.
pub(super) const GROUP_BYTES_MAX: usize =
    consortium_application::kv::KEY_BYTES_MAX - TOTAL_PREFIX_BYTES;
