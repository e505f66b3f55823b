//! Stores a state machine's latest snapshot and its journal as entries of a Merkle map.
//!
//! The snapshot is cut into content-defined pieces, whose keys are their digests. If bytes are
//! inserted in the middle, the other pieces therefore keep their entries, so a member writes little
//! to its disk and two checkpoints share most of their segments.
//!
//! ```text
//! 'p' digest   a piece of the snapshot
//! 'i' n        part n (u64, big-endian) of the index: a version (u8), and the pieces' digests
//! 'j' n        part n of the journal
//! ```
//!
//! The state root covers these entries, so neither the layout nor a constant here may change.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_crypto::{Digest, Domain};

use crate::kv::{ENTRY_BYTES, Kv};
use crate::read::{ReadError, check_end, cursor_over, unknown};

const PIECE: u8 = b'p';
const INDEX: u8 = b'i';
const JOURNAL: u8 = b'j';
const INDEX_VERSION: u8 = 1;

/// Pieces are long enough that their keys and digests add only a few percent.
const PIECE_BYTES_MIN: usize = 2 << 10;
/// The longest value of an entry. It also ends a piece of data that has no boundary, such as zeros.
const PART_BYTES_MAX: usize = 32 << 10;
/// A piece ends where this many leading bits of the rolling hash are zero, which on average is
/// 4 KiB after its minimum length.
const BOUNDARY_BITS: u32 = 12;

/// The snapshot and the journal of a state machine.
#[derive(Debug)]
pub(super) struct Saved {
    pub(super) kv: Kv,
    /// The digests of the snapshot's pieces, in order.
    pieces: Vec<Digest>,
    snapshot_bytes: u64,
    journal_parts: u64,
    journal_bytes: u64,
}

/// The snapshot and the journal that [`Saved::open`] has read.
pub(super) struct Contents {
    /// It is `None` until the first operation has been applied.
    pub(super) snapshot: Option<Vec<u8>>,
    pub(super) journal: Vec<u8>,
}

impl Saved {
    pub(super) fn new() -> Self {
        Self {
            // A state machine has its own limit, which it may exceed until its next snapshot.
            kv: Kv::unlimited(),
            pieces: Vec::new(),
            snapshot_bytes: 0,
            journal_parts: 0,
            journal_bytes: 0,
        }
    }

    /// Reads the entries of `kv`, which has been loaded or restored.
    pub(super) fn open(kv: Kv) -> Result<(Self, Contents), ReadError> {
        let index = parts(&kv, INDEX).collect::<Vec<_>>().concat();
        let pieces = read_index(&index)?;

        let mut snapshot = Vec::new();
        for digest in &pieces {
            let piece = kv.value(&piece_key(digest)).ok_or(ReadError::Short)?;
            snapshot.extend_from_slice(&piece);
        }

        let journal_parts: Vec<Bytes> = parts(&kv, JOURNAL).collect();
        let journal = journal_parts.concat();

        let saved = Self {
            kv,
            pieces,
            snapshot_bytes: snapshot.len() as u64,
            journal_parts: journal_parts.len() as u64,
            journal_bytes: journal.len() as u64,
        };
        let snapshot = (!index.is_empty()).then_some(snapshot);
        Ok((saved, Contents { snapshot, journal }))
    }

    /// Returns the size of the latest snapshot.
    pub(super) fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes
    }

    /// Saves a block's changes: either its journal `records`, or a new `snapshot` if the journal
    /// would outgrow the old one.
    pub(super) fn save(&mut self, records: &[u8], snapshot: impl FnOnce() -> Vec<u8>) {
        if records.is_empty() {
            return;
        }

        let journal_bytes = self.journal_bytes + records.len() as u64;
        if journal_bytes + self.journal_parts * ENTRY_BYTES > self.snapshot_bytes {
            self.replace_snapshot(&snapshot());
            self.truncate(JOURNAL, 0);
            self.journal_parts = 0;
            self.journal_bytes = 0;
        } else {
            self.journal_parts = self.write(JOURNAL, self.journal_parts, records);
            self.journal_bytes = journal_bytes;
        }
    }

    fn replace_snapshot(&mut self, snapshot: &[u8]) {
        let old: BTreeSet<Digest> = self.pieces.drain(..).collect();
        let mut new = BTreeSet::new();
        let mut index = vec![INDEX_VERSION];

        let mut rest = snapshot;
        while !rest.is_empty() {
            let (piece, after) = rest.split_at(first_piece_bytes(rest));
            let digest = Digest::of(Domain::State, piece);
            if new.insert(digest) && !old.contains(&digest) {
                let piece = Bytes::copy_from_slice(piece);
                self.kv.change(piece_key(&digest), Some(piece));
            }
            index.extend_from_slice(digest.as_bytes());
            self.pieces.push(digest);
            rest = after;
        }

        for digest in old.difference(&new) {
            self.kv.change(piece_key(digest), None);
        }
        let index_parts = self.write(INDEX, 0, &index);
        self.truncate(INDEX, index_parts);
        self.snapshot_bytes = snapshot.len() as u64;
    }

    /// Writes `bytes` as the parts of `list` from `first` on, and returns the next part's number.
    fn write(&mut self, list: u8, first: u64, bytes: &[u8]) -> u64 {
        let mut number = first;
        for part in bytes.chunks(PART_BYTES_MAX) {
            let part = Bytes::copy_from_slice(part);
            self.kv.change(part_key(list, number), Some(part));
            number += 1;
        }
        number
    }

    /// Removes the parts of `list` from `first` on.
    fn truncate(&mut self, list: u8, first: u64) {
        let mut number = first;
        while self.kv.change(part_key(list, number), None) {
            number += 1;
        }
    }
}

fn piece_key(digest: &Digest) -> Bytes {
    [&[PIECE][..], digest.as_bytes()].concat().into()
}

fn part_key(list: u8, number: u64) -> Bytes {
    [&[list][..], &number.to_be_bytes()].concat().into()
}

fn parts(kv: &Kv, list: u8) -> impl Iterator<Item = Bytes> {
    (0..).map_while(move |number| kv.value(&part_key(list, number)))
}

fn read_index(index: &[u8]) -> Result<Vec<Digest>, ReadError> {
    if index.is_empty() {
        return Ok(Vec::new());
    }

    let mut cursor = cursor_over(index);
    let version = cursor.u8()?;
    if version != INDEX_VERSION {
        return Err(unknown("index version", version));
    }

    let (digests, rest) = cursor.rest().as_chunks();
    check_end(rest)?;
    Ok(digests.iter().copied().map(Digest).collect())
}

/// Returns the length of the first piece of `bytes`. The boundary comes from a gear hash, as in
/// FastCDC (Xia et al., 2016), and depends only on the 64 bytes before it.
fn first_piece_bytes(bytes: &[u8]) -> usize {
    let most = bytes.len().min(PART_BYTES_MAX);
    let mut hash: u64 = 0;
    for (position, byte) in bytes[..most].iter().enumerate() {
        hash = (hash << 1).wrapping_add(gear(*byte));
        if position >= PIECE_BYTES_MIN && hash.leading_zeros() >= BOUNDARY_BITS {
            return position + 1;
        }
    }
    most
}

/// Returns a pseudorandom number for `byte`, with the multipliers of SplitMix64.
fn gear(byte: u8) -> u64 {
    let mixed = (u64::from(byte) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}
