//! Reads the ordered tree and records the pages that it opens, which then serve as the proof.
//!
//! Repeating the same reads on the recorded pages gives the same rows. A scan opens every page in
//! its range, so a prover cannot omit a row. A dropped page is fetched from the caller, and then
//! appears in the proof like any other.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::Digest;

use super::Tree;
use super::node::{Leaf, Node, PageId};
use super::page::Page;

/// The maximum depth of the tree in a proof. No real tree is even half as deep.
const LEVELS_MAX: u8 = 32;

/// A read needs a page that is not in the proof, or that would make the proof too large.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Missing;

/// Returns the bytes of a dropped page, if they are available. They need not be trustworthy.
pub type Fetch<'a> = &'a dyn Fn(&PageId) -> Option<Bytes>;

/// A sequence of reads on one tree, with the pages that they have opened.
pub(crate) struct Walk<'a> {
    root: Node,
    fetch: Fetch<'a>,
    /// The first dropped page that could not be fetched.
    lacking: RefCell<Option<PageId>>,
    pages: RefCell<BTreeMap<Digest, Page>>,
    /// The total size of the tree pages that have been recorded for the proof.
    bytes: Cell<usize>,
    /// The size limit for the tree pages that are recorded for the proof. Once their size exceeds
    /// the limit, a read that needs another page fails. The limit is enforced only after a scan has
    /// returned its first row, so that every proof contains at least one row.
    bytes_max: usize,
    has_answer: Cell<bool>,
}

impl<'a> Walk<'a> {
    /// Starts a sequence of reads on `tree` that records at most about `bytes_max` bytes of pages.
    pub(crate) fn of_tree(tree: &Tree, bytes_max: usize) -> Self {
        Self::new(tree.root.clone(), bytes_max)
    }

    /// Starts a sequence of reads on the partial tree that the given pages form under a root hash.
    pub(crate) fn of_pages(root: &Digest, mut pages: BTreeMap<Digest, Page>) -> Self {
        Self::new(link(&root.0, &mut pages, LEVELS_MAX), usize::MAX)
    }

    /// Sets the source of dropped pages.
    pub(crate) fn fetching(self, fetch: Fetch<'a>) -> Self {
        Self { fetch, ..self }
    }

    fn new(root: Node, bytes_max: usize) -> Self {
        Self {
            root,
            fetch: &|_| None,
            lacking: RefCell::default(),
            pages: RefCell::default(),
            bytes: Cell::new(0),
            bytes_max,
            has_answer: Cell::new(false),
        }
    }

    /// Returns the body of the row with this `key`.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Missing> {
        get(&self.root, key, |node| self.open(node))
    }

    /// Returns the first row from the key `from` onwards. Unlike a scan, it does not count as an
    /// answer after which the proof may end.
    pub(crate) fn first_from(&self, from: &[u8]) -> Result<Option<(Bytes, Bytes)>, Missing> {
        let mut first = None;
        scan(
            &self.root,
            from,
            &|node| self.open(node),
            &mut |key, body| {
                first = Some((key, body));
                Ok(false)
            },
        )?;
        Ok(first)
    }

    /// Passes the rows from the key `from` onwards to a closure, until the closure returns false.
    pub(crate) fn scan(
        &self,
        from: &[u8],
        mut each: impl FnMut(Bytes, Bytes) -> Result<bool, Missing>,
    ) -> Result<(), Missing> {
        let mut noted = |key, body| {
            let is_wanted = each(key, body)?;
            self.has_answer.set(true);
            Ok(is_wanted)
        };
        scan(&self.root, from, &|node| self.open(node), &mut noted).map(drop)
    }

    /// Opens the pages on the path to the node at `level` that starts at `low`, except its own.
    pub(crate) fn open_above(&self, low: &[u8], level: u8) -> Result<(), Missing> {
        self.node_at(low, level).map(drop)
    }

    /// Visits the pages of the subtree at `level` that starts at `low`, parents first, and skips
    /// those that end before the key `from`. `is_wanted` is asked before each page is opened.
    /// Returns the lower bound of the first page that was not wanted.
    pub(crate) fn each_page(
        &self,
        low: &Bytes,
        level: u8,
        from: &[u8],
        is_wanted: impl Fn() -> bool,
        mut each: impl FnMut(PageId, Page),
    ) -> Result<Option<Bytes>, Missing> {
        let mut stack = vec![(low.clone(), self.node_at(low, level)?)];
        while let Some((low, node)) = stack.pop() {
            if !is_wanted() {
                return Ok(Some(low));
            }

            let page = self.open(&node)?;
            let digest = node.hash();
            let level = node.level();
            if !page.is_leaf() {
                let rows = Vec::from_iter(page.rows().enumerate().skip(page.child_of(from)));
                for (index, (low, _)) in rows.into_iter().rev() {
                    stack.push((page.slice_ref(low), child(&node, &page, index)?));
                }
            }
            each(PageId { digest, level, low }, page);
        }

        Ok(None)
    }

    fn node_at(&self, low: &[u8], level: u8) -> Result<Node, Missing> {
        let mut node = self.root.clone();
        while node.level() > level {
            let page = self.open(&node)?;
            node = child(&node, &page, page.child_of(low))?;
        }
        Ok(node)
    }

    /// Returns the first dropped page that a read needed and could not fetch.
    pub(crate) fn lacking(&self) -> Option<PageId> {
        self.lacking.borrow().clone()
    }

    /// Returns the opened pages by digest.
    pub(crate) fn into_pages(self) -> BTreeMap<Digest, Page> {
        self.pages.into_inner()
    }

    fn open(&self, node: &Node) -> Result<Page, Missing> {
        let mut pages = self.pages.borrow_mut();
        if let Some(page) = pages.get(&node.hash()) {
            return Ok(page.clone());
        }
        if self.has_answer.get() && self.bytes.get() > self.bytes_max {
            return Err(Missing);
        }

        let page = match node {
            Node::Dropped(id) => self.fetched(id)?,
            Node::Leaf(_) | Node::Inner(_) | Node::Missing => node.page()?,
        };

        self.bytes.update(|bytes| bytes + page.bytes().len());
        pages.insert(node.hash(), page.clone());
        Ok(page)
    }

    fn fetched(&self, id: &PageId) -> Result<Page, Missing> {
        if let Some(bytes) = (self.fetch)(id)
            && let Ok(page) = Page::from_bytes(bytes)
            && page.hash() == id.digest
            && page.is_leaf() == (id.level == 0)
        {
            return Ok(page);
        }

        self.lacking.borrow_mut().get_or_insert_with(|| id.clone());
        Err(Missing)
    }
}

