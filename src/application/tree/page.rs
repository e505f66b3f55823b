//! A page of the ordered tree, in the encoding that is hashed and included in proofs.
//!
//! A page is `05` for a leaf or `06` for an inner page, followed by its rows in ascending key
//! order. A row is the key's length (u16), the key, the body's length (u32) and the body, with
//! little-endian lengths. In an inner page, each row is a child's lower bound and digest.
//!
//! The digest is BLAKE3 under `Domain::Map`. It cannot collide with the map's hashes, whose tags
//! end at `04`.

use bytes::Bytes;
use consortium_crypto::{Digest, Domain};

use super::super::map::VALUE_BYTES_MAX;
use super::super::read::{Bound, Cursor, ReadError, cursor_over};

const LEAF: u8 = 5;
const INNER: u8 = 6;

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
    pub(super) fn leaf<'a>(rows: impl IntoIterator<Item = Row<'a>, IntoIter: Clone>) -> Self {
        Self::of(LEAF, rows.into_iter())
    }

    pub(super) fn inner<'a>(rows: impl Iterator<Item = Row<'a>> + Clone) -> Self {
        Self::of(INNER, rows)
    }

    fn of<'a>(kind: u8, rows: impl Iterator<Item = Row<'a>> + Clone) -> Self {
        let mut bytes = Vec::with_capacity(1 + rows.clone().map(row_bytes).sum::<usize>());
        bytes.push(kind);
        rows.for_each(|(key, body)| write_row(key, body, &mut bytes));
        Self(bytes.into())
    }

    /// Wraps `bytes` as a page, after checking that they consist of a known kind and whole rows.
    pub(crate) fn from_bytes(bytes: Bytes) -> Result<Self, ReadError> {
        let mut cursor = cursor_over(&bytes);
        let (field, value) = ("page", cursor.u8()?);
        if !matches!(value, LEAF | INNER) {
            return Err(ReadError::Unknown { field, value });
        }
        while !cursor.is_empty() {
            read_row(&mut cursor)?;
        }
        Ok(Self(bytes))
    }

    pub(crate) fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Returns the encoded rows, without the kind byte.
    pub(super) fn row_bytes(&self) -> &[u8] {
        &self.0[1..]
    }

    pub(super) fn is_leaf(&self) -> bool {
        self.0[0] == LEAF
    }

    pub(crate) fn hash(&self) -> Digest {
        Digest::of(Domain::Map, &self.0)
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Row<'_>> + Clone {
        let mut rest = self.row_bytes();
        std::iter::from_fn(move || {
            let mut cursor = cursor_over(rest);
            let row = read_row(&mut cursor).ok()?;
            rest = cursor.rest();
            Some(row)
        })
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

/// Returns the encoded size of a row.
pub(super) fn row_bytes(row: Row<'_>) -> usize {
    let (key, body) = row;
    2 + key.len() + 4 + body.len()
}

/// Appends an encoded row to `out`.
pub(crate) fn write_row(key: &[u8], body: &[u8], out: &mut Vec<u8>) {
    let length = u16::try_from(key.len()).expect("the length of a row's key must fit in u16");
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(key);
    let written = BODY.write(body, out);
    written.expect("a row's body must be within the size limit");
}

/// Decodes the next row.
pub(crate) fn read_row<'a>(cursor: &mut Cursor<'a>) -> Result<Row<'a>, ReadError> {
    let length = cursor.u16()?;
    Ok((cursor.take(length.into())?, BODY.read(cursor)?))
}
