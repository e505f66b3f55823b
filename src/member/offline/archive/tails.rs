//! Reads and extends the *tail*, which holds the blocks after the last full extent.
//!
//! The object `tail` has the first of these blocks. Each later upload is a separate piece
//! `tails/N`, where N counts the blocks in the pieces before it, so no block is uploaded twice for
//! the tail. The next extent reuses the names. Their number is therefore bounded, although a writer
//! needs no permission to delete.
//!
//! Invariants:
//! - `tail` is replaced only if the tail then ends at a greater height, or if it was invalid.
//!   Tested by `a_slow_archiver_does_not_lower_the_tail_of_one_that_is_done`.
//! - A piece is replaced only if it is invalid or belongs to an earlier extent. Enforced by
//!   `extend`.

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_storage::{Objects, ObjectsError, ReadAhead, in_parallel};

use super::ArchiveError;
use super::extent::{EXTENT_BLOCKS_MAX, Opening};
use super::marks::Mark;
use super::names::{self, Kind};
use super::proof::{TAIL_OPENING_BYTES, decode_tail, split_tail, tail_opening};
use super::upload::create;

/// The number of pieces that are read one by one. Reading ahead costs a listing, and may download
/// obsolete pieces, so it pays only for a longer tail.
const SINGLE_READS: usize = 2;
/// Larger pieces are not read ahead, because an obsolete one would waste more than a round trip.
const READ_AHEAD_BYTES_MAX: u64 = 256 << 10;

/// Returns the name of the piece that continues the tail from `first` to `last`, unless it is full.
fn next_name(chain: &Digest, first: Height, last: Height) -> Option<String> {
    let count = last.0.checked_add(1)?.checked_sub(first.0)?;
    (1..EXTENT_BLOCKS_MAX as u64)
        .contains(&count)
        .then(|| names::piece_name(chain, count))
}

pub(super) fn optional(read: Result<Bytes, ObjectsError>) -> Result<Option<Bytes>, ObjectsError> {
    match read {
        Err(ObjectsError::Missing { .. }) => Ok(None),
        other => other.map(Some),
    }
}

/// Plans to read the small pieces in order. Only a piece itself tells the name of the next one, so
/// the plan includes the obsolete pieces.
pub(crate) fn read_pieces_ahead(
    objects: &Objects,
    chain: &Digest,
) -> Result<ReadAhead, ObjectsError> {
    let mut pieces = objects.list(&names::subfolder(chain, names::TAILS))?;
    pieces.retain(|piece| piece.bytes <= READ_AHEAD_BYTES_MAX);
    Ok(ReadAhead::new(pieces))
}

/// Returns the names and the unverified contents of the tail's pieces, in order.
///
/// Call this before listing the extents. A piece is replaced only after its blocks have been
/// written to an extent, so the listing then has any blocks that this function missed.
pub(crate) fn read_tails(
    objects: &Objects,
    chain: &Digest,
    bytes_max: u64,
) -> Result<Vec<(String, Bytes)>, ObjectsError> {
    let mut pieces = Vec::new();
    let mut bytes_left = 2 * bytes_max;
    let mut next = Some(names::tail(chain));
    let mut heights: Option<(Height, Height)> = None;
    let mut ahead = ReadAhead::default();

    while let Some(name) = next.take()
        && let Some(bytes) = optional(ahead.get(objects, &name, bytes_max.min(bytes_left)))?
    {
        if let Some(piece) = tail_opening(&bytes)
            && piece.first <= piece.last
        {
            if heights.is_some_and(|(_, last)| piece.first != last.next()) {
                break;
            }
            let first = heights.map_or(piece.first, |(first, _)| first);
            next = next_name(chain, first, piece.last);
            heights = Some((first, piece.last));
        }

        bytes_left -= bytes.len() as u64;
        pieces.push((name, bytes));
        if pieces.len() == SINGLE_READS {
            ahead = read_pieces_ahead(objects, chain)?;
        }
    }
    Ok(pieces)
}

/// Returns those of the pieces `names` that claim to end after `height`, without downloading
/// them.
pub(crate) fn pieces_after<'a>(
    objects: &Objects,
    names: &[&'a String],
    height: Height,
) -> Result<Vec<&'a String>, ObjectsError> {
    let found = in_parallel(names, |name| {
        let opening = opening_of(objects, name)?;
        let ends_later = opening.is_some_and(|opening| opening.last > height);
        Ok::<_, ObjectsError>(ends_later.then_some(*name))
    })?;
    Ok(found.into_iter().flatten().collect())
}

/// The blocks in the tail, or in one of its pieces.
#[derive(Clone, Copy)]
pub(super) struct Span {
    pub(super) first: Height,
    pub(super) last: Height,
    /// The time of the last block.
    pub(super) time_us: u64,
    /// The first height in the last piece.
    piece_first: Height,
}

impl Span {
    /// Returns the mark for the last piece of a tail.
    pub(super) fn mark(self, chain: &Digest) -> Mark {
        let name = match self.piece_first.0 - self.first.0 {
            0 => names::tail(chain),
            count => names::piece_name(chain, count),
        };
        let last = self.last;
        Mark::Piece { name, last }
    }
}

