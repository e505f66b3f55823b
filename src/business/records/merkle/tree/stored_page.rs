//! The form in which a member keeps a leaf, in memory and on disk.
//!
//! A leaf that is hashed whole is stored as its [page](super::page). If it is hashed by rows, the
//! page is followed by the input of its digest, which is a tag and the digest of each row. An edit
//! then copies the digests of the unchanged rows instead of computing them again.

use bytes::BytesMut;

use super::page::Hashing;

/// The maximum size of a stored leaf with several rows, which is one block of the store.
pub(super) const STORED_BYTES_MAX: usize = 4096;

const DIGEST_BYTES: usize = 32;

/// The sizes of the parts of a leaf.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub(super) hashing: Hashing,
    /// The total size of the encoded rows.
    pub(super) row_bytes: usize,
    /// The number of stored digests, which is 0 if the leaf is hashed whole.
    pub(super) digests: usize,
}

impl Layout {
    pub(super) fn empty(hashing: Hashing) -> Self {
        Self {
            hashing,
            row_bytes: 0,
            digests: 0,
        }
    }

    /// Returns the size of the rows and their digests, by which leaves are split and joined.
    #[inline]
    pub(super) fn content_bytes(self) -> usize {
        self.row_bytes + self.digests * DIGEST_BYTES
    }

    #[inline]
    pub(super) fn stored_bytes(self) -> usize {
        self.tag_bytes() + self.content_bytes()
    }

    /// Returns the most [content](Layout::content_bytes) that several rows in one leaf may have.
    pub(super) fn content_bytes_max(self) -> usize {
        STORED_BYTES_MAX - self.tag_bytes()
    }

    pub(super) fn fits(self) -> bool {
        self.stored_bytes() <= STORED_BYTES_MAX
    }

    /// Returns the layout with one more row of this encoded size.
    #[inline]
    pub(super) fn with_row(self, bytes: usize) -> Self {
        Self {
            hashing: self.hashing,
            row_bytes: self.row_bytes + bytes,
            digests: self.digests + usize::from(self.hashing == Hashing::ByRows),
        }
    }

    #[inline]
    fn tag_bytes(self) -> usize {
        match self.hashing {
            Hashing::Whole => 1,
            Hashing::ByRows => 2,
        }
    }

    /// Returns the rows of the leaf that is stored at the start of `buffer`.
    #[inline]
    pub(super) fn rows_in(self, buffer: &[u8]) -> Rows<'_> {
        let digests = &buffer[self.tag_bytes() + self.row_bytes..self.stored_bytes()];
        Rows {
            hashing: self.hashing,
            encoded: &buffer[1..][..self.row_bytes],
            digests: digests.as_chunks().0,
        }
    }
}

/// Consecutive encoded rows, with their digests if they are hashed by rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rows<'a> {
    pub(super) hashing: Hashing,
    pub(super) encoded: &'a [u8],
    pub(super) digests: &'a [[u8; DIGEST_BYTES]],
}

impl Rows<'_> {
    pub(super) fn layout(self) -> Layout {
        Layout {
            hashing: self.hashing,
            row_bytes: self.encoded.len(),
            digests: self.digests.len(),
        }
    }

    /// Returns the first rows, which have the layout `first`, and the others.
    pub(super) fn split(self, first: Layout) -> (Self, Self) {
        let (left_rows, right_rows) = self.encoded.split_at(first.row_bytes);
        let (left_digests, right_digests) = self.digests.split_at(first.digests);
        let part = |encoded, digests| Self {
            hashing: self.hashing,
            encoded,
            digests,
        };
        (
            part(left_rows, left_digests),
            part(right_rows, right_digests),
        )
    }
}

/// A leaf that is being written, at the start of a buffer that may be longer.
pub(super) struct NewPage {
    buffer: BytesMut,
    layout: Layout,
    /// The offsets at which the next row and the next digest are written.
    rows_end: usize,
    digests_end: usize,
}

impl NewPage {
    pub(super) fn new(mut buffer: BytesMut, layout: Layout) -> Self {
        let tag = layout.hashing.leaf_tag();
        buffer[0] = tag;
        if layout.hashing == Hashing::ByRows {
            buffer[1 + layout.row_bytes] = tag;
        }

        Self {
            buffer,
            layout,
            rows_end: 1,
            digests_end: layout.tag_bytes() + layout.row_bytes,
        }
    }

    /// Like [`NewPage::new`], but enlarges `buffer` if it is too short.
    pub(super) fn reusing(mut buffer: BytesMut, layout: Layout) -> Self {
        buffer.resize(buffer.len().max(layout.stored_bytes()), 0);
        Self::new(buffer, layout)
    }

    /// Appends encoded rows, or a part of one.
    #[inline]
    pub(super) fn append_encoded(&mut self, bytes: &[u8]) {
        self.buffer[self.rows_end..][..bytes.len()].copy_from_slice(bytes);
        self.rows_end += bytes.len();
    }

    #[inline]
    pub(super) fn append_digests(&mut self, digests: &[[u8; DIGEST_BYTES]]) {
        let bytes = digests.as_flattened();
        self.buffer[self.digests_end..][..bytes.len()].copy_from_slice(bytes);
        self.digests_end += bytes.len();
    }

    pub(super) fn append(&mut self, rows: Rows<'_>) {
        self.append_encoded(rows.encoded);
        self.append_digests(rows.digests);
    }

    /// Returns the stored form, which must be complete.
    pub(super) fn bytes(&self) -> &[u8] {
        let layout = self.layout;
        assert_eq!(self.rows_end, 1 + layout.row_bytes, "rows are missing");
        assert_eq!(
            self.digests_end,
            layout.stored_bytes(),
            "digests are missing"
        );
        &self.buffer[..self.digests_end]
    }

    pub(super) fn rows(&self) -> Rows<'_> {
        self.layout.rows_in(self.bytes())
    }

    /// Returns the input of the leaf's digest.
    pub(super) fn hashed_bytes(&self) -> &[u8] {
        match self.layout.hashing {
            Hashing::Whole => self.bytes(),
            Hashing::ByRows => &self.bytes()[self.rows_end..],
        }
    }

    pub(super) fn into_buffer(self) -> BytesMut {
        self.buffer
    }
}
