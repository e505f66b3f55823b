//! What the encodings of operations, queries and spaces have in common.
//!
//! In: bytes, fields. Out: the other, or [`FormError`]. Holds: a flag is `00` or `01`.
//! Elsewhere: lengths and their bounds (`application::read`).

use bytes::Bytes;

use super::super::read::{Bound, Cursor, ReadError};

/// Why an operation or a query has no encoding, or bytes are none. Whoever made it is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FormError {
    /// A field is cut off, out of its bound or unknown.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The fields break this rule.
    #[error("{0}")]
    Rule(&'static str),
}

/// Refuses with `rule` unless it `holds`.
pub(super) fn demand(holds: bool, rule: &'static str) -> Result<(), FormError> {
    holds.then_some(()).ok_or(FormError::Rule(rule))
}

pub(super) fn unknown(field: &'static str, value: u8) -> ReadError {
    ReadError::Unknown { field, value }
}

pub(super) fn copy(cursor: &mut Cursor<'_>, bound: Bound) -> Result<Bytes, ReadError> {
    cursor.bytes(bound).map(Bytes::copy_from_slice)
}

pub(super) fn read_flag(cursor: &mut Cursor<'_>) -> Result<bool, ReadError> {
    match cursor.u8()? {
        value @ 2.. => Err(unknown("flag", value)),
        value => Ok(value == 1),
    }
}

/// `00`, or `01` and the value.
pub(super) fn read_some<'a, T, E: From<ReadError>>(
    cursor: &mut Cursor<'a>,
    read: impl FnOnce(&mut Cursor<'a>) -> Result<T, E>,
) -> Result<Option<T>, E> {
    read_flag(cursor)?.then(|| read(cursor)).transpose()
}

/// Writes what [`read_some`] reads.
pub(super) fn write_some<T>(
    value: Option<&T>,
    out: &mut Vec<u8>,
    write: impl FnOnce(&T, &mut Vec<u8>) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    out.push(value.is_some().into());
    value.map_or(Ok(()), |value| write(value, out))
}
