//! The encoding of an excerpt, which `docs/reference/records-queries.md` specifies.
//!
//! It nests the opened pages as the tree does, and has a digest for each subtree and each part of
//! a row that no read has needed. A page without row digests can only be included as a whole.
//! Decoding computes the root's digest from all that it reads, so every byte is bound to the root.

use bytes::Bytes;
use consortium_application::read::{Bound, Cursor, ReadError, check_end, cursor_over, unknown};
use consortium_crypto::Digest;

use super::Hashing;
use super::digests::{
    body_digest, bounds_digest, inner_digest, leaf_digest, row_digest, row_digests, split_body,
    value_digest,
};
use super::excerpt::{Excerpt, Kind};
use super::page::{BODY, Page, write_row};
use super::row::{Extent, Parts, Row};
use super::walk::{Known, KnownPages, LEVELS_MAX, Opened, Walk, whole_rows};

/// The first byte of a subtree.
const WITHHELD: u8 = 0;
const WHOLE_PAGE: u8 = 1;
const LEAF: u8 = 2;
const INNER: u8 = 3;
const INNER_WITH_BOUNDS: u8 = 4;

/// The first byte of a row, unless it is [`WITHHELD`].
const KEY_ONLY: u8 = 1;
const WITHOUT_VALUE: u8 = 2;
const WHOLE_ROW: u8 = 3;

const PAGE: Bound = Bound {
    field: "page",
    min: 1,
    max: 1 << 20,
};

/// Appends the excerpt on which the reads of `walk` can be repeated.
pub(crate) fn write_excerpt(walk: &Walk<'_>, out: &mut Vec<u8>) -> Result<(), ReadError> {
    write_subtree(walk, &walk.root(), out)
}

fn write_subtree(walk: &Walk<'_>, digest: &Digest, out: &mut Vec<u8>) -> Result<(), ReadError> {
    let Some(opened) = walk.opened(digest) else {
        out.push(WITHHELD);
        out.extend_from_slice(digest.as_bytes());
        return Ok(());
    };

    match &opened.page {
        Some(page) if page.hashing() == Hashing::Whole => {
            out.push(WHOLE_PAGE);
            PAGE.write(page.bytes(), out)?;
        }
        Some(page) if !page.is_leaf() => write_bounds(page, opened.needs_bounds.get(), out)?,
        Some(_) | None => write_leaf(&opened, out)?,
    }

    for (_, child) in opened.inner().into_iter().flat_map(Page::rows) {
        write_subtree(walk, &Digest(cursor_over(child).array()?), out)?;
    }
    Ok(())
}

fn write_bounds(page: &Page, is_needed: bool, out: &mut Vec<u8>) -> Result<(), ReadError> {
    let count = page.rows().count();
    let count = u8::try_from(count).or(Err(too_long("inner page", count, u8::MAX.into())))?;
    if !is_needed {
        out.extend([INNER, count]);
        out.extend_from_slice(page.bounds_digest().as_bytes());
        return Ok(());
    }

    out.extend([INNER_WITH_BOUNDS, count]);
    page.rows().try_for_each(|(low, _)| write_short(low, out))
}

fn write_leaf(leaf: &Opened, out: &mut Vec<u8>) -> Result<(), ReadError> {
    out.push(LEAF);
    write_length(leaf.rows.len(), out)?;

    // Most leaves of a listing withhold no row, and then nothing needs to be hashed.
    let is_withheld = |row: &Row| row.needed() == Extent::Nothing;
    let digests = match &leaf.page {
        Some(page) if leaf.rows.iter().any(is_withheld) => page.row_digests(),
        Some(_) | None => Vec::new(),
    };

    for (index, row) in leaf.rows.iter().enumerate() {
        let parts = match digests.get(index) {
            Some(digest) if is_withheld(row) => Parts::Nothing { row: *digest },
            Some(_) | None => reduced(row.parts().clone(), row.needed()),
        };
        write_parts(&parts, out)?;
    }
    Ok(())
}

/// Replaces all of a row beyond `extent` with a digest.
fn reduced(mut parts: Parts, extent: Extent) -> Parts {
    while parts.extent() > extent {
        parts = match parts {
            Parts::Whole {
                key,
                body,
                metadata_bytes,
            } => Parts::Metadata {
                key,
                metadata: body.slice(..metadata_bytes),
                value: value_digest(&body[metadata_bytes..]),
            },
            Parts::Metadata {
                key,
                metadata,
                value,
            } => Parts::Key {
                key,
                body: body_digest(&metadata, &value),
            },
            Parts::Key { .. } | Parts::Nothing { .. } => Parts::Nothing {
                row: digest_of(&parts),
            },
        };
    }
    parts
}

