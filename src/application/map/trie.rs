//! The edits and hashes of the trie, for an application that stores it in a layout of its own and
//! needs the same roots and proofs as a [`Map`](super::Map).

use consortium_crypto::Digest;

pub use super::bucket::{Entry, prove};
pub use super::hash::{branch_hash, empty_hash, key_path, prefix, side};
use super::hash::{key_paths, value_digests};
pub use super::jobs::{Hash, Hashes};

/// A change to one key, with its digests.
#[derive(Clone, Debug)]
pub struct Edit<'a> {
    /// The digest of the key.
    pub path: Digest,
    /// The digest of the new value, or `None` if the key is removed.
    pub digest: Option<Digest>,
    /// The key.
    pub key: &'a [u8],
    /// The new value, which is empty if the key is removed.
    pub value: &'a [u8],
}

impl<'a> Edit<'a> {
    /// Returns the edits that set each key to its value, or remove it if the value is `None`.
    pub fn all<K: AsRef<[u8]>, V: AsRef<[u8]>>(changes: &'a [(K, Option<V>)]) -> Vec<Self> {
        let paths = key_paths(changes.iter().map(|(key, _)| key.as_ref()));
        let values = changes.iter().flat_map(|(_, value)| value);
        let mut digests = value_digests(values.map(V::as_ref)).into_iter();

        let edits = changes.iter().zip(paths).map(|((key, value), path)| Self {
            path,
            digest: value.as_ref().and_then(|_| digests.next()),
            key: key.as_ref(),
            value: value.as_ref().map_or(&[], V::as_ref),
        });
        edits.collect()
    }
}

/// Returns the last edit of each key, sorted by path.
pub fn last_edits<'a>(edits: impl Iterator<Item = &'a Edit<'a>>) -> Vec<&'a Edit<'a>> {
    let mut sorted: Vec<(u32, &Edit<'_>)> = edits.map(|edit| (prefix(&edit.path), edit)).collect();
    // The sort must be stable, so that the last edit of a key stays last.
    sorted.sort_by(|(one_prefix, one), (other_prefix, other)| {
        one_prefix
            .cmp(other_prefix)
            .then_with(|| one.path.cmp(&other.path))
    });

    let same_keys = sorted.chunk_by(|(one_prefix, one), (next_prefix, next)| {
        one_prefix == next_prefix && one.path == next.path
    });
    same_keys
        .filter_map(|edits| Some(edits.last()?.1))
        .collect()
}
