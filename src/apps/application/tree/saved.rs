//! Saves the ordered tree in a durable store, and reopens it without reading any leaf.
//!
//! The leaves are written to the store, and each node has one small entry in a *directory*. The
//! entry's key is [`NODE`], the node's level and its lower bound. For a leaf, the value is the
//! digest, the size of the rows (u32), the address in the store, and the key of its row if the leaf
//! is oversized. For an inner node, whose page follows from its children, and for a dropped node,
//! the value is the body of its fence.
//!
//! Trees share their unchanged subtrees, so comparing two of them by pointer finds the changed
//! entries in time proportional to their number.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::Digest;

use super::super::read::{ReadError, cursor_over};
use super::super::{PutEntry, RestoreError, Store};
use super::Tree;
use super::load::{Fences, dropped_digest, root_of};
use super::node::{Child, Leaf, Node};

/// The first byte of the key of a directory entry.
pub(crate) const NODE: u8 = b't';
/// The number of leaves that are written together, which is about 1 MiB.
const LEAVES_AT_ONCE: usize = 256;

/// The lower bound of a node, and the new node or `None` if there is no such node any more.
type Changed = (Bytes, Option<Node>);

/// The pages that saving an image would write, for a member that writes them gradually first.
#[derive(Debug, Default)]
pub struct UnstoredPages {
    leaves: VecDeque<Arc<Leaf>>,
    bytes: usize,
}

impl UnstoredPages {
    /// Returns the size of the remaining pages, including any that an eviction has stored since.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether no page remains.
    pub fn is_empty(&self) -> bool {
        self.leaves.is_empty()
    }

    /// Writes the next pages together: as many as fit in `bytes_max`, but at least one.
    ///
    /// # Errors
    ///
    /// Fails if the store does. The pages then remain.
    pub fn write(&mut self, bytes_max: usize, store: &dyn Store) -> io::Result<()> {
        let mut count = 0;
        let mut written = 0;
        for leaf in &self.leaves {
            let more = if leaf.handle().is_some() {
                0
            } else {
                leaf.page_bytes()
            };
            if written > 0 && written + more > bytes_max {
                break;
            }
            count += 1;
            written += more;
        }

        Leaf::store_all(self.leaves.range(..count).map(|leaf| &**leaf), store)?;
        let done = self.leaves.drain(..count);
        self.bytes -= done.map(|leaf| leaf.page_bytes()).sum::<usize>();
        Ok(())
    }
}

impl Tree {
    /// Returns the pages that [`Tree::save`] would write, in key order.
    pub(crate) fn unstored(&self, saved: Option<&Self>) -> UnstoredPages {
        let changes = self.changes_since(saved).swap_remove(0);
        let leaves = changes
            .iter()
            .filter_map(|(_, node)| node.as_ref()?.as_leaf());
        let leaves = VecDeque::from_iter(leaves.filter(|leaf| leaf.handle().is_none()).cloned());
        let bytes = leaves.iter().map(|leaf| leaf.page_bytes()).sum();
        UnstoredPages { leaves, bytes }
    }

    /// Writes the leaves that are not in `store` yet, and passes the directory entries that differ
    /// from those of the tree `saved` to `put`.
    pub(crate) fn save(
        &self,
        saved: Option<&Self>,
        store: &dyn Store,
        put: PutEntry<'_>,
    ) -> io::Result<()> {
        let mut key = Vec::new();
        let mut value = Vec::new();
        for (level, changes) in (0..=u8::MAX).zip(self.changes_since(saved)) {
            for changes in changes.chunks(LEAVES_AT_ONCE) {
                let leaves = changes
                    .iter()
                    .filter_map(|(_, node)| node.as_ref()?.as_leaf());
                Leaf::store_all(leaves.map(|leaf| &**leaf), store)?;

                for (low, node) in changes {
                    key.clear();
                    key.extend([NODE, level]);
                    key.extend_from_slice(low);

                    value.clear();
                    if let Some(node) = node {
                        describe(node, &mut value)?;
                    }
                    put(&key, node.as_ref().map(|_| &value[..]));
                }
            }
        }
        Ok(())
    }

