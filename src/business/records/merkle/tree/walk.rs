//! Reads the ordered tree and records what it opens, which then serves as the proof.
//!
//! A read that finds its key needs only that row. Otherwise it must also show that no row lies in
//! between, so it needs the key on either side. At the edge of a leaf, it needs the bounds of the
//! page above instead, because the adjacent leaf may have been dropped. A scan needs the key of
//! every row that it passes, so a prover cannot omit one.
//!
//! A dropped page is fetched from the caller, and then appears in the proof like any other.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::Digest;

use super::Tree;
use super::digests::split_body;
use super::node::{Node, PageId};
use super::page::Page;
use super::row::{Extent, Missing, Parts, Reads, Row, Visit};

/// The maximum depth of the tree in a proof. No real tree is even half as deep.
pub(super) const LEVELS_MAX: u8 = 32;

/// Returns the bytes of a dropped page, if they are available. They need not be trustworthy.
pub type Fetch<'a> = &'a dyn Fn(&PageId) -> Option<Bytes>;

/// Pages from a proof or an anchor, each under the digest that was computed from it.
#[derive(Debug, Default)]
pub(crate) struct KnownPages(pub(super) BTreeMap<Digest, Known>);

#[derive(Clone, Debug)]
pub(super) enum Known {
    Page(Page),
    /// A leaf with row digests, whose rows may be incomplete.
    Rows(Vec<Parts>),
}

impl KnownPages {
    /// Adds a whole page, and returns its digest.
    pub(crate) fn insert(&mut self, page: Page) -> Digest {
        let digest = page.hash();
        self.0.insert(digest, Known::Page(page));
        digest
    }
}

/// A page that a read has opened.
pub(super) struct Opened {
    /// The page, unless it is a leaf of which only [`Known::Rows`] are available.
    pub(super) page: Option<Page>,
    /// The rows, if it is a leaf.
    pub(super) rows: Vec<Row>,
    /// Whether a read relies on the bounds of the page's children.
    pub(super) needs_bounds: Cell<bool>,
    node: Node,
    place: Place,
}

/// The digest of a page's parent and the page's index in it, or `None` for the root.
type Place = Option<(Digest, usize)>;

impl Opened {
    /// Returns the page if it is an inner one.
    pub(super) fn inner(&self) -> Option<&Page> {
        self.page.as_ref().filter(|page| !page.is_leaf())
    }

    /// Returns the index of the first row of a leaf that is known to be at or after `key`.
    fn position(&self, key: &[u8]) -> usize {
        let is_reached = |row: &Row| row.parts().key().is_some_and(|own| own[..] >= *key);
        let index = self.rows.iter().position(is_reached);
        index.unwrap_or(self.rows.len())
    }

    fn has_key_at(&self, index: usize, key: &[u8]) -> bool {
        self.rows.get(index).is_some_and(|row| row.key() == key)
    }

    /// Takes the key of the row at `index`. Beyond the edge of the leaf, it takes the bounds of
    /// `edge` instead, which is `None` at the edge of the whole tree.
    fn need_neighbour(&self, index: Option<usize>, edge: Option<&Self>) -> Result<(), Missing> {
        if let Some(row) = index.and_then(|index| self.rows.get(index)) {
            return row.need(Extent::Key);
        }

        if let Some(page) = edge {
            page.needs_bounds.set(true);
        }
        Ok(())
    }
}

/// A sequence of reads on one tree, with the pages that they have opened.
pub(crate) struct Walk<'a> {
    root: Node,
    known: Option<&'a KnownPages>,
    fetch: Fetch<'a>,
    /// The first dropped page that could not be fetched.
    lacking: RefCell<Option<PageId>>,
    pages: RefCell<BTreeMap<Digest, Rc<Opened>>>,
    /// The total size of the opened pages.
    bytes: Cell<usize>,
    /// Once the opened pages exceed this size, a read that needs another page fails. The limit is
    /// enforced only after a scan has returned its first row, so that every proof contains one.
    bytes_max: usize,
    has_answer: Cell<bool>,
}

impl<'a> Walk<'a> {
    /// Starts a sequence of reads on `tree` that opens at most about `bytes_max` bytes of pages.
    pub(crate) fn of_tree(tree: &Tree, bytes_max: usize) -> Self {
        Self {
            root: tree.root.clone(),
            known: None,
            fetch: &|_| None,
            lacking: RefCell::default(),
            pages: RefCell::default(),
            bytes: Cell::new(0),
            bytes_max,
            has_answer: Cell::new(false),
        }
    }

