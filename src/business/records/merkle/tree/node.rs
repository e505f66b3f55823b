//! The nodes of the ordered tree. A node stays in memory once it has been built or loaded from an
//! outline, but the page of a leaf can be moved to the member's disk.
//!
//! An inner node does not store its page, which is encoded from the children's bounds and hashes
//! when it is hashed or put into a proof. A node's contents never change.

use std::io;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use consortium_application::read::{Cursor, ReadError};
use consortium_crypto::{Digest, Domain};
use consortium_lanes::Region;
use smallvec::SmallVec;

use super::bounds::Bounds;
use super::edit::CHILDREN_MAX;
pub(super) use super::leaf::Leaf;
use super::mark::{Mark, dropped_mark};
use super::outline::{OUTLINE_LEVEL, Outline};
use super::page::{Hashing, Page, write_row};
use super::row::Missing;
use crate::merkle::saving::unreadable;
use crate::merkle::workers;

/// The size of the first fields of a leaf or an inner node, which are read when its parent is
/// rewritten.
const SUMMARY_BYTES: usize = 46;

/// How many steps ahead a node is prefetched before it is dropped. The reference counts of its
/// children follow half as far ahead.
const DROPS_AHEAD: usize = 4;

/// The children of an inner node. Only a node from a forged snapshot has too many to be stored
/// inline.
pub(super) type Below = SmallVec<Node, CHILDREN_MAX>;

/// An immutable, reference-counted subtree.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Leaf(Arc<Leaf>),
    Inner(Arc<Inner>),
    /// A subtree whose pages the member no longer has. See `pins`.
    Dropped(Arc<PageId>),
}

/// Identifies a page of the ordered tree. No two pages of a tree have the same `level` and `low`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PageId {
    /// The digest of the page.
    pub digest: Digest,
    /// Its height above the leaves, which are level 0.
    pub level: u8,
    /// The lowest row key that it can contain.
    pub low: Bytes,
}

/// A node with the lower bound of its keys.
#[derive(Clone, Debug)]
pub(super) struct Child {
    pub(super) low: Bytes,
    pub(super) node: Node,
}

/// The fields that are read when the parent is rewritten come first, so that they are next to the
/// reference count in memory.
#[derive(Debug)]
#[repr(C)]
pub(super) struct Inner {
    /// The total size of the rows below.
    bytes: u64,
    /// The page's hash, which is set before the node is shared.
    pub(super) hash: Digest,
    pub(super) level: u8,
    /// The number of children, up to 255.
    pub(super) width: u8,
    /// Whether the node is a pin. See `pins`.
    pub(super) is_pinned: bool,
    /// Whether any node below is a pin or has been dropped.
    pub(super) has_pins: bool,
    pub(super) hashing: Hashing,
    /// Whether the node is hashed whole, or any node below is that is not part of a pin.
    pub(super) has_whole_pages: bool,
    /// The children, which are missing only until the outline has been read.
    contents: OnceLock<Contents>,
    /// The outline, if the node is on [`OUTLINE_LEVEL`] and has been saved.
    pub(super) outline: OnceLock<Box<Outline>>,
}

/// The children of an inner node, and the lower bound of each.
#[derive(Debug)]
pub(super) struct Contents {
    bounds: Bounds,
    below: Below,
}

impl Inner {
    /// Creates a node whose hash the caller will set. It is hashed by rows if `bounds` are.
    pub(super) fn unhashed(bounds: Bounds, below: Below) -> Self {
        let hashing = match bounds.digest() {
            Some(_) => Hashing::ByRows,
            None => Hashing::Whole,
        };

        let mut bytes = 0;
        let mut has_pins = false;
        let mut has_whole_pages = hashing == Hashing::Whole;
        for child in &below {
            bytes += child.bytes();
            has_pins |= !child.is_unmarked();
            has_whole_pages |= child.needs_conversion();
        }

        Self {
            bytes,
            hash: Digest::ZERO,
            level: below.first().map_or(0, Node::level).saturating_add(1),
            width: below.len().try_into().unwrap_or(u8::MAX),
            is_pinned: false,
            has_pins,
            hashing,
            has_whole_pages,
            contents: Contents { bounds, below }.into(),
            outline: OnceLock::new(),
        }
    }