fn digest_of(parts: &Parts) -> Digest {
    match parts {
        Parts::Nothing { row } => *row,
        Parts::Key { key, body } => row_digest(key, body),
        Parts::Metadata {
            key,
            metadata,
            value,
        } => row_digest(key, &body_digest(metadata, value)),
        Parts::Whole {
            key,
            body,
            metadata_bytes,
        } => {
            let (metadata, value) = body.split_at(*metadata_bytes);
            row_digest(key, &body_digest(metadata, &value_digest(value)))
        }
    }
}

/// Like [`digest_of`] for each row, but hashes the whole ones together, which is faster.
fn digests_of(rows: &[Parts]) -> impl Iterator<Item = Digest> {
    let whole = rows.iter().filter_map(|parts| match parts {
        Parts::Whole { key, body, .. } => Some((&key[..], &body[..])),
        Parts::Nothing { .. } | Parts::Key { .. } | Parts::Metadata { .. } => None,
    });
    let mut whole = row_digests(whole).into_iter();

    rows.iter().map(move |parts| {
        if parts.extent() < Extent::Whole {
            return digest_of(parts);
        }
        Digest(whole.next().expect("each whole row must have a digest"))
    })
}

fn write_parts(parts: &Parts, out: &mut Vec<u8>) -> Result<(), ReadError> {
    match parts {
        Parts::Nothing { row } => {
            out.push(WITHHELD);
            out.extend_from_slice(row.as_bytes());
        }
        Parts::Key { key, body } => {
            out.push(KEY_ONLY);
            write_short(key, out)?;
            out.extend_from_slice(body.as_bytes());
        }
        Parts::Metadata {
            key,
            metadata,
            value,
        } => {
            out.push(WITHOUT_VALUE);
            write_short(key, out)?;
            write_short(metadata, out)?;
            out.extend_from_slice(value.as_bytes());
        }
        Parts::Whole {
            key,
            body,
            metadata_bytes,
        } => {
            let (metadata, value) = body.split_at(*metadata_bytes);
            out.push(WHOLE_ROW);
            write_short(key, out)?;
            write_short(metadata, out)?;
            BODY.write(value, out)?;
        }
    }
    Ok(())
}

/// Appends `bytes` after their length as a u16.
fn write_short(bytes: &[u8], out: &mut Vec<u8>) -> Result<(), ReadError> {
    write_length(bytes.len(), out)?;
    out.extend_from_slice(bytes);
    Ok(())
}

fn write_length(length: usize, out: &mut Vec<u8>) -> Result<(), ReadError> {
    let short = u16::try_from(length).or(Err(too_long("part of a leaf", length, u16::MAX.into())));
    out.extend_from_slice(&short?.to_le_bytes());
    Ok(())
}

fn too_long(field: &'static str, have: usize, max: usize) -> ReadError {
    ReadError::Length {
        field,
        have,
        min: 0,
        max,
    }
}

/// Decodes the excerpt of a proof, which must make up all of `bytes`.
pub(crate) fn read_excerpt(bytes: &Bytes) -> Result<Excerpt, ReadError> {
    Ok(Decoder::run(bytes, None)?.excerpt)
}

/// Decodes the excerpt of an anchor, and returns the root's digest with the pages for a [`Walk`].
pub(crate) fn read_excerpt_pages(bytes: &Bytes) -> Result<(Digest, KnownPages), ReadError> {
    let decoder = Decoder::run(bytes, Some(KnownPages::default()))?;
    Ok((decoder.excerpt.root, decoder.pages.unwrap_or_default()))
}

struct Decoder<'a> {
    bytes: &'a Bytes,
    cursor: Cursor<'a>,
    excerpt: Excerpt,
    /// The pages so far, if the caller wants them.
    pages: Option<KnownPages>,
}

impl<'a> Decoder<'a> {
    fn run(bytes: &'a Bytes, pages: Option<KnownPages>) -> Result<Self, ReadError> {
        let mut decoder = Self {
            bytes,
            cursor: cursor_over(bytes),
            excerpt: Excerpt::default(),
            pages,
        };
        decoder.excerpt.root = decoder.subtree(1)?;
        check_end(decoder.cursor.rest())?;
        Ok(decoder)
    }

    /// Decodes a subtree, and returns its digest. The root is at `depth` 1.
    fn subtree(&mut self, depth: u8) -> Result<Digest, ReadError> {
        if depth > LEVELS_MAX {
            return Err(unknown("depth", depth));
        }

        match self.cursor.u8()? {
            WITHHELD => {
                self.excerpt.push_gap();
                self.digest()
            }
            WHOLE_PAGE => self.whole_page(depth),
            LEAF => self.leaf(),
            INNER => {
                let count = self.cursor.u8()?;
                let bounds = self.digest()?;
                let children = (0..count).map(|_| self.subtree(depth + 1));
                let children: Vec<Digest> = children.collect::<Result<_, _>>()?;
                Ok(inner_digest(&bounds, children))
            }
            INNER_WITH_BOUNDS => self.inner_with_bounds(depth),
            kind => Err(unknown("subtree", kind)),
        }
    }

