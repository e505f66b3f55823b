//! The nodes of the ordered tree. Inner nodes are always in memory, and leaves can be moved to the
//! member's disk.
//!
//! A node's contents never change.

use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};

use bytes::Bytes;
use consortium_crypto::Digest;

use super::super::{Store, Stored};
use super::edit::LEAF_BYTES_MAX;
use super::page::Page;
use super::walk::Missing;

/// An immutable, reference-counted subtree.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Leaf(Arc<Leaf>),
    Inner(Arc<Inner>),
    /// A subtree that a proof omits.
    Missing,
}

/// A node with the lower bound of its keys.
#[derive(Clone, Debug)]
pub(super) struct Child {
    pub(super) low: Bytes,
    pub(super) node: Node,
}

#[derive(Debug)]
pub(super) struct Leaf {
    hash: Digest,
    /// The total size of its rows.
    bytes: usize,
    /// The key of its only row, if the leaf is oversized. Looking for another key needs no read.
    long_key: Option<Box<[u8]>>,
    place: RwLock<Location>,
}

#[derive(Debug)]
enum Location {
    Memory(Page),
    Store(Box<dyn Stored>),
}

/// An oversized page on disk, whose readers share one buffer. As long as the buffer from one read
/// is still in use, later reads return that buffer. A long value is therefore in memory only once,
/// however many results contain it.
#[derive(Debug)]
struct SharedReads {
    stored: Box<dyn Stored>,
    in_use: Mutex<Weak<Bytes>>,
}

/// Lets [`Bytes`] own an `Arc`. This is needed because `Bytes` has no weak references of its own.
struct InUse(Arc<Bytes>);

impl AsRef<[u8]> for InUse {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Stored for SharedReads {
    fn read(&self) -> std::io::Result<Bytes> {
        let mut in_use = self.in_use.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes = match in_use.upgrade() {
            Some(bytes) => bytes,
            None => Arc::new(self.stored.read()?),
        };
        *in_use = Arc::downgrade(&bytes);
        Ok(Bytes::from_owner(InUse(bytes)))
    }
}

#[derive(Debug)]
pub(super) struct Inner {
    hash: Digest,
    /// The total size of the rows below.
    bytes: u64,
    level: u8,
    page: Page,
    /// The children, one for each row of the page.
    below: Box<[Node]>,
}

impl Leaf {
    pub(super) fn new(page: Page) -> Arc<Self> {
        let bytes = page.row_bytes().len();
        let long_row = page.rows().next().filter(|_| bytes > LEAF_BYTES_MAX);
        Arc::new(Self {
            hash: page.hash(),
            bytes,
            long_key: long_row.map(|(key, _)| key.into()),
            place: RwLock::new(Location::Memory(page)),
        })
    }

    /// Moves the leaf's page to `store`. If that fails, the page stays in memory.
    pub(super) fn move_to(&self, store: &dyn Store) -> std::io::Result<()> {
        let mut stored = store.put(self.page().bytes())?;
        if self.bytes > LEAF_BYTES_MAX {
            let in_use = Mutex::default();
            stored = Box::new(SharedReads { stored, in_use });
        }
        *self.place.write().unwrap_or_else(PoisonError::into_inner) = Location::Store(stored);
        Ok(())
    }

    /// Returns the leaf's page. Panics if the store cannot read it, because a member cannot
    /// continue without its state. A restart rebuilds the state from the local database.
    fn page(&self) -> Page {
        match &*self.place.read().unwrap_or_else(PoisonError::into_inner) {
            Location::Memory(page) => page.clone(),
            Location::Store(stored) => {
                let bytes = stored
                    .read()
                    .expect("a page of records must be readable from disk");
                Page::from_bytes(bytes).expect("a page that was read from disk must decode")
            }
        }
    }
}

impl Node {
    /// Creates the parent of `children`, which must not be empty.
    pub(super) fn parent_of(children: &[Child]) -> Self {
        let hashes: Vec<Digest> = children.iter().map(|child| child.node.hash()).collect();
        let rows = children.iter().zip(&hashes);
        let page = Page::inner(rows.map(|(child, hash)| (&child.low[..], &hash.0[..])));
        let below = children.iter().map(|child| child.node.clone());
        Self::inner(page, below.collect())
    }

    /// Creates an inner node from its page and its children.
    pub(super) fn inner(page: Page, below: Box<[Node]>) -> Self {
        Self::Inner(Arc::new(Inner {
            hash: page.hash(),
            bytes: below.iter().map(Node::bytes).sum(),
            level: below.first().map_or(0, Node::level).saturating_add(1),
            page,
            below,
        }))
    }

    pub(super) fn hash(&self) -> Digest {
        match self {
            Self::Leaf(leaf) => leaf.hash,
            Self::Inner(inner) => inner.hash,
            Self::Missing => Digest::ZERO,
        }
    }

    /// Returns the total size of the rows in the subtree.
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::Leaf(leaf) => leaf.bytes as u64,
            Self::Inner(inner) => inner.bytes,
            Self::Missing => 0,
        }
    }

    /// Returns the key of the only row of an oversized leaf.
    pub(super) fn long_key(&self) -> Option<&[u8]> {
        match self {
            Self::Leaf(leaf) => leaf.long_key.as_deref(),
            Self::Inner(_) | Self::Missing => None,
        }
    }

    /// Returns the height above the leaves, which are level 0.
    pub(super) fn level(&self) -> u8 {
        match self {
            Self::Inner(inner) => inner.level,
            Self::Leaf(_) | Self::Missing => 0,
        }
    }

    /// Returns the children. A leaf has none.
    pub(super) fn below(&self) -> &[Node] {
        match self {
            Self::Inner(inner) => &inner.below,
            Self::Leaf(_) | Self::Missing => &[],
        }
    }

    /// Returns the children with their lower bounds.
    pub(super) fn children(&self) -> Vec<Child> {
        let Self::Inner(inner) = self else {
            return Vec::new();
        };
        let child = |((low, _), node): (_, &Node)| Child {
            low: inner.page.slice_ref(low),
            node: node.clone(),
        };
        inner.page.rows().zip(&inner.below).map(child).collect()
    }

    /// Returns the node's page, reading it from the store if necessary.
    pub(super) fn page(&self) -> Result<Page, Missing> {
        match self {
            Self::Leaf(leaf) => Ok(leaf.page()),
            Self::Inner(inner) => Ok(inner.page.clone()),
            Self::Missing => Err(Missing),
        }
    }

    /// Like [`Node::page`], for a complete tree, in which no page is missing.
    pub(super) fn whole_page(&self) -> Page {
        self.page()
            .expect("a member's own tree must have no missing page")
    }
}