    pub(super) fn hashed(bounds: Bounds, below: Below) -> Self {
        let mut inner = Self::unhashed(bounds, below);
        let mut input = Vec::with_capacity(1024);
        inner.write_hashed(&mut input);
        inner.hash = Digest::of(Domain::Map, &input);
        inner
    }

    /// Appends everything that must be known about the node before its outline is read. Only a node
    /// that is hashed by rows has the last byte.
    pub(super) fn write_summary(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.bytes.to_le_bytes());
        out.extend_from_slice(self.hash.as_bytes());
        out.extend([self.width, self.is_pinned.into(), self.has_pins.into()]);
        if self.hashing == Hashing::ByRows {
            out.push(self.has_whole_pages.into());
        }
    }

    /// Creates a node that reads its children from `outline` when they are first needed.
    pub(super) fn from_summary(
        summary: &mut Cursor<'_>,
        outline: Box<Outline>,
    ) -> Result<Self, ReadError> {
        Ok(Self {
            bytes: summary.u64()?,
            hash: Digest(summary.array()?),
            level: OUTLINE_LEVEL,
            width: summary.u8()?,
            is_pinned: summary.u8()? != 0,
            has_pins: summary.u8()? != 0,
            hashing: if summary.is_empty() {
                Hashing::Whole
            } else {
                Hashing::ByRows
            },
            has_whole_pages: summary.is_empty() || summary.u8()? != 0,
            contents: OnceLock::new(),
            outline: outline.into(),
        })
    }

    /// Returns the children if they match the summary of `owner`.
    pub(super) fn into_contents_of(self, owner: &Self) -> Option<Contents> {
        let summary = |inner: &Self| (inner.hash, inner.bytes, inner.width, inner.has_pins);
        let hashing = |inner: &Self| (inner.hashing, inner.has_whole_pages);
        if summary(&self) != summary(owner) || hashing(&self) != hashing(owner) {
            return None;
        }
        self.contents.into_inner()
    }

    /// Returns the children, after reading the outline if necessary.
    #[cold]
    pub(super) fn load(&self) -> io::Result<&Contents> {
        if let Some(outline) = self.outline.get() {
            outline.read_once(self, |contents| {
                self.contents.get_or_init(|| contents);
            })?;
        }
        Ok(self
            .contents
            .get()
            .expect("a node must have children or an outline"))
    }

    /// Like [`Inner::load`], but unwinds if the store cannot read the outline.
    #[inline]
    fn contents(&self) -> &Contents {
        match self.contents.get() {
            Some(contents) => contents,
            None => self.load().unwrap_or_else(|error| unreadable(&error)),
        }
    }

    #[inline]
    pub(super) fn bounds(&self) -> &Bounds {
        &self.contents().bounds
    }

    #[inline]
    pub(super) fn below(&self) -> &[Node] {
        &self.contents().below
    }

    /// Returns the children with their lower bounds.
    #[inline]
    pub(super) fn children(&self) -> impl Iterator<Item = (&[u8], &Node)> {
        let Contents { bounds, below } = self.contents();
        let children = below.iter().enumerate();
        children.map(|(index, child)| (bounds.get(index), child))
    }

    /// Prefetches the bounds, or announces the outline if that has not been read yet.
    #[inline]
    pub(super) fn prefetch_bounds(&self) {
        if let Some(contents) = self.contents.get() {
            contents.bounds.prefetch();
        } else if let Some(outline) = self.outline.get() {
            outline.announce();
        }
    }

    /// Returns a node with the same page. The children `below` must have the same digests.
    pub(super) fn with(&self, below: Below, is_pinned: bool) -> Node {
        let mut inner = Self::unhashed(self.bounds().clone(), below);
        inner.hash = self.hash;
        inner.is_pinned = is_pinned;
        Node::Inner(Arc::new(inner))
    }

    /// Appends the input of the node's digest to `out`.
    pub(super) fn write_hashed(&self, out: &mut Vec<u8>) {
        let Some(bounds) = self.bounds().digest() else {
            return self.write_page(out);
        };

        out.push(self.hashing.inner_tag());
        out.extend_from_slice(&bounds.0);
        for child in self.below() {
            out.extend_from_slice(&child.hash().0);
        }
    }

    fn write_page(&self, out: &mut Vec<u8>) {
        out.push(self.hashing.inner_tag());
        for (low, child) in self.children() {
            write_row(low, &child.hash().0, out);
        }
    }

    fn page(&self) -> Page {
        Page::written(|out| self.write_page(out))
    }
}

