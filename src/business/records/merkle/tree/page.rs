//! A page of the ordered tree, in the encoding of closed books and of proofs with whole pages.
//!
//! A page is a tag followed by its rows in ascending key order. A row is the key's length (u16),
//! the key, the body's length (u32) and the body, with little-endian lengths. In an inner page,
//! each row is a child's lower bound and digest.
//!
//! The tag is `05` for a leaf and `06` for an inner page if the page is hashed whole, with BLAKE3
//! under `Domain::Map`. That cannot collide with the map's hashes, whose tags end at `04`. The tags
//! are `10` and `11` if the page is hashed by rows (see `digests`).

use bytes::Bytes;
use consortium_application::map::VALUE_BYTES_MAX;
use consortium_application::read::{Bound, Cursor, ReadError, cursor_over, unknown};
use consortium_crypto::{Digest, Domain};

use super::digests;

const LEAF: u8 = 5;
const INNER: u8 = 6;

/// How the digest of a page is computed. One tree can have pages of both kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hashing {
    /// From all its bytes, as in formats 1 to 6. A proof must contain the whole page.
    Whole,
    /// From the digests of its rows, or of its bounds and children.
    ByRows,
}

impl Hashing {
    pub(super) fn leaf_tag(self) -> u8 {
        match self {
            Self::Whole => LEAF,
            Self::ByRows => digests::LEAF,
        }
    }

    pub(super) fn inner_tag(self) -> u8 {
        match self {
            Self::Whole => INNER,
            Self::ByRows => digests::INNER,
        }
    }
}

/// The length limits for the body of a row. A body is a value plus its metadata.
pub(crate) const BODY: Bound = Bound {
    field: "row",
    min: 0,
    max: VALUE_BYTES_MAX + 1024,
};

/// A key and its body.
pub(super) type Row<'a> = (&'a [u8], &'a [u8]);

/// An encoded page, which always consists of whole rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Page(Bytes);

impl Page {
    /// Creates a leaf that is hashed whole from runs of encoded rows.
    pub(super) fn of_rows(runs: &[&[u8]]) -> Self {
        let mut bytes = Vec::with_capacity(1 + runs.iter().map(|run| run.len()).sum::<usize>());
        bytes.push(LEAF);
        for run in runs {
            bytes.extend_from_slice(run);
        }
        Self(bytes.into())
    }

    /// Wraps bytes that this member has encoded or already checked.
    pub(super) fn trusted(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// Returns the page that `write` encodes.
    pub(super) fn written(write: impl FnOnce(&mut Vec<u8>)) -> Self {
        let mut bytes = Vec::with_capacity(1024);
        write(&mut bytes);
        Self(bytes.into())
    }

    /// Wraps `bytes` as a page, after checking that they consist of a known kind and whole rows.
    pub(crate) fn from_bytes(bytes: Bytes) -> Result<Self, ReadError> {
        let mut cursor = cursor_over(&bytes);
        let kind = cursor.u8()?;
        if !matches!(kind, LEAF | INNER | digests::LEAF | digests::INNER) {
            return Err(unknown("page", kind));
        }

        while !cursor.is_empty() {
            let (_, body) = read_row(&mut cursor)?;
            if kind == digests::INNER && body.len() != size_of::<Digest>() {
                return Err(unknown("page", kind));
            }
        }
        Ok(Self(bytes))
    }

    pub(crate) fn bytes(&self) -> &Bytes {
        &self.0
    }

    pub(super) fn into_bytes(self) -> Bytes {
        self.0
    }

    /// Returns the encoded rows, without the kind byte.
    pub(super) fn row_bytes(&self) -> &[u8] {
        &self.0[1..]
    }

    pub(super) fn is_leaf(&self) -> bool {
        matches!(self.0[0], LEAF | digests::LEAF)
    }

    pub(crate) fn hashing(&self) -> Hashing {
        match self.0[0] {
            LEAF | INNER => Hashing::Whole,
            _ => Hashing::ByRows,
        }
    }

    pub(crate) fn hash(&self) -> Digest {
        match self.hashing() {
            Hashing::Whole => Digest::of(Domain::Map, &self.0),
            Hashing::ByRows if self.is_leaf() => digests::leaf_digest(self.row_digests()),
            Hashing::ByRows => {
                let children = self.rows().map(|(_, digest)| {
                    Digest(digest.try_into().expect("a child must have a digest"))
                });
                digests::inner_digest(&self.bounds_digest(), children)
            }
        }
    }

    /// Computes the digests of the rows of a leaf.
    pub(crate) fn row_digests(&self) -> Vec<Digest> {
        let digests = digests::row_digests(self.rows());
        digests.into_iter().map(Digest).collect()
    }

    /// Computes the digest of the bounds of an inner page.
    pub(crate) fn bounds_digest(&self) -> Digest {
        digests::bounds_digest(self.rows().map(|(low, _)| low))
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Row<'_>> + Clone {
        rows_in(self.row_bytes())
    }

    /// Converts a slice of this page to [`Bytes`] without copying.
    pub(super) fn slice_ref(&self, part: &[u8]) -> Bytes {
        self.0.slice_ref(part)
    }

    /// Returns the index of the child of an inner page whose range contains `key`.
    pub(super) fn child_of(&self, key: &[u8]) -> usize {
        let later = self.rows().skip(1);
        later.take_while(|(low, _)| *low <= key).count()
    }
}

/// Returns the body of the row with this `key` among encoded `rows`.
pub(super) fn body_in<'a>(rows: &'a [u8], key: &[u8]) -> Option<&'a [u8]> {
    rows_in(rows).find(|row| row.0 == key).map(|row| row.1)
}

/// Returns the rows in `bytes`, which must have been checked or written by this member.
#[inline]
pub(super) fn rows_in(mut bytes: &[u8]) -> impl Iterator<Item = Row<'_>> + Clone {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (key, rest) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
        let (length, rest) = rest.split_first_chunk()?;
        let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        bytes = rest;
        Some((key, body))
    })
}

/// Returns the encoded size of a row.
#[inline]
pub(super) fn row_bytes(row: Row<'_>) -> usize {
    let (key, body) = row;
    2 + key.len() + 4 + body.len()
}

/// Appends an encoded row to `out`.
#[inline]
pub(crate) fn write_row(key: &[u8], body: &[u8], out: &mut Vec<u8>) {
    encode_row(key, body, |part| out.extend_from_slice(part));
}

/// Passes the parts of an encoded row to `append`.
#[inline]
pub(super) fn encode_row(key: &[u8], body: &[u8], mut append: impl FnMut(&[u8])) {
    let length = u16::try_from(key.len()).expect("the length of a row's key must fit in u16");
    assert!(
        body.len() <= BODY.max,
        "a row's body must be within the size limit"
    );

    append(&length.to_le_bytes());
    append(key);
    append(&(body.len() as u32).to_le_bytes());
    append(body);
}

/// Decodes the next row.
pub(crate) fn read_row<'a>(cursor: &mut Cursor<'a>) -> Result<Row<'a>, ReadError> {
    let length = cursor.u16()?;
    Ok((cursor.take(length.into())?, BODY.read(cursor)?))
}