    fn whole_page(&mut self, depth: u8) -> Result<Digest, ReadError> {
        let page = Page::from_bytes(self.bytes.slice_ref(PAGE.read(&mut self.cursor)?))?;
        if page.hashing() != Hashing::Whole {
            return Err(unknown("whole page", page.bytes()[0]));
        }

        if page.is_leaf() {
            for row in whole_rows(&page) {
                self.excerpt
                    .push(row.key().clone(), Kind::RowOfWholePage(row));
            }
        } else {
            let lows = Vec::from_iter(page.rows().map(|(low, _)| page.slice_ref(low)));
            let children = self.children(&lows, depth)?;
            let children = children.iter().map(|child| &child.0[..]);
            if !children.eq(page.rows().map(|(_, digest)| digest)) {
                return Err(unknown("child of a page at depth", depth));
            }
        }

        let digest = page.hash();
        self.keep(digest, || Known::Page(page));
        Ok(digest)
    }

    fn inner_with_bounds(&mut self, depth: u8) -> Result<Digest, ReadError> {
        let count = self.cursor.u8()?;
        let lows: Vec<Bytes> = (0..count).map(|_| self.short()).collect::<Result<_, _>>()?;
        let children = self.children(&lows, depth)?;

        let lows = lows.iter().map(|low| &low[..]);
        let digest = inner_digest(&bounds_digest(lows.clone()), children.iter().copied());
        let write = |out: &mut Vec<u8>| {
            out.push(Hashing::ByRows.inner_tag());
            for (low, child) in lows.zip(children) {
                write_row(low, child.as_bytes(), out);
            }
        };
        self.keep(digest, || Known::Page(Page::written(write)));
        Ok(digest)
    }

    /// Decodes the children of a page at `depth`, whose lower bounds are `lows`.
    fn children(&mut self, lows: &[Bytes], depth: u8) -> Result<Vec<Digest>, ReadError> {
        let mut digests = Vec::new();
        for low in lows {
            // A lookup never compares the first bound, so nothing may depend on it.
            if !digests.is_empty() {
                self.excerpt.push(low.clone(), Kind::Bound);
            }
            digests.push(self.subtree(depth + 1)?);
        }
        Ok(digests)
    }

    fn leaf(&mut self) -> Result<Digest, ReadError> {
        let count = self.cursor.u16()?;
        let rows: Vec<Parts> = (0..count).map(|_| self.row()).collect::<Result<_, _>>()?;
        let digest = leaf_digest(digests_of(&rows));
        self.keep(digest, || Known::Rows(rows.clone()));

        for parts in rows {
            match parts.key().cloned() {
                Some(key) => self.excerpt.push(key, Kind::Row(Row::new(parts))),
                None => self.excerpt.push_gap(),
            }
        }
        Ok(digest)
    }

    fn row(&mut self) -> Result<Parts, ReadError> {
        Ok(match self.cursor.u8()? {
            WITHHELD => Parts::Nothing {
                row: self.digest()?,
            },
            KEY_ONLY => Parts::Key {
                key: self.short()?,
                body: self.digest()?,
            },
            WITHOUT_VALUE => Parts::Metadata {
                key: self.short()?,
                metadata: self.short()?,
                value: self.digest()?,
            },
            WHOLE_ROW => {
                let key = self.short()?;
                let metadata = self.short()?;
                let value = BODY.read(&mut self.cursor)?;
                let body = Bytes::from([&metadata, value].concat());

                // The row is hashed from its body, so nothing else binds the stated division.
                if split_body(&key, &body).0.len() != metadata.len() {
                    return Err(unknown("division of a row", WHOLE_ROW));
                }
                Parts::Whole {
                    key,
                    body,
                    metadata_bytes: metadata.len(),
                }
            }
            kind => return Err(unknown("row", kind)),
        })
    }

    fn keep(&mut self, digest: Digest, page: impl FnOnce() -> Known) {
        if let Some(pages) = &mut self.pages {
            pages.0.insert(digest, page());
        }
    }

    fn short(&mut self) -> Result<Bytes, ReadError> {
        let length = self.cursor.u16()?;
        Ok(self.bytes.slice_ref(self.cursor.take(length.into())?))
    }

    fn digest(&mut self) -> Result<Digest, ReadError> {
        Ok(Digest(self.cursor.array()?))
    }
}
