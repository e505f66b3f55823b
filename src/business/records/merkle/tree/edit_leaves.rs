//! Merges edits into the leaves of the ordered tree, and splits the leaves that become too large.
//!
//! Rows stay encoded throughout. The unchanged rows between two edits are copied as one run, and so
//! are their digests.
//!
//! Invariants:
//! - A stored leaf has at most `STORED_BYTES_MAX` bytes, or a single row. Tested by
//!   `batches_of_edits_do_what_they_do_to_a_plain_map`. Asserted in `add_leaf`.

use std::ops::Range;

use bytes::BytesMut;
use consortium_application::Change;

use super::bounds::shared_bytes;
use super::digests::row_digests;
use super::edit::{Batch, Origin, Rewritten};
use super::page::{Hashing, encode_row, row_bytes, rows_in};
use super::route::{Visit, announce};
use super::stored_page::{Layout, NewPage, Rows};
use super::unhashed::NewLeaves;

/// Applies the edits of `visits` to their leaves, and returns the resulting leaves in key order.
pub(super) fn rewrite_leaves(
    batch: &Batch<'_>,
    visits: &[Visit<'_>],
    fences: &mut Vec<Change>,
) -> Vec<Rewritten> {
    let Batch { hashing, cache, .. } = *batch;
    let pages = announce(visits);
    let put_digests = put_digests(batch, visits);
    let mut put_digests = put_digests.iter();

    // Some of the leaves will be split.
    let count = visits.len() + visits.len() / 2;
    let mut leaves = NewLeaves::new(cache, count);
    let mut origins = Vec::with_capacity(count);
    let mut merge = Merge::default();
    let mut spare = BytesMut::new();

    for (step, visit) in visits.iter().enumerate() {
        if let Some(next) = visits.get(step + 1) {
            next.node.prefetch();
            pages[step + 1].prefetch();
        }

        let leaf = visit
            .node
            .as_leaf()
            .expect("an edited page must be present");
        let edits = &batch.edits[visit.edits.clone()];

        let page = leaf.with_rows(|old| {
            let converted;
            let old = if old.hashing == hashing {
                old
            } else {
                converted = row_digests(rows_in(old.encoded));
                Rows {
                    hashing,
                    encoded: old.encoded,
                    digests: &converted,
                }
            };

            // Rows that fit in one leaf are copied straight into its page.
            let layout = merge.plan(old, edits);
            let mut page = if layout.fits() {
                cache.page(layout)
            } else {
                NewPage::reusing(std::mem::take(&mut spare), layout)
            };
            merge.write(old, edits, &mut put_digests, &mut page);
            page
        });
        cache.retire(leaf);

        origins.push(Origin::replacing(visit.position));
        let mut rest = page.rows();
        if rest.layout().fits() {
            leaves.add(page);
            continue;
        }

        while let Some((layout, separator)) = first_leaf(rest) {
            let first;
            (first, rest) = rest.split(layout);
            add_leaf(&mut leaves, first);
            let origin = Origin::split_off(visit.position, 0, separator, hashing, fences);
            origins.push(origin);
        }
        add_leaf(&mut leaves, rest);
        spare = page.into_buffer();
    }

    Rewritten::all(origins, leaves.finish())
}

/// Returns the digests of the rows that `visits` put, or nothing if pages are hashed whole.
fn put_digests(batch: &Batch<'_>, visits: &[Visit<'_>]) -> Vec<[u8; 32]> {
    let (Hashing::ByRows, Some(first), Some(last)) = (batch.hashing, visits.first(), visits.last())
    else {
        return Vec::new();
    };

    let edits = batch.edits[first.edits.start..last.edits.end].iter();
    row_digests(edits.filter_map(|(key, body)| Some((&key[..], body.as_deref()?))))
}

/// Adds a leaf with `rows`, which [`first_leaf`] has measured.
fn add_leaf(leaves: &mut NewLeaves<'_>, rows: Rows<'_>) {
    if !rows.layout().fits() {
        let second_row = rows_in(rows.encoded).nth(1);
        assert!(second_row.is_none(), "an oversized leaf must have one row");
    }

    leaves.add_rows(rows);
}

/// If `rows` must be split, returns the layout of the first leaf, and the shortest key that
/// separates the next one from it.
fn first_leaf(rows: Rows<'_>) -> Option<(Layout, &[u8])> {
    let all = rows.layout();
    if all.fits() {
        return None;
    }

    let leaves = all.content_bytes().div_ceil(all.content_bytes_max());
    let share = all.content_bytes().div_ceil(leaves);
    let mut first = Layout::empty(rows.hashing);
    let mut last_key: &[u8] = &[];
    for row in rows_in(rows.encoded) {
        let (key, _) = row;
        let longer = first.with_row(row_bytes(row));
        if first.row_bytes > 0 && (first.content_bytes() >= share || !longer.fits()) {
            return Some((first, &key[..=shared_bytes(last_key, key)]));
        }
        first = longer;
        last_key = key;
    }

    None
}

/// Merges edits into the rows of a leaf.
#[derive(Default)]
struct Merge {
    /// The runs of old rows that are kept: one before each edit, and one after the last.
    kept: Vec<Run>,
}

/// Consecutive rows of a leaf.
struct Run {
    bytes: Range<usize>,
    digests: Range<usize>,
}

impl Run {
    /// Returns the rows that `end` has in addition to `start`.
    fn between(start: Layout, end: Layout) -> Self {
        Self {
            bytes: start.row_bytes..end.row_bytes,
            digests: start.digests..end.digests,
        }
    }

    fn copy(&self, old: Rows<'_>, page: &mut NewPage) {
        page.append_encoded(&old.encoded[self.bytes.clone()]);
        page.append_digests(&old.digests[self.digests.clone()]);
    }
}

impl Merge {
    /// Finds the places of `edits` in `old`, and returns the layout of the result.
    fn plan(&mut self, old: Rows<'_>, edits: &[Change]) -> Layout {
        self.kept.clear();
        let mut rows = rows_in(old.encoded).peekable();
        let mut passed = Layout::empty(old.hashing);
        let mut result = Layout::empty(old.hashing);
        for (key, body) in edits {
            let start = passed;
            while let Some(row) = rows.next_if(|row| row.0 < &key[..]) {
                passed = passed.with_row(row_bytes(row));
            }
            self.kept.push(Run::between(start, passed));

            if let Some(replaced) = rows.next_if(|row| row.0 == &key[..]) {
                passed = passed.with_row(row_bytes(replaced));
            }
            if let Some(body) = body {
                result = result.with_row(row_bytes((key, body)));
            }
        }
        self.kept.push(Run::between(passed, old.layout()));

        for run in &self.kept {
            result.row_bytes += run.bytes.len();
            result.digests += run.digests.len();
        }
        result
    }

    /// Writes the result of the last plan, whose arguments were `old` and `edits`, to `page`.
    fn write(
        &self,
        old: Rows<'_>,
        edits: &[Change],
        put_digests: &mut std::slice::Iter<'_, [u8; 32]>,
        page: &mut NewPage,
    ) {
        self.kept[0].copy(old, page);
        for ((key, body), kept) in edits.iter().zip(&self.kept[1..]) {
            if let Some(body) = body {
                encode_row(key, body, |part| page.append_encoded(part));
                page.append_digests(put_digests.next().copied().as_slice());
            }
            kept.copy(old, page);
        }
    }
}
