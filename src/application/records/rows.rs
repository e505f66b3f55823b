//! What `records` keeps in the ordered tree: the keys of its rows, and versions as their bodies.
//!
//! Source: `docs/reference/records.md`. In: keys, versions. Out: rows, and back.
//! Holds: entries stand in the order of their keys, the earlier versions of a key together, from
//! the newest down. Elsewhere: who writes them (`draft`), who reads them (`query`).

use bytes::Bytes;

use super::super::map::{KEY, VALUE};
use super::super::read::{Cursor, ReadError};
use super::form::{read_flag, unknown};
use crate::crypto::PublicKey;

/// Then a key; the body is its [`Head`].
pub(super) const ENTRY: u8 = b'e';
/// Then key length u16, key, and the inverted number u64, big-endian; the body is that version.
const EARLIER: u8 = b'h';
/// The time u64 of the first block of a successor ledger: older versions have another's heights.
pub(super) const SUCCEEDED: &[u8] = b"m";
/// Then a prefix; the body is its space.
pub(super) const SPACE: u8 = b's';
/// Then a time u64, big-endian, and a key, of which something may expire then; no body.
pub(super) const DUE: u8 = b'x';

/// The key of the row of `kind` for `key`.
pub(super) fn row(kind: u8, key: &[u8]) -> Bytes {
    [&[kind], key].concat().into()
}

/// The key of the row for version `number` of `key`, once a later one replaced it.
pub(super) fn earlier(key: &[u8], number: u64) -> Bytes {
    let length = u16::try_from(key.len()).expect("a key is short");
    let parts = [
        &[EARLIER],
        &length.to_be_bytes()[..],
        key,
        &(!number).to_be_bytes(),
    ];
    parts.concat().into()
}

/// The key of the row that has `key` looked at again at `time_us`.
pub(super) fn due(time_us: u64, key: &[u8]) -> Bytes {
    [&[DUE], &time_us.to_be_bytes()[..], key].concat().into()
}

/// The time and the key of a row of [`DUE`].
pub(super) fn read_due(row: &[u8]) -> Option<(u64, &[u8])> {
    let (time, key) = row.strip_prefix(&[DUE])?.split_first_chunk()?;
    KEY.check(key.len()).ok()?;
    Some((u64::from_be_bytes(*time), key))
}

/// What one change made of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Version {
    /// Counts the changes of the key, from 1.
    pub number: u64,
    /// The block in which it happened.
    pub height: u64,
    /// That block's time, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The key that signed; zeros for a vote of the members.
    pub client: PublicKey,
    /// What that key was called then: `alice`, `alice/billing`.
    pub signer: Option<String>,
    /// The value; none where the key was deleted.
    pub value: Option<Bytes>,
    /// Whether the value is a salted digest whose bytes the owner had erased.
    pub is_forgotten: bool,
}

impl Version {
    /// Number, height, time, client, the signer's name behind its length u8, `00` or `01` and the
    /// value up to the end.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        for number in [self.number, self.height, self.time_us] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(self.client.as_bytes());
        let name = self.signer.as_deref().unwrap_or_default();
        out.push(u8::try_from(name.len()).expect("two names are short"));
        out.extend_from_slice(name.as_bytes());
        out.push(self.value.is_some().into());
        out.extend_from_slice(self.value.as_deref().unwrap_or_default());
    }

    /// Reads what [`Version::write`] wrote; values up to the version `forgotten` are erased.
    pub(super) fn read(body: &Bytes, forgotten: u64) -> Result<Self, ReadError> {
        let mut cursor = Cursor(body);
        let (number, height, time_us) = (cursor.u64()?, cursor.u64()?, cursor.u64()?);
        let client = PublicKey(cursor.digest()?);
        let length = cursor.u8()?;
        let name = str::from_utf8(cursor.take(length.into())?);
        let name = name.map_err(|_| unknown("signer's name of length", length))?;
        let value = read_flag(&mut cursor)?.then(|| body.slice_ref(cursor.0));
        match &value {
            Some(value) => VALUE.check(value.len())?,
            None => cursor.end()?,
        }
        Ok(Self {
            number,
            height,
            time_us,
            client,
            signer: (!name.is_empty()).then(|| name.to_owned()),
            is_forgotten: number <= forgotten && value.is_some(),
            value,
        })
    }
}

/// The newest version of a key, and what is known of the earlier ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Head {
    /// The lowest number that is kept; every one from there on is.
    pub(super) oldest: u64,
    /// Values up to this number are erased.
    pub(super) forgotten: u64,
    /// Whether a row of [`DUE`] names the key.
    pub(super) is_due: bool,
    pub(super) version: Version,
}

impl Head {
    /// `oldest`, `forgotten`, `is_due` u8, the version.
    pub(super) fn to_body(&self) -> Bytes {
        let value = self.version.value.as_ref().map_or(0, Bytes::len);
        let name = self.version.signer.as_ref().map_or(0, String::len);
        let mut out = Vec::with_capacity(17 + 58 + name + value);
        out.extend_from_slice(&self.oldest.to_le_bytes());
        out.extend_from_slice(&self.forgotten.to_le_bytes());
        out.push(self.is_due.into());
        self.version.write(&mut out);
        out.into()
    }

    pub(super) fn from_body(body: &Bytes) -> Result<Self, ReadError> {
        let mut cursor = Cursor(body);
        let (oldest, forgotten) = (cursor.u64()?, cursor.u64()?);
        let is_due = read_flag(&mut cursor)?;
        let version = Version::read(&body.slice_ref(cursor.0), forgotten)?;
        if !(1..=version.number).contains(&oldest) {
            return Err(unknown(
                "entry whose oldest version has the low byte",
                oldest as u8,
            ));
        }
        Ok(Self {
            oldest,
            forgotten,
            is_due,
            version,
        })
    }
}
