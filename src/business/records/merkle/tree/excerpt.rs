//! Reads the part of the ordered tree that a proof contains, which is called an *excerpt*.
//!
//! An excerpt has no bounds to search by, except where a read relies on them. It is therefore
//! flattened into the sequence of keys that it shows, which are those of rows and of bounds, with a
//! *gap* wherever a row or a subtree is withheld. `excerpt_bytes` has the encoding.
//!
//! Invariants:
//! - A read never passes a gap, so nothing that is withheld can appear to be absent. Tested by
//!   `withholding_any_part_never_changes_what_a_read_returns`.

use bytes::Bytes;
use consortium_crypto::Digest;

use super::row::{Missing, Reads, Row, Visit};

/// The rows and bounds that a proof shows. They can be trusted once [`Excerpt::root`] has been
/// compared with a certified digest.
#[derive(Debug, Default)]
pub(crate) struct Excerpt {
    pub(super) root: Digest,
    items: Vec<Item>,
    /// Whether a gap follows the last item.
    ends_in_gap: bool,
}

#[derive(Debug)]
struct Item {
    key: Bytes,
    kind: Kind,
    follows_gap: bool,
}

#[derive(Debug)]
pub(super) enum Kind {
    /// The rows before this item have lower keys, and those after it do not.
    Bound,
    /// A row of a leaf with row digests.
    Row(Row),
    /// A row of a leaf that is hashed as a whole, which a proof cannot leave out.
    RowOfWholePage(Row),
}

impl Item {
    fn row(&self) -> Option<&Row> {
        match &self.kind {
            Kind::Bound => None,
            Kind::Row(row) | Kind::RowOfWholePage(row) => Some(row),
        }
    }
}

impl Excerpt {
    pub(super) fn push(&mut self, key: Bytes, kind: Kind) {
        let follows_gap = std::mem::take(&mut self.ends_in_gap);
        self.items.push(Item {
            key,
            kind,
            follows_gap,
        });
    }

    pub(super) fn push_gap(&mut self) {
        self.ends_in_gap = true;
    }

    /// Returns the digest of the tree's root.
    pub(crate) fn root(&self) -> Digest {
        self.root
    }

    /// Returns the number of keys that it shows, including those of bounds.
    pub(crate) fn keys_count(&self) -> usize {
        self.items.len()
    }

    /// Returns whether it shows a value that no read has taken.
    pub(crate) fn has_unread_value(&self) -> bool {
        let mut rows = self.items.iter().filter_map(Item::row);
        rows.any(Row::has_unread_value)
    }

    /// Returns whether it shows a value that no read has taken, and that could have been withheld.
    pub(crate) fn has_needless_value(&self) -> bool {
        let mut items = self.items.iter();
        items.any(|item| matches!(&item.kind, Kind::Row(row) if row.has_unread_value()))
    }

    /// Returns the row with `key` if that is shown, and the index of the first item above `key`.
    fn seek(&self, key: &[u8]) -> (Option<&Row>, usize) {
        let above = self.items.partition_point(|item| item.key[..] <= *key);
        let last = self.items[..above].last();
        let found = last.filter(|item| item.key == key).and_then(Item::row);
        (found, above)
    }

    /// Returns the item at `index`, or `None` at the end. Fails if a gap comes before that.
    fn next(&self, index: usize) -> Result<Option<&Item>, Missing> {
        let item = self.items.get(index);
        if item.map_or(self.ends_in_gap, |item| item.follows_gap) {
            return Err(Missing);
        }
        Ok(item)
    }
}

impl Reads for Excerpt {
    fn get(&self, key: &[u8]) -> Result<Option<Row>, Missing> {
        let (found, above) = self.seek(key);
        if found.is_none() {
            self.next(above)?;
        }
        Ok(found.cloned())
    }

    fn first_from(&self, from: &[u8]) -> Result<Option<Row>, Missing> {
        let mut first = None;
        self.scan(from, &mut |row| {
            first = Some(row.clone());
            Ok(false)
        })?;
        Ok(first)
    }

    fn scan(&self, from: &[u8], each: Visit<'_>) -> Result<(), Missing> {
        let (found, mut index) = self.seek(from);
        if let Some(row) = found
            && !each(row)?
        {
            return Ok(());
        }

        while let Some(item) = self.next(index)? {
            if let Some(row) = item.row()
                && !each(row)?
            {
                break;
            }
            index += 1;
        }
        Ok(())
    }
}
