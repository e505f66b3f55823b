//! The scan of one page of rows, which all listings share.

use bytes::Bytes;

use crate::encoding::query::{Next, Range};
use crate::encoding::rows::{self, ENTRY};
use crate::merkle::tree::{Missing, Reads, Row};

/// Calls the closure `each` with the key and the row of every item of the given kind in `range`.
/// The closure returns the number of results so far, and the scan stops when that number reaches
/// the limit. Returns the position at which the next page starts.
pub(crate) fn each_row(
    tree: &dyn Reads,
    kind: u8,
    range: &Range,
    mut each: impl FnMut(Bytes, &Row) -> Result<usize, Missing>,
) -> Result<Option<Next>, Missing> {
    let prefix = rows::row(kind, &range.prefix);
    let from = rows::row(kind, &range.from).max(prefix.clone());

    let mut first = None;
    let mut last = None;
    let mut next = None;
    let mut count = 0;
    let scanned = tree.scan(&from, &mut |row| {
        if !row.key().starts_with(&prefix) {
            return Ok(false);
        }

        let key = row.key().slice(1..);
        if count >= usize::from(range.limit) {
            next = Some(key);
            return Ok(false);
        }

        if kind == ENTRY && last.is_none() && *row.key() > from {
            first = Some(key.clone());
        }
        count = each(key.clone(), row)?;
        last = Some(key);
        Ok(true)
    });

    if scanned.is_err() {
        // A key that equals a closed prefix keeps its row, but not its earlier versions. The next
        // page then starts at that key, so that it is read from the book.
        next = Some(match last {
            Some(last) => [&last[..], &[0]].concat().into(),
            None => first.ok_or(Missing)?,
        });
    }
    Ok(next.map(Next::Key))
}