    /// Returns the changed nodes of each level in key order, starting with the leaves.
    fn changes_since(&self, saved: Option<&Self>) -> Vec<Vec<Changed>> {
        let top = saved
            .map_or(0, |tree| tree.root.level())
            .max(self.root.level());
        let mut old = Vec::new();
        let mut new = Vec::new();
        let mut levels = Vec::new();
        for level in (0..=top).rev() {
            old.extend(saved.and_then(|tree| tree.root_on(level)));
            new.extend(self.root_on(level));
            let changes;
            (changes, old, new) = compare(old, new);
            levels.push(changes);
        }

        levels.reverse();
        levels
    }

    fn root_on(&self, level: u8) -> Option<Child> {
        let low = Bytes::new();
        let node = self.root.clone();
        (node.level() == level).then_some(Child { low, node })
    }
}

/// Compares the nodes of one level. Returns the changes, and the children of the old and the new
/// nodes that are not shared.
fn compare(old: Vec<Child>, new: Vec<Child>) -> (Vec<Changed>, Vec<Child>, Vec<Child>) {
    let mut old = old.into_iter().peekable();
    let mut new = new.into_iter().peekable();
    let mut changes = Vec::new();
    let mut old_below = Vec::new();
    let mut new_below = Vec::new();

    loop {
        let order = match (old.peek(), new.peek()) {
            (Some(old), Some(new)) => old.low.cmp(&new.low),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => return (changes, old_below, new_below),
        };
        let before = old.next_if(|_| order.is_le());
        let after = new.next_if(|_| order.is_ge());
        if let Some(before) = &before
            && let Some(after) = &after
            && before.node.is_same(&after.node)
        {
            continue;
        }

        old_below.extend(before.iter().flat_map(|child| child.node.children()));
        new_below.extend(after.iter().flat_map(|child| child.node.children()));
        match (before, after) {
            // The entry of an inner node does not depend on its children.
            (Some(before), Some(after))
                if after.node.level() > 0 && before.node.mark() == after.node.mark() => {}
            (_, Some(after)) => changes.push((after.low, Some(after.node))),
            (before, None) => changes.extend(before.map(|child| (child.low, None))),
        }
    }
}

/// Appends the value of a node's directory entry to `out`.
fn describe(node: &Node, out: &mut Vec<u8>) -> io::Result<()> {
    let Some(leaf) = node.as_leaf() else {
        out.extend_from_slice(&node.mark());
        return Ok(());
    };

    let address = leaf.handle().and_then(|handle| handle.address());
    let bytes = u32::try_from(node.bytes()).expect("a leaf must be smaller than 4 GiB");
    out.extend_from_slice(node.hash().as_bytes());
    out.extend_from_slice(&bytes.to_le_bytes());
    out.extend_from_slice(&address.ok_or_else(not_durable)?);
    out.extend_from_slice(node.long_key().unwrap_or_default());
    Ok(())
}

fn not_durable() -> io::Error {
    io::Error::other("the application's store does not keep pages between restarts")
}

/// Rebuilds a tree from its directory. Wrong entries only lead to a different root, which the
/// caller detects by comparing it with the certified one.
#[derive(Default)]
pub(crate) struct Directory {
    leaves: Vec<Child>,
    /// The boundaries of the inner nodes and of the dropped leaves.
    fences: Fences,
}

impl Directory {
    /// Adds the next entry. `key` is the part of its key after [`NODE`].
    pub(crate) fn add(
        &mut self,
        key: &[u8],
        value: &[u8],
        store: &dyn Store,
    ) -> Result<(), RestoreError> {
        let (&level, low) = key.split_first().ok_or(ReadError::Short)?;
        let low = Bytes::copy_from_slice(low);

        if level == 0 && dropped_digest(value).is_none() {
            let mut cursor = cursor_over(value);
            let hash = Digest(cursor.array()?);
            let bytes = cursor.u32()? as usize;
            let handle = store.claim(cursor.array()?).ok_or_else(not_durable)?;
            let long_key = (!cursor.is_empty()).then(|| cursor.rest().into());
            let node = Node::Leaf(Leaf::stored(hash, bytes, long_key, handle));
            self.leaves.push(Child { low, node });
        } else if !low.is_empty() {
            self.fences.add(level, low, value);
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<Tree, ReadError> {
        if self.leaves.is_empty() {
            return Err(ReadError::Short);
        }
        Ok(root_of(self.leaves, self.fences))
    }
}
