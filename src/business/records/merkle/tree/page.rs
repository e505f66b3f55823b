//! A page of the ordered tree, in the encoding that is hashed and included in proofs.
//!
//! A page is `05` for a leaf or `06` for an inner page, followed by its rows in ascending key
//! order. A row is the key's length (u16), the key, the body's length (u32) and the body, with
//! little-endian lengths. In an inner page, each row is a child's lower bound and digest.
//!
//! The digest is BLAKE3 under `Domain::Map`. It cannot collide with the map's hashes, whose tags
//! end at `04`.

use bytes::{Bytes, BytesMut};
use consortium_application::map::VALUE_BYTES_MAX;
use consortium_application::read::{Bound, Cursor, ReadError, cursor_over};
use consortium_crypto::{Digest, Domain};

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
    /// Creates a leaf from runs of encoded rows.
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
        if !matches!(kind, LEAF | INNER) {
            return Err(ReadError::Unknown {
                field: "page",
                value: kind,
            });
        }

        while !cursor.is_empty() {
            read_row(&mut cursor)?;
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
        self.0[0] == LEAF
    }

    pub(crate) fn hash(&self) -> Digest {
        Digest::of(Domain::Map, &self.0)
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Row<'_>> + Clone {
        rows_in(self.row_bytes())
    }

    /// Returns the body of the row with this `key`.
    pub(super) fn get(&self, key: &[u8]) -> Option<Bytes> {
        body_in(self.row_bytes(), key).map(|body| self.slice_ref(body))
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

/// The page of a leaf that is being written, at the start of a buffer that may be longer.
pub(super) struct NewPage {
    buffer: BytesMut,
    written: usize,
    /// The size of the complete page.
    length: usize,
}

impl NewPage {
    pub(super) fn new(mut buffer: BytesMut, row_bytes: usize) -> Self {
        buffer[0] = LEAF;
        Self {
            buffer,
            written: 1,
            length: 1 + row_bytes,
        }
    }

    /// Appends encoded rows, or a part of one.
    #[inline]
    pub(super) fn append(&mut self, bytes: &[u8]) {
        self.buffer[self.written..][..bytes.len()].copy_from_slice(bytes);
        self.written += bytes.len();
    }

    /// Returns the page, which must be complete.
    pub(super) fn bytes(&self) -> &[u8] {
        assert_eq!(self.written, self.length, "a page must have its size");
        &self.buffer[..self.length]
    }

    pub(super) fn hash(&self) -> Digest {
        Digest::of(Domain::Map, self.bytes())
    }

    pub(super) fn into_buffer(self) -> Bytes {
        self.buffer.freeze()
    }
}

/// Returns the body of the row with this `key` among encoded `rows`.
pub(super) fn body_in<'a>(rows: &'a [u8], key: &[u8]) -> Option<&'a [u8]> {
    rows_in(rows).find(|row| row.0 == key).map(|row| row.1)
}

/// Appends an inner page with these lower bounds and hashes of children.
pub(super) fn write_inner<'a>(rows: impl Iterator<Item = (&'a [u8], Digest)>, out: &mut Vec<u8>) {
    out.push(INNER);
    for (low, hash) in rows {
        write_row(low, &hash.0, out);
    }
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
