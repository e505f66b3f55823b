//! The two Merkle trees of `records`, whose leaves are kept in the pages of a store.

pub(crate) mod map;
pub(crate) mod saving;
pub(crate) mod tree;
#[cfg_attr(not(feature = "workers"), path = "no_workers.rs")]
pub(crate) mod workers;

use consortium_application::Store;

/// The approximate total size of the pages that stay in memory, unless the store asks for another.
/// Tests use a small size, so that their few pages are evicted too.
const CACHE_BYTES: usize = if cfg!(test) { 20 << 10 } else { 128 << 20 };

/// How `records` divides [`Store::cache_bytes`] between its two Merkle trees.
pub(crate) struct CacheShares {
    pub(crate) map_bytes: usize,
    pub(crate) tree_bytes: usize,
}

impl CacheShares {
    /// The map gets a quarter, which is about its part of a state with short values.
    pub(crate) fn of(store: &dyn Store) -> Self {
        let bytes = store.cache_bytes().unwrap_or(CACHE_BYTES);
        Self {
            map_bytes: bytes / 4,
            tree_bytes: bytes - bytes / 4,
        }
    }
}
