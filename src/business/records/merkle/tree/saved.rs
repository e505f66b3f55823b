//! Saves the ordered tree in a durable store, and reopens it without reading any page.
//!
//! The leaves and the outlines (`outline`) are written to the store. Each node that no outline
//! describes has one small entry in a *directory*, whose key is [`NODE`], the node's level and its
//! lower bound. Its value depends on the node:
//!
//! ```text
//! with an outline   3, the outline's address, and the node's summary (`Inner::write_summary`)
//! a leaf            the same description as in an outline
//! any other         the body of its fence
//! ```
//!
//! The directory has leaves only if the tree is too low for outlines, or was saved in the first
//! layout, which had none.
//!
//! Trees share their unchanged subtrees, so comparing two of them by pointer finds the changed
//! nodes in time proportional to their number.

use std::cmp::Ordering;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::read::{ReadError, cursor_over};
use consortium_application::{PageAddress, PutEntry, RestoreError, Store};

use super::Tree;
use super::load::{Fences, root_of};
use super::mark::dropped_digest;
use super::node::{Child, Inner, Leaf, Node};
use super::outline::{
    OUTLINE_LEVEL, Outline, estimated_bytes, read_leaf, write_children, write_leaf,
};
use crate::merkle::saving::{References, Unstored, store_all};

/// The first byte of the key of a directory entry.
pub(crate) const NODE: u8 = b't';
/// The first byte of the entry of a node with an outline. No [`Node::mark`] starts with it.
const OUTLINED: u8 = 3;
/// The number of leaves that are written together, which is about 1 MiB.
const LEAVES_AT_ONCE: usize = 256;

/// The different nodes that two trees have at one level and lower bound.
struct Difference<'a> {
    low: &'a [u8],
    old: Option<&'a Node>,
    new: Option<&'a Node>,
}

impl Tree {
    /// Returns the pages that [`Tree::save`] would write: the leaves and then the outlines.
    pub(crate) fn unstored(&self, saved: Option<&Self>) -> Unstored {
        let mut pages = Unstored::default();
        for difference in self.differences_from(saved).iter().flatten() {
            match difference.new {
                Some(Node::Leaf(leaf)) => pages.push(Arc::<Leaf>::clone(leaf)),
                Some(Node::Inner(inner)) if lacks_outline(inner) => {
                    let inner = Arc::clone(inner);
                    pages.push_write(estimated_bytes(&inner), move |store| {
                        store_outline(&inner, store)
                    });
                }
                Some(Node::Inner(_) | Node::Dropped(_)) | None => {}
            }
        }
        pages
    }

    /// Writes the pages that are not in `store` yet. Passes the directory entries that differ from
    /// those of the tree `saved` to `put`, and adds the pages that differ to `references`.
    pub(crate) fn save(
        &self,
        saved: Option<&Self>,
        store: &dyn Store,
        references: &mut References,
        put: PutEntry<'_>,
    ) -> io::Result<()> {
        let mut value = Vec::new();
        for (level, differences) in (0..=u8::MAX).zip(self.differences_from(saved)) {
            let had_entries = saved.is_some_and(|saved| saved.has_entries_on(level));
            let has_entries = self.has_entries_on(level);

            for differences in differences.chunks(LEAVES_AT_ONCE) {
                let leaves = differences.iter().filter_map(|nodes| nodes.new?.as_leaf());
                store_all(leaves.map(|leaf| &**leaf), store)?;

                for &Difference { low, old, new } in differences {
                    if let Some(Node::Inner(inner)) = new {
                        store_outline(inner, store)?;
                    }
                    references.removed.extend(page_of(old)?);
                    references.added.extend(page_of(new)?);

                    let key = || [&[NODE, level], low].concat();
                    if has_entries && let Some(new) = new {
                        // Above the outlines, an entry does not depend on the node's children.
                        if level <= OUTLINE_LEVEL || old.map(Node::mark) != Some(new.mark()) {
                            value.clear();
                            write_entry(new, &mut value)?;
                            put(&key(), Some(&value));
                        }
                    } else if had_entries && old.is_some() {
                        put(&key(), None);
                    }
                }
            }
        }
        Ok(())
    }

    /// Reads all outlines, and so claims the page of every leaf.
    pub(crate) fn claim_all(&self) -> io::Result<()> {
        let mut nodes = vec![&self.root];
        while let Some(node) = nodes.pop() {
            if let Node::Inner(inner) = node {
                inner.load()?;
                nodes.extend(inner.below());
            }
        }
        Ok(())
    }

    /// Returns whether the nodes of `level` are in the directory, and not in outlines.
    fn has_entries_on(&self, level: u8) -> bool {
        level >= OUTLINE_LEVEL || self.level() < OUTLINE_LEVEL
    }

