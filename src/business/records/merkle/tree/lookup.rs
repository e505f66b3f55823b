//! Finds the leaf in which a key belongs, for one key or for many at once.

use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_lanes::Region;
use smallvec::SmallVec;

use super::node::{Leaf, Node};
use super::{Cache, LEAF_BYTES_MAX, Tree};
use crate::merkle::workers;

/// The number of inner levels that have too many nodes for the processor's cache in a large tree.
const COLD_LEVELS: u8 = 2;

/// The number of lookups that advance in step, so that their cache misses overlap.
const KEYS_AT_ONCE: usize = 32;

/// The leaf in which a key belongs. It is the same on every member, wherever the leaf is kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub(crate) hash: Digest,
    pub(crate) bytes: u64,
    /// Whether the leaf is oversized.
    pub(crate) is_long: bool,
    /// Whether the leaf is oversized and its only row has this key.
    pub(crate) is_long_row: bool,
}

/// The result of looking for a key, before its leaf is read.
pub(crate) struct Found<'a> {
    /// The leaf, or `None` if it has been dropped.
    pub(super) leaf: Option<&'a Arc<Leaf>>,
    key: &'a [u8],
}

impl Found<'_> {
    /// Describes the leaf without reading it.
    pub(crate) fn place(&self) -> Place {
        let leaf = self.leaf.expect("a dropped row must not be accessed");
        Place {
            hash: leaf.hash,
            bytes: leaf.bytes.into(),
            is_long: leaf.is_long(),
            is_long_row: leaf.long_key().as_deref() == Some(self.key),
        }
    }

    /// Returns the row's body, and keeps its leaf in `cache` for the change that usually follows.
    pub(crate) fn load(&self, cache: &mut Cache) -> Option<Bytes> {
        cache.load(self.leaf_to_read()?, self.key)
    }

    /// Returns the leaf, unless it is known not to contain the key.
    fn leaf_to_read(&self) -> Option<&Arc<Leaf>> {
        self.leaf
            .filter(|leaf| leaf.long_key().is_none_or(|only| *only == *self.key))
    }
}

/// The leaf of a key, found in advance. It is valid only until the tree changes.
#[derive(Debug)]
pub(crate) struct Located {
    /// The leaf, or `None` if it has been dropped.
    leaf: Option<Arc<Leaf>>,
    /// The memory of its page, or `None` if that was only on disk.
    page: Option<Region>,
}

impl Located {
    /// Returns the same as [`Tree::find`] for the `key` that was located.
    pub(crate) fn found<'a>(&'a self, key: &'a [u8]) -> Found<'a> {
        let leaf = self.leaf.as_ref();
        Found { leaf, key }
    }

    /// Returns whether the leaf is neither dropped nor oversized.
    pub(crate) fn is_ordinary(&self) -> bool {
        self.leaf.as_ref().is_some_and(|leaf| !leaf.is_long())
    }

    /// Returns whether the leaf is ordinary, and its page was only on disk.
    pub(crate) fn is_on_disk(&self) -> bool {
        self.page.is_none() && self.is_ordinary()
    }

    /// Tells the store that the page will soon be read.
    pub(crate) fn announce(&self) {
        if let Some(leaf) = &self.leaf {
            leaf.announce();
        }
    }

    /// Lets the workers read the pages that were only on disk into `cache`. Without workers this
    /// does nothing, and each page is read when it is needed.
    pub(crate) fn read_ahead<'a>(leaves: impl Iterator<Item = &'a Self> + Clone, cache: &Cache) {
        let leaves = leaves.filter(|located| located.is_on_disk());
        let count = leaves.clone().count();
        if workers::count(count) == 1 {
            return;
        }

        let leaves = leaves.filter_map(|located| located.leaf.as_ref());
        workers::map(count, leaves.collect(), |leaf| {
            if leaf.page_region().is_none() {
                cache.keep(leaf, leaf.stored_page());
            }
        });
    }

    /// Returns whether both keys belong in the same leaf.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.leaf.as_ref().map(Arc::as_ptr) == other.leaf.as_ref().map(Arc::as_ptr)
    }

    /// Loads the leaf into the processor's cache, and its page if that is in memory.
    pub(crate) fn prefetch(&self) {
        if let Some(leaf) = &self.leaf {
            Region::of(&**leaf).prefetch();
        }
        if let Some(page) = self.page {
            page.prefetch();
        }
    }
}

impl Tree {
    /// Returns the body of the row with this `key`. A dropped row is not found.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.find(key).leaf_to_read()?.get(key)
    }

    /// Returns whether the leaf in which `key` belongs has been dropped.
    pub(crate) fn is_dropped(&self, key: &[u8]) -> bool {
        self.find(key).leaf.is_none()
    }

    /// Finds the leaf in which `key` belongs, without reading it.
    pub(crate) fn find<'a>(&'a self, key: &'a [u8]) -> Found<'a> {
        let mut node = &self.root;
        let leaf = loop {
            match node {
                Node::Inner(inner) => node = &inner.below()[inner.bounds().child_of(key)],
                Node::Leaf(leaf) => break Some(leaf),
                Node::Dropped(_) => break None,
            }
        };
        Found { leaf, key }
    }

    /// Appends the leaf of each key to `leaves`, without reading the disk. This is faster than one
    /// [`Tree::find`] for each key.
    pub(crate) fn locate<'a>(
        &self,
        mut keys: impl Iterator<Item = &'a [u8]>,
        leaves: &mut Vec<Located>,
    ) {
        let mut walks = SmallVec::<(&Node, &[u8]), KEYS_AT_ONCE>::new();
        loop {
            let next = keys.by_ref().take(KEYS_AT_ONCE);
            walks.extend(next.map(|key| (&self.root, key)));
            if walks.is_empty() {
                return;
            }

            for level in (1..=self.root.level()).rev() {
                descend(&mut walks, level);
            }
            leaves.extend(walks.drain(..).map(|(node, _)| Located {
                leaf: node.as_leaf().cloned(),
                page: node.as_leaf().and_then(|leaf| leaf.page_region()),
            }));
        }
    }

    /// Estimates the cost of reading a long value, without reading the disk. A row that is too long
    /// for a normal leaf gets an oversized leaf of its own. Returns the size of the leaf in which
    /// `key` belongs if that leaf is oversized, and 0 otherwise.
    pub(crate) fn long_row_bytes(&self, key: &[u8]) -> usize {
        let bytes = self.find(key).leaf.map_or(0, |leaf| leaf.bytes as usize);
        if bytes > LEAF_BYTES_MAX { bytes } else { 0 }
    }

    /// Describes the leaf in which `key` belongs, without reading it.
    pub(crate) fn place_of(&self, key: &[u8]) -> Place {
        self.find(key).place()
    }
}

/// Moves each walk from its node of `level` to the child in which its key belongs.
fn descend(walks: &mut [(&Node, &[u8])], level: u8) {
    // The few nodes of the higher levels are in the processor's cache anyway.
    if level <= COLD_LEVELS {
        for (node, _) in &*walks {
            if let Node::Inner(inner) = node {
                inner.prefetch_bounds();
            }
        }
    }

    for (node, key) in walks {
        if let Node::Inner(inner) = node {
            *node = &inner.below()[inner.bounds().child_of(key)];
            if level <= COLD_LEVELS + 1 {
                node.prefetch();
            }
        }
    }
}
