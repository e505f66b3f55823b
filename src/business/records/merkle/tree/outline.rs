//! Describes the nodes below an inner node in one stored page, called its *outline*.
//!
//! Each saved node of [`OUTLINE_LEVEL`] has an outline, which covers about 120 leaves. A reopened
//! tree ends at those nodes. It reads an outline when the node's children are first needed, and
//! only then claims the pages of its leaves.
//!
//! An outline lists the node's children, encoded like the rows of a page. A row's key is the
//! child's lower bound, and its body depends on the child:
//!
//! ```text
//! a leaf           digest, size of the rows (u24), 0 or one more than its number of row digests,
//!                  address, and its row's key if it is oversized
//! an inner node    its mark, or 0 if that is empty, followed by the list of its own children
//! a dropped node   2 and its digest
//! ```
//!
//! Invariants:
//! - An outline is used only if it leads to its node's digest. Tested by
//!   `an_outline_of_another_node_is_rejected`.
//! - A node reads its outline once, so that each page has one handle. Enforced by `Outline`.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use consortium_application::read::{ReadError, cursor_over};
use consortium_application::{PageAddress, RestoreError, Store, Stored};
use consortium_crypto::Digest;

use super::bounds::Bounds;
use super::mark::{Mark, dropped_digest};
use super::node::{Below, Contents, Inner, Leaf, Node, PageId};
use super::page::{Hashing, rows_in, write_row};
use super::stored_page::Layout;
use crate::merkle::saving::{address_of, claim};

/// The level of the nodes that have outlines. One level lower, a start would read eleven times as
/// many entries. One level higher, saving a single put would write about 100 KB.
pub(super) const OUTLINE_LEVEL: u8 = 2;

/// The size of the description of a leaf that is not oversized.
const DESCRIPTION_BYTES: usize = 32 + 4 + size_of::<PageAddress>();

/// A stored outline.
#[derive(Debug)]
pub(super) struct Outline {
    handle: Box<dyn Stored>,
    /// The store from which the leaves are claimed, until that has happened.
    unclaimed: Mutex<Option<Arc<dyn Store>>>,
}

impl Outline {
    /// Wraps the outline of a node whose children are in memory.
    pub(super) fn written(handle: Box<dyn Stored>) -> Box<Self> {
        let unclaimed = Mutex::new(None);
        Box::new(Self { handle, unclaimed })
    }

    /// Claims an outline that an earlier process saved, without reading it.
    pub(super) fn claimed(store: &Arc<dyn Store>, address: PageAddress) -> io::Result<Box<Self>> {
        let handle = claim(&**store, address)?;
        let unclaimed = Mutex::new(Some(Arc::clone(store)));
        Ok(Box::new(Self { handle, unclaimed }))
    }

    pub(super) fn address(&self) -> io::Result<PageAddress> {
        address_of(Some(&*self.handle))
    }

    /// Tells the store that the outline will soon be read.
    pub(super) fn announce(&self) {
        self.handle.announce();
    }

    /// Passes the children of `owner` to `keep`, unless an earlier call has done so.
    pub(super) fn read_once(&self, owner: &Inner, keep: impl FnOnce(Contents)) -> io::Result<()> {
        let unclaimed = self.unclaimed.lock();
        let mut unclaimed = unclaimed.unwrap_or_else(PoisonError::into_inner);
        let Some(store) = &*unclaimed else {
            return Ok(());
        };

        let read = read_children(&self.handle.read()?, owner.level, owner.hashing, &**store);
        let Some(contents) = read.ok().and_then(|inner| inner.into_contents_of(owner)) else {
            let what = "the page does not describe the records that it should";
            self.handle.report_damage(what);
            return Err(io::Error::other(what));
        };

        keep(contents);
        *unclaimed = None;
        Ok(())
    }
}

/// Estimates the size of the outline of `inner`, without looking at its leaves.
pub(super) fn estimated_bytes(inner: &Inner) -> usize {
    let parents = inner.below().iter().filter_map(Node::as_inner);
    parents
        .map(|parent| parent.bounds().bytes().len() + parent.below().len() * DESCRIPTION_BYTES)
        .sum()
}

/// Appends the list of the children of `inner`, whose leaves must have been stored.
pub(super) fn write_children(inner: &Inner, out: &mut Vec<u8>) -> io::Result<()> {
    inner.below().iter().for_each(Node::prefetch);

    let mut body = Vec::with_capacity(1 << 10);
    for (low, child) in inner.children() {
        body.clear();
        match child {
            Node::Leaf(leaf) => write_leaf(leaf, &mut body)?,
            Node::Inner(parent) => {
                body.push(child.mark().first().copied().unwrap_or(0));
                write_children(parent, &mut body)?;
            }
            Node::Dropped(_) => body.extend_from_slice(&child.mark()),
        }
        write_row(low, &body, out);
    }
    Ok(())
}

/// Builds and hashes a node of `level` from the list of its children.
fn read_children(
    list: &[u8],
    level: u8,
    hashing: Hashing,
    store: &dyn Store,
) -> Result<Inner, RestoreError> {
    let level = level - 1;
    let mut lows = Vec::new();
    let mut below = Below::new();
    for (low, body) in rows_in(list) {
        let child = if let Some(digest) = dropped_digest(body) {
            let low = Bytes::copy_from_slice(low);
            Node::Dropped(Arc::new(PageId { digest, level, low }))
        } else if level == 0 {
            read_leaf(body, store)?
        } else {
            let (mark, list) = body.split_at_checked(1).ok_or(ReadError::Short)?;
            let mark = Mark::read(mark);
            let mut inner = read_children(list, level, mark.hashing, store)?;
            inner.is_pinned = mark.is_pinned;
            Node::Inner(Arc::new(inner))
        };
        lows.push(low);
        below.push(child);
    }

    Ok(Inner::hashed(
        Bounds::new(lows.iter().copied(), hashing),
        below,
    ))
}

/// Appends the description of a stored leaf.
pub(super) fn write_leaf(leaf: &Leaf, out: &mut Vec<u8>) -> io::Result<()> {
    out.extend_from_slice(leaf.hash.as_bytes());
    let [size @ .., highest] = leaf.bytes.to_le_bytes();
    assert_eq!(highest, 0, "a stored leaf must be under 16 MiB");
    out.extend_from_slice(&size);
    out.push(match leaf.hashing {
        Hashing::Whole => 0,
        Hashing::ByRows => 1 + leaf.layout().digests as u8,
    });
    out.extend_from_slice(&leaf.address()?);
    if let Some(key) = leaf.long_key() {
        out.extend_from_slice(&key);
    }
    Ok(())
}

/// Creates a leaf from its description, and claims its page.
pub(super) fn read_leaf(description: &[u8], store: &dyn Store) -> Result<Node, RestoreError> {
    let mut cursor = cursor_over(description);
    let hash = Digest(cursor.array()?);
    let [low, middle, high, digests] = cursor.array()?;
    let layout = Layout {
        hashing: if digests == 0 {
            Hashing::Whole
        } else {
            Hashing::ByRows
        },
        row_bytes: u32::from_le_bytes([low, middle, high, 0]) as usize,
        digests: digests.saturating_sub(1).into(),
    };
    let handle = claim(store, cursor.array()?)?;
    let long_key = (!cursor.is_empty()).then(|| cursor.rest());
    Ok(Node::Leaf(Leaf::stored(hash, layout, long_key, handle)))
}
