//! Finds the leaves that a block will read, before its operations ask for them.
//!
//! Operations execute one at a time, so each lookup would otherwise wait for memory at several
//! levels of the tree, and for the disk if its page is not in memory. But the keys are known in
//! advance. Their leaves are therefore found together, and the store starts to read all missing
//! pages at once. An operation that asks for the expected key gets its leaf without a second walk.
//!
//! Invariants:
//! - Looking ahead never affects a result. A leaf is used only for the key and the tree for which
//!   it was found. Tested by `a_key_is_found_again_after_the_tree_has_changed_within_the_block`.

use std::ops::Range;

use consortium_application::kv;

use crate::encoding::operation::Operation;
use crate::encoding::rows::{self, ENTRY, Head};
use crate::encoding::transaction::{KEYS_MAX, Transaction};
use crate::merkle::tree::{Cache, Located, Tree};

/// The number of keys that are looked up together. Their pages take at most 4 MiB of the cache.
const WINDOW_KEYS: usize = 1024;
/// The number of keys of a block that are listed, which is as many as a block may execute.
const BLOCK_KEYS_MAX: usize = 64 << 10;
/// The number of pages that a block may announce, and how many each operation adds. That is about
/// what its budget lets it read, so rejected operations cannot cause many more reads.
const ANNOUNCED_PAGES_MIN: usize = 8 << 10;
const ANNOUNCED_PAGES_PER_OPERATION: usize = 2;

/// Returns whether changing a key with this entry drops its oldest version, which is then read.
pub(crate) type DropsOldest<'a> = &'a dyn Fn(&[u8], &Head) -> bool;

/// The keys of the block that is executing.
#[derive(Debug, Default)]
pub(crate) struct Lookahead {
    /// The rows of the keys' newest versions, one after the other, and the place of each.
    bytes: Vec<u8>,
    rows: Vec<Range<usize>>,
    /// The index in `rows` of each operation's first key.
    firsts: Vec<usize>,
    /// The index of the key that is expected next.
    next: usize,
    /// The leaves of the keys from the index `window_start`, and the tree that they belong to.
    window: Vec<Located>,
    window_start: usize,
    tree: Option<Tree>,
    announcements_left: usize,
}

impl Lookahead {
    /// Lists the keys of a block's operations.
    pub(crate) fn of_block(operations: &[&[u8]]) -> Self {
        let mut ahead = Self {
            rows: Vec::with_capacity(operations.len()),
            firsts: Vec::with_capacity(operations.len()),
            announcements_left: ANNOUNCED_PAGES_MIN
                + ANNOUNCED_PAGES_PER_OPERATION * operations.len(),
            ..Self::default()
        };

        for bytes in operations {
            ahead.firsts.push(ahead.rows.len());
            if Operation::has_records_tag(bytes) {
                Transaction::visit_keys(bytes, |key| ahead.add(key));
            } else if let Ok(Some(key)) =
                kv::Operation::from_bytes(bytes).map(|operation| operation.key())
            {
                ahead.add(key);
            }
        }

        ahead
    }

