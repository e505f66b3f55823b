//! The body of a fence, which says what the rows do not tell about the page that starts there.
//!
//! ```text
//! hashed whole     nothing, or 1 for a pin
//! dropped          2 and the page's digest
//! hashed by rows   4, or 5 for a pin
//! ```
//!
//! No mark starts with 3, which the directory of a saved tree uses (see `saved`).

use bytes::Bytes;
use consortium_crypto::Digest;

use super::page::Hashing;

const PINNED: u8 = 1;
const DROPPED: u8 = 2;
const BY_ROWS: u8 = 4;
const PINNED_BY_ROWS: u8 = 5;

/// The mark of a page that has not been dropped.
#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    pub(super) hashing: Hashing,
    pub(super) is_pinned: bool,
}

impl Mark {
    /// Decodes a mark. Unknown bytes count as the empty mark, because the root is checked later.
    pub(super) fn read(bytes: &[u8]) -> Self {
        let hashing = match bytes {
            [BY_ROWS | PINNED_BY_ROWS] => Hashing::ByRows,
            _ => Hashing::Whole,
        };
        let is_pinned = matches!(bytes, [PINNED | PINNED_BY_ROWS]);
        Self { hashing, is_pinned }
    }

    pub(super) fn to_bytes(self) -> Bytes {
        Bytes::from_static(match (self.hashing, self.is_pinned) {
            (Hashing::Whole, false) => &[],
            (Hashing::Whole, true) => &[PINNED],
            (Hashing::ByRows, false) => &[BY_ROWS],
            (Hashing::ByRows, true) => &[PINNED_BY_ROWS],
        })
    }
}

pub(super) fn dropped_mark(digest: &Digest) -> Bytes {
    [&[DROPPED], &digest.0[..]].concat().into()
}

/// Parses the output of [`dropped_mark`].
pub(super) fn dropped_digest(mark: &[u8]) -> Option<Digest> {
    mark.strip_prefix(&[DROPPED])?.try_into().ok().map(Digest)
}
