//! Rows that are too large for one ledger operation.
//!
//! Such a row is encoded in a binary form and cut into *pieces*, each of which has its own key. The
//! row's key stores a *head* with the number of pieces and their digest, so a proof of the head
//! covers the whole row. The pieces are written before the head, in the same source transaction.
//!
//! The binary form has one entry for each column that is not null: the length of its field (u8),
//! the field, a tag, the length of the value (u32, big-endian) and the value.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_records::Version;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::place::space_of;
use super::row::{LEFT_OUT, Row};

/// The maximum size of a row in its binary form. A reader holds one whole row in memory.
pub const ROW_BYTES_MAX: usize = 16 << 20;
/// The maximum number of pieces of one row.
pub const PIECES_MAX: u32 = 4096;
/// The maximum number of columns in a PostgreSQL table.
const COLUMNS_MAX: usize = 1600;

/// The tags of a text value, of a `bytea` value as raw bytes, and of a value that was left out.
const TEXT: u8 = 0;
const BINARY: u8 = 1;
const OMITTED: u8 = 2;

/// The head of a large row, which is stored under the row's key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LargeRow {
    /// The number that identifies this version of the row among the owner's large rows.
    pub id: u64,
    /// The number of pieces, which is at most [`PIECES_MAX`].
    pub pieces: u32,
    /// The BLAKE3 hash of the concatenated pieces, in hexadecimal.
    pub digest: String,
}

/// One piece of a [`LargeRow`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Piece {
    /// The [`LargeRow::id`] of the row.
    pub id: u64,
    /// The position of this piece in the row, which is below [`PIECES_MAX`].
    pub index: u32,
    /// The contents.
    pub bytes: Bytes,
}

/// The stored form of a head. No column has an empty name, so it cannot be mistaken for a row.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Head {
    #[serde(rename = "")]
    row: LargeRow,
}

impl Piece {
    /// Returns the prefix of the keys of all pieces of the large row `id`.
    pub fn prefix(owner: &str, id: u64) -> String {
        format!("{}piece/{id}/", space_of(owner))
    }

    /// Returns the ledger key of a piece.
    pub fn key(owner: &str, id: u64, index: u32) -> String {
        format!("{}{index}", Self::prefix(owner, id))
    }

    /// Returns the piece if `name`, a key without the prefix of its space, is that of a piece and
    /// has a value.
    pub(super) fn within(name: &str, value: Option<&Bytes>) -> Option<Self> {
        let numbers = name.strip_prefix("piece/")?;
        let (id, index) = numbers.split_once('/')?;
        let id = id.parse().ok()?;
        let index = index.parse().ok().filter(|index| *index < PIECES_MAX)?;

        let bytes = value?.clone();
        (format!("{id}/{index}") == numbers).then_some(Self { id, index, bytes })
    }
}

impl LargeRow {
    /// Cuts `row` into pieces of at most `piece_bytes`. Returns `None` if the row exceeds
    /// [`ROW_BYTES_MAX`] or would need more than [`PIECES_MAX`] pieces.
    pub fn split(row: &Row<'_>, id: u64, piece_bytes: usize) -> Option<(Self, Vec<Bytes>)> {
        let whole = Bytes::from(encode(row)?);
        let pieces = whole.chunks(piece_bytes.max(1));
        let count = u32::try_from(pieces.len()).ok();
        let head = Self {
            id,
            pieces: count.filter(|count| *count <= PIECES_MAX)?,
            digest: blake3::hash(&whole).to_string(),
        };
        Some((head, pieces.map(|piece| whole.slice_ref(piece)).collect()))
    }

    /// Returns the head if the value of a row's key is one.
    pub fn of(stored: &[u8]) -> Option<Self> {
        let Head { row } = serde_json::from_slice(stored).ok()?;
        (row.pieces <= PIECES_MAX).then_some(row)
    }

    /// Returns the bytes that are stored under the row's key.
    pub fn to_json(&self) -> Vec<u8> {
        let head = Head { row: self.clone() };
        serde_json::to_vec(&head).expect("a head must serialise to JSON")
    }

    /// Returns the row as the JSON that [`Row::read`] accepts, given all its pieces in order.
    ///
    /// # Errors
    ///
    /// Returns the reason if the pieces are too large, do not match the head or are not a row.
    pub fn join(&self, pieces: &[impl AsRef<[u8]>]) -> Result<String, &'static str> {
        let pieces: Vec<&[u8]> = pieces.iter().map(AsRef::as_ref).collect();
        if pieces.iter().map(|piece| piece.len()).sum::<usize>() > ROW_BYTES_MAX {
            return Err("the row is too large");
        }

