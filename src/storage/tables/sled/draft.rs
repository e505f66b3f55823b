//! Translates edits into raw sled rows, splitting large values into pieces.
//!
//! sled stores a page above 128 KiB in a separate file and does not always delete that file when
//! the page is rewritten, so such files accumulate. A leaf page has at most about 20 rows and an
//! index page 256 keys, so small pieces keep all pages below the limit.
//!
//! The row of a split value contains only the number of pieces. A row and its pieces always change
//! in the same atomic batch.

use std::collections::BTreeMap;

use ::sled::{Db, IVec};
use consortium_crypto::{Digest, Domain};

use super::super::TableError;
use super::super::checked::Edit;
use super::{ENGINE, broken};

/// The maximum size of a piece. Twenty pieces and their keys fit in one page.
pub(super) const PIECE_BYTES: usize = 4096;
/// The first byte of a piece's key. It is greater than every table prefix.
const PIECES: u8 = u8::MAX;
/// Large values are split into pieces. The second byte of a piece's key says how the rest
/// identifies the value: by the value's own key, or by the digest of that key.
const BY_KEY: u8 = 0;
const BY_DIGEST: u8 = 1;
/// The maximum length of a value's key that is embedded in the keys of the value's pieces. A longer
/// key is replaced by its digest. This keeps sled's index pages small, because they would otherwise
/// store the long key in full.
const KEY_IN_PIECE_MAX: usize = 64;
/// The size of a row that contains a piece count. Ordinary rows are longer, because they end with a
/// checksum.
const COUNT_BYTES: usize = 2;

/// Raw keys with their new values. `None` means deletion.
pub(super) type Raw = BTreeMap<IVec, Option<IVec>>;

/// Computes the raw rows that `edits` change in `database`.
pub(super) fn draft(database: &Db, edits: Vec<Edit>) -> Result<Raw, TableError> {
    let mut draft = Draft {
        database,
        raw: Raw::new(),
        touched: BTreeMap::new(),
    };

    for edit in edits {
        match edit {
            Edit::Put(key, value) => draft.put(key, &value)?,
            Edit::Delete(key) => {
                let pieces = draft.pieces_of(&key)?;
                draft.remove(key, pieces);
            }
            Edit::DeleteRange(from, to) if from < to => draft.remove_range(from, to)?,
            Edit::DeleteRange(..) => {}
        }
    }

    Ok(draft.raw)
}

/// Returns the value of `key` given its raw `row`, joining the pieces if it was split.
pub(super) fn whole(database: &Db, key: &[u8], row: &[u8]) -> Result<Vec<u8>, TableError> {
    let Some(count) = pieces(row) else {
        return Ok(row.to_vec());
    };

    let mut value = Vec::new();
    for number in 0..count {
        let piece = database.get(piece_key(key, number));
        let piece = piece.map_err(broken("read"))?;
        let piece = piece.ok_or_else(|| TableError::Damaged {
            place: format!("{ENGINE}, key {}", hex::encode(key)),
            what: format!("piece {number} of {count} is missing"),
        })?;
        value.extend_from_slice(&piece);
    }
    Ok(value)
}

/// Returns the number of pieces if `row` belongs to a split value.
fn pieces(row: &[u8]) -> Option<u16> {
    let count: [u8; COUNT_BYTES] = row.try_into().ok()?;
    Some(u16::from_be_bytes(count))
}

fn piece_key(key: &[u8], number: u16) -> Vec<u8> {
    let number = number.to_be_bytes();
    if key.len() <= KEY_IN_PIECE_MAX {
        [&[PIECES, BY_KEY], key, &number].concat()
    } else {
        let digest = Digest::of(Domain::Storage, key);
        [&[PIECES, BY_DIGEST], &digest.as_bytes()[..], &number].concat()
    }
}

/// The pending changes of one batch.
struct Draft<'a> {
    database: &'a Db,
    raw: Raw,
    /// The rows that the batch has changed so far, with their new piece counts. `None` means
    /// deleted.
    touched: BTreeMap<Vec<u8>, Option<u16>>,
}

impl Draft<'_> {
    fn put(&mut self, key: Vec<u8>, value: &[u8]) -> Result<(), TableError> {
        assert!(
            value.len() > COUNT_BYTES,
            "a stored value must include its checksum"
        );

        let before = self.pieces_of(&key)?;
        let count = if value.len() > PIECE_BYTES {
            let pieces = value.chunks(PIECE_BYTES);
            let count = u16::try_from(pieces.len())
                .expect("the number of pieces of a value must fit in a u16");
            for (number, piece) in (0..).zip(pieces) {
                let key = piece_key(&key, number).into();
                self.raw.insert(key, Some(piece.into()));
            }
            let row = &count.to_be_bytes()[..];
            self.raw.insert(key[..].into(), Some(row.into()));
            count
        } else {
            self.raw.insert(key[..].into(), Some(value.into()));
            0
        };

        self.remove_pieces(&key, count..before);
        self.touched.insert(key, Some(count));
        Ok(())
    }

    /// Removes a row and the given number of pieces of its value.
    fn remove(&mut self, key: Vec<u8>, pieces: u16) {
        self.remove_pieces(&key, 0..pieces);
        self.raw.insert(key[..].into(), None);
        self.touched.insert(key, None);
    }

    fn remove_pieces(&mut self, key: &[u8], numbers: std::ops::Range<u16>) {
        for number in numbers {
            self.raw.insert(piece_key(key, number).into(), None);
        }
    }

    fn remove_range(&mut self, from: Vec<u8>, to: Vec<u8>) -> Result<(), TableError> {
        // Merge the rows in the database with those that this batch has already changed.
        let mut gone: BTreeMap<Vec<u8>, u16> = BTreeMap::new();
        for row in self.database.range(from.clone()..to.clone()) {
            let (key, row) = row.map_err(broken("read"))?;
            gone.insert(key.to_vec(), pieces(&row).unwrap_or_default());
        }

        for (key, pieces) in self.touched.range(from..to) {
            match pieces {
                Some(pieces) => gone.insert(key.clone(), *pieces),
                None => gone.remove(key),
            };
        }

        for (key, pieces) in gone {
            self.remove(key, pieces);
        }
        Ok(())
    }

    /// Returns the number of pieces that `key` currently has, including changes in this batch.
    fn pieces_of(&self, key: &[u8]) -> Result<u16, TableError> {
        if let Some(touched) = self.touched.get(key) {
            return Ok(touched.unwrap_or_default());
        }
        let row = self.database.get(key).map_err(broken("read"))?;
        Ok(row.and_then(|row| pieces(&row)).unwrap_or_default())
    }
}
