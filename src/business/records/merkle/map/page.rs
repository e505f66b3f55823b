//! The layout of a page, which holds the entries of one leaf.
//!
//! The four bits of a path that follow the leaf's position select one of 16 *buckets*. The page
//! stores their hashes, so that a change hashes only the entries of its own bucket.
//!
//! ```text
//! ends       for each bucket, the number of entries up to its end (u8)
//! hashes     the hash of each bucket, or zeros if it is empty
//! entries    the path and the value's digest of each entry, in path order
//! ```

use std::sync::Arc;

use consortium_crypto::Digest;
use consortium_lanes::Region;

use super::Entry;

pub(super) const BUCKET_BITS: u8 = 4;
pub(super) const BUCKETS: usize = 1 << BUCKET_BITS;
const HEADER_BYTES: usize = BUCKETS * (1 + 32);

/// Two blocks of the page file. With one, the trie would need twice as much memory.
pub(super) const PAGE_BYTES_MAX: usize = 8 << 10;
pub(super) const ENTRIES_MAX: usize = (PAGE_BYTES_MAX - HEADER_BYTES) / size_of::<Entry>();

/// Returns the bucket of `path` in a leaf at `depth`. The path has enough bits left, because the
/// leaf's parent once had more than [`ENTRIES_MAX`] different paths.
pub(super) fn bucket_of(path: &[u8; 32], depth: u8) -> usize {
    let index = usize::from(depth / 8);
    let next = path.get(index + 1).copied().unwrap_or(0);
    let bits = u16::from_be_bytes([path[index], next]) << (depth % 8);
    usize::from(bits >> (16 - BUCKET_BITS))
}

/// Divides the sorted entries of a leaf at `depth` into its buckets.
pub(super) fn by_bucket(mut entries: &[Entry], depth: u8) -> [&[Entry]; BUCKETS] {
    std::array::from_fn(|bucket| {
        let count = entries.partition_point(|[path, _]| bucket_of(path, depth) == bucket);
        let (own, later) = entries.split_at(count);
        entries = later;
        own
    })
}

/// An encoded page. The store verifies the checksum of what it reads, so the layout is trusted.
#[derive(Clone, Debug)]
pub(super) struct Page(pub(super) Arc<[u8]>);

impl Page {
    pub(super) fn new(entries: &[Entry], hashes: &[Digest; BUCKETS], depth: u8) -> Self {
        assert!(entries.len() <= ENTRIES_MAX);

        let mut bytes = Vec::with_capacity(HEADER_BYTES + size_of_val(entries));
        let mut end = 0;
        for bucket in by_bucket(entries, depth) {
            end += bucket.len() as u8;
            bytes.push(end);
        }
        for hash in hashes {
            bytes.extend_from_slice(&hash.0);
        }
        bytes.extend_from_slice(entries.as_flattened().as_flattened());

        Self(bytes.into())
    }

    pub(super) fn hashes(&self) -> [&[u8; 32]; BUCKETS] {
        let (hashes, _) = self.0[BUCKETS..HEADER_BYTES].as_chunks();
        std::array::from_fn(|bucket| &hashes[bucket])
    }

    pub(super) fn entries(&self) -> &[Entry] {
        self.0[HEADER_BYTES..].as_chunks().0.as_chunks().0
    }

    pub(super) fn bucket(&self, bucket: usize) -> &[Entry] {
        let start = if bucket == 0 { 0 } else { self.0[bucket - 1] };
        &self.entries()[usize::from(start)..usize::from(self.0[bucket])]
    }

    pub(super) fn prefetch_header(&self) {
        Region::of(&self.0[..HEADER_BYTES]).with_counts().prefetch();
    }
}