        let whole = pieces.concat();
        if pieces.len() != self.pieces as usize || blake3::hash(&whole).to_string() != self.digest {
            return Err("a piece of the row is missing or does not match its digest");
        }

        decode(&whole).ok_or("the pieces do not contain a valid row")
    }

    /// Reads the row's pieces and joins them. Returns `None` if they are invalid or no longer
    /// retained. `version` gets a key and the number of a version, or `None` for the newest one,
    /// and returns that version decrypted.
    ///
    /// # Errors
    ///
    /// Returns the first error of `version`.
    pub async fn fetch<E, F: Future<Output = Result<Option<Version>, E>>>(
        &self,
        owner: &str,
        version: impl Fn(Bytes, Option<u64>) -> F,
    ) -> Result<Option<String>, E> {
        let mut pieces = Vec::new();
        let mut bytes = 0;
        for index in 0..self.pieces {
            let key = Bytes::from(Piece::key(owner, self.id, index));
            let mut found = version(key.clone(), None).await?;
            // The pieces are deleted when the row is replaced, but remain in the history.
            if let Some(deletion) = &found
                && deletion.value.is_none()
                && deletion.number > 1
            {
                found = version(key, Some(deletion.number - 1)).await?;
            }

            let piece = found.and_then(|version| version.value);
            bytes += piece.as_ref().map_or(0, Bytes::len);
            match piece {
                Some(piece) if bytes <= ROW_BYTES_MAX => pieces.push(piece),
                Some(_) | None => return Ok(None),
            }
        }

        Ok(self.join(&pieces).ok())
    }
}

fn encode(row: &Row<'_>) -> Option<Vec<u8>> {
    let mut whole = Vec::new();
    for (place, (column, value)) in row.schema.columns.iter().zip(&row.values).enumerate() {
        let binary = match value {
            Some(text) if column.kind == "bytea" => from_hex(text),
            Some(_) | None => None,
        };
        let (tag, bytes) = match (&binary, value) {
            (Some(bytes), _) => (BINARY, &bytes[..]),
            (None, Some(text)) => (TEXT, text.as_bytes()),
            (None, None) if row.left_out.contains(&place) => (OMITTED, &[][..]),
            (None, None) => continue,
        };

        let field = row.schema.field(column);
        whole.push(field.len().try_into().ok()?);
        whole.extend(field.as_bytes());
        whole.push(tag);
        whole.extend(u32::try_from(bytes.len()).ok()?.to_be_bytes());
        if whole.len() + bytes.len() > ROW_BYTES_MAX {
            return None;
        }
        whole.extend(bytes);
    }
    Some(whole)
}

fn decode(mut rest: &[u8]) -> Option<String> {
    let mut object = BTreeMap::new();
    let mut left_out = Vec::new();
    while let Some(length) = rest.split_off_first() {
        let field = str::from_utf8(rest.split_off(..usize::from(*length))?).ok()?;
        let tag = *rest.split_off_first()?;
        let length = u32::from_be_bytes(rest.split_off(..4)?.try_into().ok()?);
        let bytes = rest.split_off(..length as usize)?;

        if field == LEFT_OUT || object.len() + left_out.len() >= COLUMNS_MAX {
            return None;
        }

        match tag {
            TEXT => {
                object.insert(field, Value::from(str::from_utf8(bytes).ok()?));
            }
            BINARY => {
                object.insert(field, Value::from(to_hex(bytes)));
            }
            OMITTED => left_out.push(field),
            _ => return None,
        }
    }

    if !left_out.is_empty() {
        object.insert(LEFT_OUT, left_out.into());
    }
    serde_json::to_string(&object).ok()
}

/// Parses the text of a `bytea` value. Returns `None` unless [`to_hex`] would restore that text.
fn from_hex(text: &str) -> Option<Vec<u8>> {
    // The library also accepts capitals and the prefix `0x`, which `to_hex` would not restore.
    let digits = text.strip_prefix("\\x")?;
    if digits.starts_with("0x") || digits.bytes().any(|digit| digit.is_ascii_uppercase()) {
        return None;
    }
    const_hex::decode(digits).ok()
}

fn to_hex(bytes: &[u8]) -> String {
    format!("\\x{}", const_hex::encode(bytes))
}