    /// Returns the differences on each level in key order, starting with the leaves.
    fn differences_from<'a>(&'a self, saved: Option<&'a Self>) -> Vec<Vec<Difference<'a>>> {
        // If only one tree has outlines, even a shared node gains or loses its entry.
        let skips_shared =
            saved.is_some_and(|saved| saved.has_entries_on(0) == self.has_entries_on(0));

        let top = saved.map_or(0, Self::level).max(self.level());
        let mut levels: Vec<Vec<Difference<'a>>> = Vec::new();
        for level in (0..=top).rev() {
            let above = levels.last().map_or(&[][..], Vec::as_slice);
            let old = above.iter().filter_map(|parents| parents.old?.as_inner());
            let new = above.iter().filter_map(|parents| parents.new?.as_inner());
            let old_root = saved.and_then(|saved| saved.root_on(level));

            let old = old.flat_map(Inner::children).chain(old_root);
            let new = new.flat_map(Inner::children).chain(self.root_on(level));
            levels.push(compare(old, new, skips_shared));
        }

        levels.reverse();
        levels
    }

    fn root_on(&self, level: u8) -> Option<(&[u8], &Node)> {
        (self.level() == level).then_some((&[][..], &self.root))
    }
}

/// Pairs the nodes of one level by their lower bounds.
fn compare<'a>(
    old: impl Iterator<Item = (&'a [u8], &'a Node)>,
    new: impl Iterator<Item = (&'a [u8], &'a Node)>,
    skips_shared: bool,
) -> Vec<Difference<'a>> {
    let mut old = old.peekable();
    let mut new = new.peekable();
    let mut differences = Vec::new();

    loop {
        let (low, order) = match (old.peek(), new.peek()) {
            (Some(&(old, _)), Some(&(new, _))) => {
                let order = old.cmp(new);
                (if order.is_le() { old } else { new }, order)
            }
            (Some(&(old, _)), None) => (old, Ordering::Less),
            (None, Some(&(new, _))) => (new, Ordering::Greater),
            (None, None) => return differences,
        };
        let old = old.next_if(|_| order.is_le()).map(|(_, node)| node);
        let new = new.next_if(|_| order.is_ge()).map(|(_, node)| node);

        let is_shared = old.zip(new).is_some_and(|(old, new)| old.is_same(new));
        if !(is_shared && skips_shared) {
            differences.push(Difference { low, old, new });
        }
    }
}

fn lacks_outline(inner: &Inner) -> bool {
    inner.level == OUTLINE_LEVEL && inner.outline.get().is_none()
}

/// Writes the outline of `inner` if it needs one. Its leaves must have been stored.
fn store_outline(inner: &Inner, store: &dyn Store) -> io::Result<()> {
    if lacks_outline(inner) {
        let mut page = Vec::with_capacity(estimated_bytes(inner));
        write_children(inner, &mut page)?;
        let handle = store.put(&page)?;
        inner.outline.get_or_init(|| Outline::written(handle));
    }
    Ok(())
}

/// Returns the address of a saved node's own page or outline, if it has one.
fn page_of(node: Option<&Node>) -> io::Result<Option<PageAddress>> {
    let address = match node {
        Some(Node::Leaf(leaf)) => Some(leaf.address()),
        Some(Node::Inner(inner)) => inner.outline.get().map(|outline| outline.address()),
        Some(Node::Dropped(_)) | None => None,
    };
    address.transpose()
}

/// Appends the value of a node's directory entry to `out`.
fn write_entry(node: &Node, out: &mut Vec<u8>) -> io::Result<()> {
    if let Node::Leaf(leaf) = node {
        return write_leaf(leaf, out);
    }

    if let Node::Inner(inner) = node
        && let Some(outline) = inner.outline.get()
    {
        out.push(OUTLINED);
        out.extend_from_slice(&outline.address()?);
        inner.write_summary(out);
    } else {
        out.extend_from_slice(&node.mark());
    }
    Ok(())
}

/// Rebuilds a tree from its directory. Wrong entries only lead to a different root, which the
/// caller detects by comparing it with the certified one.
#[derive(Default)]
pub(crate) struct Directory {
    /// The nodes with outlines, or else the leaves.
    lowest: Vec<Child>,
    /// The boundaries of the other nodes.
    fences: Fences,
}

impl Directory {
    /// Adds the next entry. `key` is the part of its key after [`NODE`].
    pub(crate) fn add(
        &mut self,
        key: &[u8],
        value: &[u8],
        store: &Arc<dyn Store>,
    ) -> Result<(), RestoreError> {
        let (&level, low) = key.split_first().ok_or(ReadError::Short)?;
        let low = Bytes::copy_from_slice(low);

        if level == 0 && dropped_digest(value).is_none() {
            let node = read_leaf(value, &**store)?;
            self.lowest.push(Child { low, node });
        } else if let (OUTLINE_LEVEL, [OUTLINED, rest @ ..]) = (level, value) {
            let mut cursor = cursor_over(rest);
            let outline = Outline::claimed(store, cursor.array()?)?;
            let node = Node::Inner(Arc::new(Inner::from_summary(&mut cursor, outline)?));
            self.lowest.push(Child { low, node });
        } else {
            self.fences.add(level, low, value);
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<Tree, ReadError> {
        if self.lowest.is_empty() {
            return Err(ReadError::Short);
        }
        Ok(root_of(self.lowest, self.fences))
    }
}