impl Node {
    /// Creates the parent of `children`, which must not be empty.
    pub(super) fn parent_of(children: &[Child], hashing: Hashing) -> Self {
        let bounds = Bounds::new(children.iter().map(|child| &child.low[..]), hashing);
        let below = children.iter().map(|child| child.node.clone());
        Self::Inner(Arc::new(Inner::hashed(bounds, below.collect())))
    }

    /// Drops the nodes below this one, unless it is shared, one level at a time. A recursive drop
    /// would wait for memory at each node, whereas this knows the next nodes of a level early
    /// enough to prefetch them.
    pub(super) fn drop_children(&mut self) {
        let mut below = Vec::new();
        self.take_unshared_children(&mut below);
        if !below.is_empty() {
            Self::drop_level(below);
        }
    }

    fn drop_level(nodes: Vec<Self>) {
        let mut below = Vec::with_capacity(2 * nodes.len() * usize::from(nodes[0].level() > 0));
        let mut rest = nodes.into_iter();
        while let Some(mut node) = rest.next() {
            if let Some(later) = rest.as_slice().get(DROPS_AHEAD) {
                later.prefetch();
            }
            if let Some(Self::Inner(soon)) = rest.as_slice().get(DROPS_AHEAD / 2)
                && let Some(contents) = soon.contents.get()
            {
                contents.below.iter().for_each(Node::prefetch_count);
            }

            node.take_unshared_children(&mut below);
        }

        if !below.is_empty() {
            workers::drop_later(below.len(), || Self::drop_level(below));
        }
    }

    /// Empties the node unless it is shared, and moves the children that only it had to `below`.
    fn take_unshared_children(&mut self, below: &mut Vec<Self>) {
        if let Self::Inner(inner) = self
            && let Some(inner) = Arc::get_mut(inner)
            && let Some(contents) = inner.contents.get_mut()
        {
            below.extend(contents.below.drain(..).filter(Node::is_last_reference));
        }
    }

    fn is_last_reference(&self) -> bool {
        match self {
            Self::Leaf(leaf) => Arc::strong_count(leaf) == 1,
            Self::Inner(inner) => Arc::strong_count(inner) == 1,
            Self::Dropped(_) => false,
        }
    }

    #[inline]
    fn prefetch_count(&self) {
        self.region().first(0).with_counts().prefetch();
    }

    #[inline]
    fn region(&self) -> Region {
        match self {
            Self::Leaf(leaf) => Region::of(&**leaf),
            Self::Inner(inner) => Region::of(&**inner),
            Self::Dropped(_) => Region::default(),
        }
    }

    /// Prefetches the node's own memory.
    #[inline]
    pub(super) fn prefetch(&self) {
        self.region().with_counts().prefetch();
    }

    /// Prefetches the fields that are read when the node's parent is rewritten.
    #[inline]
    pub(super) fn prefetch_summary(&self) {
        self.region().first(SUMMARY_BYTES).with_counts().prefetch();
    }

    #[inline]
    pub(super) fn hash(&self) -> Digest {
        match self {
            Self::Leaf(leaf) => leaf.hash,
            Self::Inner(inner) => inner.hash,
            Self::Dropped(id) => id.digest,
        }
    }

