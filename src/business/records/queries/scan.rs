//! The reads of rows that all queries share.

use bytes::Bytes;

use crate::encoding::query::{Next, Range};
use crate::encoding::rows::{self, ENTRY, Head};
use crate::merkle::tree::{Missing, Walk};

/// Calls the closure `each` with the key and body of every row of the given kind in `range`. The
/// closure returns the number of results so far, and the scan stops when that number reaches the
/// limit. Returns the position at which the next page starts.
pub(crate) fn each_row(
    walk: &Walk,
    kind: u8,
    range: &Range,
    mut each: impl FnMut(Bytes, Bytes) -> Result<usize, Missing>,
) -> Result<Option<Next>, Missing> {
    let prefix = rows::row(kind, &range.prefix);
    let from = rows::row(kind, &range.from).max(prefix.clone());

    let mut first = None;
    let mut last = None;
    let mut next = None;
    let mut count = 0;
    let scanned = walk.scan(&from, |row, body| {
        if !row.starts_with(&prefix) {
            return Ok(false);
        }

        let key = row.slice(1..);
        if count >= usize::from(range.limit) {
            next = Some(key);
            return Ok(false);
        }

        if kind == ENTRY && last.is_none() && row[..] > from[..] {
            first = Some(key.clone());
        }
        count = each(key.clone(), body)?;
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

pub(crate) fn head(walk: &Walk, key: &[u8]) -> Result<Option<Head>, Missing> {
    let body = walk.get(&rows::row(ENTRY, key))?;
    body.as_ref().map(read_head).transpose()
}

pub(crate) fn read_head(body: &Bytes) -> Result<Head, Missing> {
    Head::from_body(body).or(Err(Missing))
}