/// A writer's knowledge of the tail, with which it downloads each piece at most once.
pub(super) struct Tails {
    chain: Digest,
    bytes_max: u64,
    /// The start of the object `tail` when `span` was determined.
    opening: Option<Opening>,
    span: Option<Span>,
}

impl Tails {
    pub(super) fn new(chain: Digest, bytes_max: u64) -> Self {
        Self {
            chain,
            bytes_max,
            opening: None,
            span: None,
        }
    }

    pub(super) fn span(&self) -> Option<Span> {
        self.span
    }

    /// Returns the blocks in a piece if it is valid. Only `verify` checks the signatures.
    fn check(&self, bytes: &Bytes) -> Option<Span> {
        let (extent, proof) = decode_tail(bytes).ok()?;
        let (header, digest) = extent.last();
        if header.chain != self.chain || proof.covers(header, digest).is_err() {
            return None;
        }

        Some(Span {
            first: extent.opening.first,
            last: header.height,
            time_us: header.timestamp_us,
            piece_first: extent.opening.first,
        })
    }

    /// Returns the blocks in the piece `name`, if it is valid and starts at `from` or later.
    fn piece(
        &self,
        objects: &Objects,
        name: &str,
        from: Height,
    ) -> Result<Option<Span>, ObjectsError> {
        if opening_of(objects, name)?.is_none_or(|opening| opening.first < from) {
            return Ok(None);
        }

        self.check_read(objects.get(name, self.bytes_max))
    }

    fn check_read(&self, read: Result<Bytes, ObjectsError>) -> Result<Option<Span>, ObjectsError> {
        match read {
            Err(ObjectsError::TooLong { .. }) => Ok(None),
            read => Ok(optional(read)?.and_then(|bytes| self.check(&bytes))),
        }
    }

    /// Reads what other writers have added, and returns the valid part of the tail.
    pub(super) fn refresh(&mut self, objects: &Objects) -> Result<Option<Span>, ObjectsError> {
        let name = names::tail(&self.chain);
        let opening = opening_of(objects, &name)?;
        if opening != self.opening || self.span.is_none() {
            self.span = self.piece(objects, &name, Height(0))?;
            self.opening = opening;
        }

        let mut count = 0;
        let mut ahead: Option<ReadAhead> = None;
        while let Some(Span { first, last, .. }) = self.span
            && let Some(name) = next_name(&self.chain, first, last)
        {
            let piece = match &mut ahead {
                Some(ahead) => self.check_read(ahead.get(objects, &name, self.bytes_max))?,
                None => self.piece(objects, &name, last.next())?,
            };
            let Some(piece) = piece.filter(|piece| piece.first == last.next()) else {
                break;
            };
            self.span = Some(Span { first, ..piece });

            count += 1;
            if count == SINGLE_READS {
                ahead = Some(read_pieces_ahead(objects, &self.chain)?);
            }
        }
        Ok(self.span)
    }

    /// Makes the tail that starts at `first` reach `last`, and returns the number of bytes written.
    /// `encode` builds the piece from the given height up to `last`.
    pub(super) fn extend(
        &mut self,
        objects: &Objects,
        first: Height,
        last: Height,
        encode: impl Fn(Height) -> Result<Bytes, ArchiveError>,
    ) -> Result<u64, ArchiveError> {
        let mut tried = None;
        // If another writer is faster, continue after its piece.
        while self.refresh(objects)?.is_none_or(|span| span.last < last) {
            let continued = self.span.filter(|span| span.first == first);
            let from = continued.map_or(first, |span| span.last.next());
            if tried.replace(from) == Some(from) {
                break;
            }

            let bytes = encode(from)?;
            let piece_name = continued.and_then(|span| next_name(&self.chain, first, span.last));
            let is_written = match piece_name {
                Some(name) => objects.advance(&name, &bytes, || {
                    Ok(self.piece(objects, &name, from)?.is_none())
                })?,
                None => objects.advance(&names::tail(&self.chain), &bytes, || {
                    let stored = self.refresh(objects)?;
                    Ok(stored.is_none_or(|span| span.first != first && span.last < last))
                })?,
            };

            if is_written {
                if from == first {
                    self.opening = tail_opening(&bytes);
                }
                self.span = self.check(&bytes).map(|piece| Span { first, ..piece });
                return Ok(bytes.len() as u64);
            }
        }
        Ok(0)
    }

    /// Stores each piece as a short extent, because a gap prevents the full extent from being
    /// written. Returns the number of bytes written.
    pub(super) fn preserve(&self, objects: &Objects) -> Result<u64, ObjectsError> {
        let mut written = 0;
        for (_, bytes) in read_tails(objects, &self.chain, self.bytes_max)? {
            let Some(span) = self.check(&bytes) else {
                break;
            };
            let Ok((extent, proof)) = split_tail(&bytes) else {
                break;
            };

            for (kind, bytes) in [(Kind::Proof, proof), (Kind::Extent, extent)] {
                let name = names::name(&self.chain, kind, span.first, span.last);
                written += create(objects, &name, bytes)?;
            }
        }
        Ok(written)
    }
}

pub(super) fn opening_of(objects: &Objects, name: &str) -> Result<Option<Opening>, ObjectsError> {
    let bytes = optional(objects.beginning(name, TAIL_OPENING_BYTES))?;
    Ok(bytes.as_ref().and_then(tail_opening))
}