/// Returns the child at `index` of the inner `node`, whose page is `page`.
fn child(node: &Node, page: &Page, index: usize) -> Result<Node, Missing> {
    let Node::Dropped(parent) = node else {
        return node.below().get(index).cloned().ok_or(Missing);
    };
    let (low, digest) = page.rows().nth(index).ok_or(Missing)?;
    Ok(Node::Dropped(Arc::new(PageId {
        digest: Digest(digest.try_into().or(Err(Missing))?),
        level: parent.level.checked_sub(1).ok_or(Missing)?,
        low: page.slice_ref(low),
    })))
}

/// Builds the subtree with the digest `hash` from `pages`. Each page may appear in the tree only
/// once, except for empty leaves. Otherwise a few forged pages could refer to the same children
/// repeatedly and form an exponentially large tree.
fn link(hash: &[u8], pages: &mut BTreeMap<Digest, Page>, levels: u8) -> Node {
    if levels == 0 {
        return Node::Missing;
    }
    let hash = hash.try_into().map(Digest).ok();
    let Some(page) = hash.and_then(|hash| pages.remove(&hash)) else {
        return Node::Missing;
    };

    if page.is_leaf() {
        if page.row_bytes().is_empty() {
            pages.insert(page.hash(), page.clone());
        }
        return Node::Leaf(Leaf::new(page));
    }

    let below = page.rows().map(|(_, hash)| link(hash, pages, levels - 1));
    let below = below.collect();
    Node::proved(page, below)
}

fn get(
    root: &Node,
    key: &[u8],
    open: impl Fn(&Node) -> Result<Page, Missing>,
) -> Result<Option<Bytes>, Missing> {
    let mut node = root.clone();
    loop {
        let page = open(&node)?;
        if page.is_leaf() {
            return Ok(page.get(key));
        }
        node = child(&node, &page, page.child_of(key))?;
    }
}

/// Scans the subtree, and returns false if the callback `each` has stopped the scan.
fn scan(
    node: &Node,
    from: &[u8],
    open: &dyn Fn(&Node) -> Result<Page, Missing>,
    each: &mut dyn FnMut(Bytes, Bytes) -> Result<bool, Missing>,
) -> Result<bool, Missing> {
    let page = open(node)?;
    if page.is_leaf() {
        for (key, body) in page.rows().skip_while(|(key, _)| *key < from) {
            if !each(page.slice_ref(key), page.slice_ref(body))? {
                return Ok(false);
            }
        }
        return Ok(true);
    }

    for index in page.child_of(from)..page.rows().count() {
        if !scan(&child(node, &page, index)?, from, open, each)? {
            return Ok(false);
        }
    }
    Ok(true)
}