    /// Returns whether both are the same node in memory. Equal digests do not imply that, because
    /// an equal leaf may be at a different address, and an equal subtree may have been dropped.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Leaf(one), Self::Leaf(other)) => Arc::ptr_eq(one, other),
            (Self::Inner(one), Self::Inner(other)) => Arc::ptr_eq(one, other),
            (Self::Dropped(one), Self::Dropped(other)) => Arc::ptr_eq(one, other),
            (Self::Leaf(_) | Self::Inner(_) | Self::Dropped(_), _) => false,
        }
    }

    #[inline]
    pub(super) fn as_inner(&self) -> Option<&Inner> {
        match self {
            Self::Inner(inner) => Some(inner),
            Self::Leaf(_) | Self::Dropped(_) => None,
        }
    }

    pub(super) fn as_leaf(&self) -> Option<&Arc<Leaf>> {
        match self {
            Self::Leaf(leaf) => Some(leaf),
            Self::Inner(_) | Self::Dropped(_) => None,
        }
    }

    /// Returns the total size of the rows in the subtree, without those that have been dropped.
    #[inline]
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::Leaf(leaf) => leaf.bytes.into(),
            Self::Inner(inner) => inner.bytes,
            Self::Dropped(_) => 0,
        }
    }

    /// Returns whether the node is a pin or has been dropped.
    #[inline]
    pub(super) fn is_pinned(&self) -> bool {
        match self {
            Self::Inner(inner) => inner.is_pinned,
            Self::Dropped(_) => true,
            Self::Leaf(_) => false,
        }
    }

    /// Returns whether the subtree has neither a pin nor a dropped node.
    #[inline]
    pub(super) fn is_unmarked(&self) -> bool {
        !self.is_pinned() && self.as_inner().is_none_or(|inner| !inner.has_pins)
    }

    pub(super) fn is_dropped(&self) -> bool {
        matches!(self, Self::Dropped(_))
    }

    /// Returns how the node's page is hashed. That is neither known nor needed if it is dropped.
    #[inline]
    pub(super) fn hashing(&self) -> Hashing {
        match self {
            Self::Leaf(leaf) => leaf.hashing,
            Self::Inner(inner) => inner.hashing,
            Self::Dropped(_) => Hashing::Whole,
        }
    }

    /// Returns whether the subtree has a page that is hashed whole and is not part of a pin.
    #[inline]
    pub(super) fn needs_conversion(&self) -> bool {
        match self {
            Self::Leaf(leaf) => leaf.hashing == Hashing::Whole,
            Self::Inner(inner) => inner.has_whole_pages && !inner.is_pinned,
            Self::Dropped(_) => false,
        }
    }

    /// Returns the body of the node's fence.
    pub(super) fn mark(&self) -> Bytes {
        if let Self::Dropped(id) = self {
            return dropped_mark(&id.digest);
        }

        let hashing = self.hashing();
        let is_pinned = self.is_pinned();
        Mark { hashing, is_pinned }.to_bytes()
    }

    /// Returns the height above the leaves, which are level 0.
    #[inline]
    pub(super) fn level(&self) -> u8 {
        match self {
            Self::Inner(inner) => inner.level,
            Self::Dropped(id) => id.level,
            Self::Leaf(_) => 0,
        }
    }

    /// Returns the children. A leaf has none.
    #[inline]
    pub(super) fn below(&self) -> &[Node] {
        match self {
            Self::Inner(inner) => inner.below(),
            Self::Leaf(_) | Self::Dropped(_) => &[],
        }
    }

    /// Returns the children of a node in a member's own tree, with their lower bounds.
    pub(super) fn children(&self) -> Vec<Child> {
        let Self::Inner(inner) = self else {
            return Vec::new();
        };

        let bounds = Bytes::copy_from_slice(inner.bounds().bytes());
        let child = |(index, node): (usize, &Node)| Child {
            low: bounds.slice(inner.bounds().range(index)),
            node: node.clone(),
        };
        inner.below().iter().enumerate().map(child).collect()
    }

    /// Returns the node's page, reading it from the store if necessary.
    pub(super) fn page(&self) -> Result<Page, Missing> {
        match self {
            Self::Leaf(leaf) => Ok(leaf.page()),
            Self::Inner(inner) => Ok(inner.page()),
            Self::Dropped(_) => Err(Missing),
        }
    }

    /// Like [`Node::page`], for a complete tree, in which no page is missing.
    pub(super) fn whole_page(&self) -> Page {
        self.page()
            .expect("a member's own tree must have no missing page")
    }
}
