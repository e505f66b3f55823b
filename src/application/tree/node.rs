//! Nodes of the ordered tree: inner pages in memory, leaves in memory or in the host's store.
//!
//! In: pages. Out: the same pages, wherever they are.
//! Holds: what a node holds never changes, only where. Elsewhere: which leaves move (`cache`).

use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};

use bytes::Bytes;

use super::super::{Store, Stored};
use super::edit::LEAF_BYTES_MAX;
use super::page::Page;
use super::walk::Missing;
use crate::crypto::Digest;

/// A shared node.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Leaf(Arc<Leaf>),
    Inner(Arc<Inner>),
    /// What a proof leaves out.
    Missing,
}

/// A node, and the lowest key that it may hold.
#[derive(Clone, Debug)]
pub(super) struct Child {
    pub(super) low: Bytes,
    pub(super) node: Node,
}

#[derive(Debug)]
pub(super) struct Leaf {
    hash: Digest,
    /// Bytes of its rows.
    bytes: usize,
    place: RwLock<Place>,
}

#[derive(Debug)]
enum Place {
    Memory(Page),
    Store(Box<dyn Stored>),
}

/// A long page in the store. While the result of a read still refers to its bytes, further reads
/// share them, so that any number of results hold one copy of a value.
#[derive(Debug)]
struct SharedReads {
    stored: Box<dyn Stored>,
    in_use: Mutex<Weak<Bytes>>,
}

/// Lets [`Bytes`] own an `Arc`, because it has no weak references of its own.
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
    /// Bytes of the rows below.
    bytes: u64,
    level: u8,
    page: Page,
    /// One for each row of the page.
    below: Box<[Node]>,
}

impl Leaf {
    pub(super) fn new(page: Page) -> Arc<Self> {
        Arc::new(Self {
            hash: page.hash(),
            bytes: page.row_bytes().len(),
            place: RwLock::new(Place::Memory(page)),
        })
    }

    /// Moves its page into `store`.
    ///
    /// Errors: what the store said; the page stays in memory.
    pub(super) fn move_to(&self, store: &dyn Store) -> std::io::Result<()> {
        let mut stored = store.put(self.page().bytes())?;
        if self.bytes > LEAF_BYTES_MAX {
            let in_use = Mutex::default();
            stored = Box::new(SharedReads { stored, in_use });
        }
        *self.place.write().unwrap_or_else(PoisonError::into_inner) = Place::Store(stored);
        Ok(())
    }

    /// Without its state a member can only end; the next start reads the tables.
    fn page(&self) -> Page {
        match &*self.place.read().unwrap_or_else(PoisonError::into_inner) {
            Place::Memory(page) => page.clone(),
            Place::Store(stored) => {
                let bytes = stored.read().expect("the disk gives back what was stored");
                Page::from_bytes(bytes).expect("a page was stored")
            }
        }
    }
}

impl Node {
    /// The inner node above `children`, of which there is at least one.
    pub(super) fn above(children: &[Child]) -> Self {
        let hashes: Vec<Digest> = children.iter().map(|child| child.node.hash()).collect();
        let rows = children.iter().zip(&hashes);
        let page = Page::inner(rows.map(|(child, hash)| (&child.low[..], &hash.0[..])));
        let below = children.iter().map(|child| child.node.clone());
        Self::inner(page, below.collect())
    }

    /// The inner node of `page`.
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

    /// Bytes of the rows in it, or below it.
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::Leaf(leaf) => leaf.bytes as u64,
            Self::Inner(inner) => inner.bytes,
            Self::Missing => 0,
        }
    }

    /// 0 for a leaf.
    pub(super) fn level(&self) -> u8 {
        match self {
            Self::Inner(inner) => inner.level,
            Self::Leaf(_) | Self::Missing => 0,
        }
    }

    /// The nodes of its rows; none for a leaf.
    pub(super) fn below(&self) -> &[Node] {
        match self {
            Self::Inner(inner) => &inner.below,
            Self::Leaf(_) | Self::Missing => &[],
        }
    }

    /// [`Node::below`] with their lowest keys.
    pub(super) fn children(&self) -> Vec<Child> {
        let Self::Inner(inner) = self else {
            return Vec::new();
        };
        let child = |((low, _), node): (_, &Node)| Child {
            low: inner.page.own(low),
            node: node.clone(),
        };
        inner.page.rows().zip(&inner.below).map(child).collect()
    }

    /// Its page, which may be read from the disk.
    pub(super) fn page(&self) -> Result<Page, Missing> {
        match self {
            Self::Leaf(leaf) => Ok(leaf.page()),
            Self::Inner(inner) => Ok(inner.page.clone()),
            Self::Missing => Err(Missing),
        }
    }

    /// [`Node::page`] in a tree that is no proof.
    pub(super) fn whole_page(&self) -> Page {
        self.page().expect("a whole tree has every page")
    }
}
