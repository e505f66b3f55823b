//! A cache that lets `Map::get` return `&Bytes`. The map's nodes are behind a lock and pack several
//! values into one allocation, so they have no `Bytes` that a caller could borrow.
//!
//! Each value enters the cache on first use. Entries are never changed or removed, so the
//! cache can be filled through a shared reference. Any change to the map discards the whole cache.

use std::sync::OnceLock;

use bytes::Bytes;
use consortium_crypto::Digest;

/// An append-only trie in which each level consumes two bits of a key's digest.
#[derive(Debug, Default)]
pub(super) struct ValueCache(OnceLock<Box<Entry>>);

#[derive(Debug)]
struct Entry {
    path: Digest,
    value: Bytes,
    below: [ValueCache; 4],
}

/// A clone starts with an empty cache.
impl Clone for ValueCache {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl ValueCache {
    /// Returns the value cached under the key digest `path`. On a miss, it calls `value`.
    pub(super) fn get(&self, path: &Digest, value: impl Fn() -> Bytes) -> &Bytes {
        let turns = path
            .0
            .iter()
            .flat_map(|byte| [6, 4, 2, 0].map(|right| byte >> right & 3));

        let mut cache = self;
        for turn in turns {
            let entry = cache.0.get_or_init(|| {
                Box::new(Entry {
                    path: *path,
                    value: value(),
                    below: Default::default(),
                })
            });
            if entry.path == *path {
                return &entry.value;
            }
            cache = &entry.below[usize::from(turn)];
        }

        unreachable!("two different digests must differ in some bit")
    }
}