    /// Starts a sequence of reads on the partial tree that `pages` form under the digest `root`.
    pub(crate) fn of_pages(root: &Digest, pages: &'a KnownPages) -> Self {
        Self::of_tree(&Tree::dropped(*root, LEVELS_MAX - 1), usize::MAX).knowing(pages)
    }

    /// Sets the pages that need not be fetched.
    pub(crate) fn knowing(self, pages: &'a KnownPages) -> Self {
        let known = Some(pages);
        Self { known, ..self }
    }

    /// Sets the source of dropped pages.
    pub(crate) fn fetching(self, fetch: Fetch<'a>) -> Self {
        Self { fetch, ..self }
    }

    /// Opens the pages on the path to the node at `level` that starts at `low`, except its own.
    pub(crate) fn open_above(&self, low: &[u8], level: u8) -> Result<(), Missing> {
        self.node_at(low, level).map(drop)
    }

    /// Visits the pages of the subtree at `level` that starts at `low`, parents first, and skips
    /// those that end before the key `from`. `is_wanted` is asked before each page is read.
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

            let page = self.whole_page(&node)?;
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
        let mut place = None;
        while node.level() > level {
            let opened = self.open(node, place)?;
            let page = opened.inner().ok_or(Missing)?;
            let index = page.child_of(low);
            node = child(&opened.node, page, index)?;
            place = Some((opened.node.hash(), index));
        }
        Ok(node)
    }

    /// Returns a dropped page that a read needed, and that was not available or not complete.
    pub(crate) fn lacking(&self) -> Option<PageId> {
        if let Some(id) = &*self.lacking.borrow() {
            return Some(id.clone());
        }

        let is_short = |row: &Row| row.needed() > row.parts().extent();
        for opened in self.pages.borrow().values() {
            if let Node::Dropped(id) = &opened.node
                && opened.rows.iter().any(is_short)
            {
                return Some(PageId::clone(id));
            }
        }
        None
    }

    /// Returns the whole pages that have been opened, in ascending order of their digests.
    pub(crate) fn pages(&self) -> Vec<(Digest, Page)> {
        let pages = self.pages.borrow();
        let whole = pages.iter();
        let whole = whole.filter_map(|(digest, opened)| Some((*digest, opened.page.clone()?)));
        whole.collect()
    }

    /// Returns whether the opened leaves have a value that no read has taken.
    pub(crate) fn has_unread_value(&self) -> bool {
        let pages = self.pages.borrow();
        let mut rows = pages.values().flat_map(|opened| &opened.rows);
        rows.any(Row::has_unread_value)
    }

    /// Makes the proof include all bounds of the opened pages, so that another walk can use it.
    pub(crate) fn need_all_bounds(&self) {
        for opened in self.pages.borrow().values() {
            opened.needs_bounds.set(true);
        }
    }

    pub(super) fn root(&self) -> Digest {
        self.root.hash()
    }

    pub(super) fn opened(&self, digest: &Digest) -> Option<Rc<Opened>> {
        self.pages.borrow().get(digest).cloned()
    }

    fn open_child(&self, parent: &Opened, index: usize) -> Result<Rc<Opened>, Missing> {
        let node = child(&parent.node, parent.inner().ok_or(Missing)?, index)?;
        self.open(node, Some((parent.node.hash(), index)))
    }

    fn open(&self, node: Node, place: Place) -> Result<Rc<Opened>, Missing> {
        let digest = node.hash();
        if let Some(opened) = self.opened(&digest) {
            // Only an empty leaf can be in several places. Otherwise a few forged pages could refer
            // to the same children repeatedly and form an exponentially large tree.
            let is_empty_leaf = opened.inner().is_none() && opened.rows.is_empty();
            if opened.place != place && !is_empty_leaf {
                return Err(Missing);
            }
            return Ok(opened);
        }
        if self.has_answer.get() && self.bytes.get() > self.bytes_max {
            return Err(Missing);
        }

        let known = match self.known.and_then(|pages| pages.0.get(&digest)) {
            Some(known) => known.clone(),
            None => Known::Page(self.whole_page(&node)?),
        };
        let (page, rows) = match known {
            Known::Rows(rows) => (None, rows.into_iter().map(Row::new).collect()),
            Known::Page(page) => {
                self.bytes.update(|bytes| bytes + page.bytes().len());
                let rows = whole_rows(&page).collect();
                (Some(page), rows)
            }
        };

        let opened = Rc::new(Opened {
            page,
            rows,
            needs_bounds: Cell::new(false),
            node,
            place,
        });
        self.pages.borrow_mut().insert(digest, Rc::clone(&opened));
        Ok(opened)
    }

    fn whole_page(&self, node: &Node) -> Result<Page, Missing> {
        let Node::Dropped(id) = node else {
            return node.page();
        };

        if let Some(bytes) = (self.fetch)(id)
            && let Ok(page) = Page::from_bytes(bytes)
            && page.hash() == id.digest
            && page.is_leaf() == (id.level == 0)
        {
            return Ok(page);
        }

        let mut lacking = self.lacking.borrow_mut();
        lacking.get_or_insert_with(|| PageId::clone(id));
        Err(Missing)
    }

    fn scan_root(&self, from: &[u8], each: Visit<'_>) -> Result<(), Missing> {
        let root = self.open(self.root.clone(), None)?;
        self.scan_page(&root, Some(from), None, each).map(drop)
    }

    /// Scans the rows below `opened`, and returns false if `each` has stopped the scan. `from` is
    /// `None` if the scan has begun before this page. `left` has the page's lower bound.
    fn scan_page(
        &self,
        opened: &Opened,
        from: Option<&[u8]>,
        left: Option<&Opened>,
        each: Visit<'_>,
    ) -> Result<bool, Missing> {
        if let Some(page) = opened.inner() {
            let first = from.map_or(0, |from| page.child_of(from));
            let left = if first > 0 { Some(opened) } else { left };
            for index in first..page.rows().count() {
                let from = if index == first { from } else { None };
                let child = self.open_child(opened, index)?;
                if !self.scan_page(&child, from, left, each)? {
                    return Ok(false);
                }
            }
            return Ok(true);
        }

        let mut first = 0;
        if let Some(from) = from {
            first = opened.position(from);
            if !opened.has_key_at(first, from) {
                opened.need_neighbour(first.checked_sub(1), left)?;
            }
        }

        for row in &opened.rows[first..] {
            row.need(Extent::Key)?;
            if !each(row)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Reads for Walk<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Row>, Missing> {
        // These are the pages that have the lower and the upper bound of the leaf.
        let mut left = None;
        let mut right = None;
        let mut opened = self.open(self.root.clone(), None)?;
        while let Some(page) = opened.inner() {
            let index = page.child_of(key);
            if index > 0 {
                left = Some(Rc::clone(&opened));
            }
            if index + 1 < page.rows().count() {
                right = Some(Rc::clone(&opened));
            }
            opened = self.open_child(&opened, index)?;
        }

        let index = opened.position(key);
        if opened.has_key_at(index, key) {
            let row = &opened.rows[index];
            row.need(Extent::Key)?;
            return Ok(Some(row.clone()));
        }

        opened.need_neighbour(index.checked_sub(1), left.as_deref())?;
        opened.need_neighbour(Some(index), right.as_deref())?;
        Ok(None)
    }

    fn first_from(&self, from: &[u8]) -> Result<Option<Row>, Missing> {
        let mut first = None;
        self.scan_root(from, &mut |row| {
            first = Some(row.clone());
            Ok(false)
        })?;
        Ok(first)
    }

    fn scan(&self, from: &[u8], each: Visit<'_>) -> Result<(), Missing> {
        self.scan_root(from, &mut |row| {
            let is_wanted = each(row)?;
            self.has_answer.set(true);
            Ok(is_wanted)
        })
    }
}

/// Returns the rows of `page` if it is a leaf, and otherwise none.
pub(super) fn whole_rows(page: &Page) -> impl Iterator<Item = Row> {
    let rows = page.rows().take_while(|_| page.is_leaf());
    rows.map(|(key, body)| {
        Row::new(Parts::Whole {
            key: page.slice_ref(key),
            body: page.slice_ref(body),
            metadata_bytes: split_body(key, body).0.len(),
        })
    })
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
