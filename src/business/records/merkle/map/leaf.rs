//! A leaf of the trie, which consists of a page and the changes since that page was written.

use std::sync::Arc;

use consortium_application::map::trie::{self, Edit, prefix};
use consortium_crypto::Digest;

use super::cache::{MapCache, PageCell};
use super::hashing::joined_hash;
use super::page::{BUCKET_BITS, BUCKETS, Page, bucket_of};
use super::{ABSENT, Entry, take_step};

/// The maximum number of pending changes in a leaf. A change then writes a ninth of a page on
/// average, and the pending ones take about five bytes of memory for each key of the map.
pub(super) const PENDING_MAX: usize = 8;

/// A change that is not in its leaf's page yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Pending {
    pub(super) path: Digest,
    /// The digest of the value, or [`ABSENT`] if the key has been removed.
    pub(super) digest: Digest,
    /// The hash of the key's bucket after the change.
    pub(super) bucket_hash: Digest,
}

pub(super) struct Leaf {
    pub(super) depth: u8,
    pub(super) cell: Arc<PageCell>,
    /// The last change of each changed key, oldest first.
    pub(super) pending: Box<[Pending]>,
}

impl Leaf {
    /// Creates a leaf with a new page, from sorted entries and the hashes of their buckets.
    pub(super) fn of_entries(
        entries: &[Entry],
        hashes: &[Digest; BUCKETS],
        depth: u8,
        cache: &MapCache,
    ) -> Arc<Self> {
        Arc::new(Self {
            depth,
            cell: cache.add(Page::new(entries, hashes, depth)),
            pending: Box::default(),
        })
    }

    /// Returns a leaf with the same page in which `edits` are pending too, unless that would be too
    /// many. `hash_of` returns the new hash of a bucket.
    pub(super) fn with_pending(
        &self,
        edits: &[&Edit<'_>],
        hash_of: impl Fn(usize) -> Digest,
    ) -> Option<Arc<Self>> {
        let is_kept = |change: &&Pending| edits.iter().all(|edit| edit.path != change.path);
        let kept = self.pending.iter().filter(is_kept);
        let count = kept.clone().count() + edits.len();
        if count > PENDING_MAX {
            return None;
        }

        let mut pending = Vec::with_capacity(count);
        pending.extend(kept);
        pending.extend(edits.iter().map(|edit| Pending {
            path: edit.path,
            digest: edit.digest.unwrap_or(ABSENT),
            bucket_hash: hash_of(bucket_of(&edit.path.0, self.depth)),
        }));

        Some(Arc::new(Self {
            depth: self.depth,
            cell: Arc::clone(&self.cell),
            pending: pending.into(),
        }))
    }

    /// Reads the page if necessary, without adding it to the cache.
    pub(super) fn open(&self) -> OpenLeaf<'_> {
        OpenLeaf {
            leaf: self,
            page: self.cell.read(),
        }
    }
}

/// A leaf whose page is at hand. Its methods take the pending changes into account.
pub(super) struct OpenLeaf<'a> {
    pub(super) leaf: &'a Leaf,
    pub(super) page: Page,
}

impl OpenLeaf<'_> {
    /// Returns the hashes of the buckets.
    pub(super) fn hashes(&self) -> [&[u8; 32]; BUCKETS] {
        let mut hashes = self.page.hashes();
        for change in &self.leaf.pending {
            hashes[bucket_of(&change.path.0, self.leaf.depth)] = &change.bucket_hash.0;
        }
        hashes
    }

    /// Replaces `entries` with those of one bucket.
    pub(super) fn read_bucket(&self, bucket: usize, entries: &mut Vec<Entry>) {
        self.page.bucket(bucket).clone_into(entries);
        for change in &self.leaf.pending {
            if bucket_of(&change.path.0, self.leaf.depth) == bucket {
                set(entries, &change.path, change.digest);
            }
        }
    }

    /// Appends all entries to `entries`, whose paths must be lower.
    pub(super) fn append_to(&self, entries: &mut Vec<Entry>) {
        entries.extend_from_slice(self.page.entries());
        for change in &self.leaf.pending {
            set(entries, &change.path, change.digest);
        }
    }

    /// Adds the last steps of the proof for `path`, and returns the entry to which they lead.
    pub(super) fn prove(&self, path: &Digest, steps: &mut Vec<(u8, Digest)>) -> Entry {
        // In this complete binary tree, the node at index `i` has the children `2i` and `2i + 1`.
        let bit_of = |index: usize| self.leaf.depth + index.ilog2() as u8;
        let mut tree = [ABSENT; 2 * BUCKETS];
        tree[BUCKETS..].copy_from_slice(&self.hashes().map(|hash| Digest(*hash)));
        for index in (2..BUCKETS).rev() {
            tree[index] = joined_hash(bit_of(index), [tree[2 * index], tree[2 * index + 1]]);
        }

        let mut index = 1;
        for _ in 0..BUCKET_BITS {
            let hashes = [tree[2 * index], tree[2 * index + 1]];
            index = 2 * index + take_step(path, bit_of(index), hashes, steps);
        }

        let mut entries = Vec::new();
        self.read_bucket(index - BUCKETS, &mut entries);
        let entries = entries.iter().map(|[path, digest]| trie::Entry {
            path,
            digest,
            key: &[],
            value: &[],
        });
        let found = trie::prove(&Vec::from_iter(entries), path, steps);
        [*found.path, *found.digest]
    }
}

/// Sets or removes one of the sorted `entries`, and returns by how much their number has changed.
pub(super) fn set(entries: &mut Vec<Entry>, path: &Digest, digest: Digest) -> i64 {
    let found = entries.binary_search_by(|[other, _]| {
        let by_prefix = prefix(&Digest(*other)).cmp(&prefix(path));
        by_prefix.then_with(|| other.cmp(&path.0))
    });

    match (found, digest) {
        (Err(_), ABSENT) => 0,
        (Ok(index), ABSENT) => {
            entries.remove(index);
            -1
        }
        (Ok(index), _) => {
            entries[index] = [path.0, digest.0];
            0
        }
        (Err(index), _) => {
            entries.insert(index, [path.0, digest.0]);
            1
        }
    }
}