    /// Lists the keys of one update, which are known only when it has been decoded.
    pub(crate) fn of_keys<'k>(keys: impl Iterator<Item = &'k [u8]>) -> Self {
        let mut ahead = Self::default();
        for key in keys {
            ahead.push(key);
        }

        ahead.announcements_left = ANNOUNCED_PAGES_PER_OPERATION * ahead.rows.len();
        ahead
    }

    fn add(&mut self, key: &[u8]) {
        let first = self.firsts.last().copied().unwrap_or(0);
        if self.rows.len() < BLOCK_KEYS_MAX.min(first + KEYS_MAX) {
            self.push(key);
        }
    }

    fn push(&mut self, key: &[u8]) {
        let start = self.bytes.len();
        self.bytes.push(ENTRY);
        self.bytes.extend_from_slice(key);
        self.rows.push(start..self.bytes.len());
    }

    /// Expects the first key of the operation at `index`.
    pub(crate) fn begin_operation(&mut self, index: usize) {
        self.next = self.firsts[index];
    }

    /// Returns the leaf of `row` in `tree`, if that is the expected row.
    pub(super) fn take(
        &mut self,
        row: &[u8],
        tree: &Tree,
        cache: &mut Cache,
        drops_oldest: DropsOldest<'_>,
    ) -> Option<&Located> {
        let index = self.next;
        if self.bytes[self.rows.get(index)?.clone()] != *row {
            return None;
        }

        let is_current = self.tree.as_ref().is_some_and(|own| own.is_same(tree));
        let window = self.window_start..self.window_start + self.window.len();
        if !is_current || !window.contains(&index) {
            self.move_window(tree, cache, drops_oldest);
        }

        self.next += 1;
        let (leaf, later) = self.window[index - self.window_start..].split_first()?;
        if let Some(next) = later.first()
            && !next.is_same(leaf)
        {
            next.prefetch();
        }
        Some(leaf)
    }

    fn move_window(&mut self, tree: &Tree, cache: &mut Cache, drops_oldest: DropsOldest<'_>) {
        let rows = self.rows[self.next..].iter().take(WINDOW_KEYS);
        let rows = rows.map(|row| &self.bytes[row.clone()]);

        self.window_start = self.next;
        self.tree = Some(tree.clone());
        self.window.clear();
        self.window.reserve(rows.len());
        tree.locate(rows.clone(), &mut self.window);

        let left = &mut self.announcements_left;
        announce(tree, cache, rows.zip(&self.window), left, drops_oldest);
    }
}

/// Announces the pages that the expiry of `keys` will read.
pub(crate) fn announce_expiry<'a>(
    tree: &Tree,
    cache: &mut Cache,
    keys: impl Iterator<Item = &'a [u8]>,
) {
    let rows = Vec::from_iter(keys.map(|key| rows::row(ENTRY, key)));
    let rows = rows.iter().map(|row| &row[..]);
    let mut leaves = Vec::new();
    tree.locate(rows.clone(), &mut leaves);

    let mut left = ANNOUNCED_PAGES_MIN;
    announce(tree, cache, rows.zip(&leaves), &mut left, &|_, _| true);
}

/// Announces the pages of `entries` that are only on disk, while any announcements are `left`.
///
/// The row of a key's oldest version is only known from its entry, so this then reads the entries,
/// and announces the oldest versions that will be needed. If all entries are in memory, their
/// history probably is too. Oversized pages are too costly to read for an operation that may be
/// rejected.
fn announce<'a>(
    tree: &Tree,
    cache: &mut Cache,
    entries: impl Iterator<Item = (&'a [u8], &'a Located)> + Clone,
    left: &mut usize,
    drops_oldest: DropsOldest<'_>,
) {
    let left_before = *left;
    let count = announce_leaves(entries.clone().map(|(_, leaf)| leaf), left);
    if *left == left_before {
        return;
    }

    let entries = entries.take(count).filter(|(_, leaf)| leaf.is_ordinary());
    Located::read_ahead(entries.clone().map(|(_, leaf)| leaf), cache);
    let oldest = entries.filter_map(|(row, leaf)| {
        let key = &row[1..];
        let body = leaf.found(row).load(cache)?;
        let head = Head::from_body(&body).ok()?;
        let is_needed = head.oldest < head.version.number && drops_oldest(key, &head);
        is_needed.then(|| rows::earlier(key, head.oldest))
    });

    let oldest = Vec::from_iter(oldest);
    let mut leaves = Vec::new();
    tree.locate(oldest.iter().map(|row| &row[..]), &mut leaves);
    announce_leaves(leaves.iter(), left);
}

/// Returns how many of `leaves` it has dealt with before no announcement was `left`.
fn announce_leaves<'a>(leaves: impl Iterator<Item = &'a Located>, left: &mut usize) -> usize {
    let mut count = 0;
    let mut last = None;
    for leaf in leaves {
        // Ascending keys share their leaves.
        if leaf.is_on_disk() && !last.is_some_and(|last| leaf.is_same(last)) {
            if *left == 0 {
                break;
            }
            leaf.announce();
            *left -= 1;
            last = Some(leaf);
        }
        count += 1;
    }

    count
}
