//! Helpers that the encodings of operations, queries and spaces share.

use bytes::Bytes;
use consortium_application::read::{Bound, Cursor, ReadError, unknown};
use consortium_crypto::{Digest, PublicKey};

/// The reason why an operation or query cannot be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FormError {
    /// A field is truncated, has an invalid length, or has an unknown value.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The fields violate the rule that this message describes.
    #[error("{0}")]
    Rule(&'static str),
}

/// Fails with the message `rule` unless `holds` is true.
pub(crate) fn require(holds: bool, rule: &'static str) -> Result<(), FormError> {
    if holds {
        Ok(())
    } else {
        Err(FormError::Rule(rule))
    }
}

pub(crate) fn copy(cursor: &mut Cursor<'_>, bound: Bound) -> Result<Bytes, ReadError> {
    bound.read(cursor).map(Bytes::copy_from_slice)
}

pub(crate) fn read_flag(cursor: &mut Cursor<'_>) -> Result<bool, ReadError> {
    match cursor.u8()? {
        value @ 2.. => Err(unknown("flag", value)),
        value => Ok(value == 1),
    }
}

/// Reads an optional value, which is encoded as `00`, or as `01` followed by the value.
pub(crate) fn read_some<'a, T, E: From<ReadError>>(
    cursor: &mut Cursor<'a>,
    read: impl FnOnce(&mut Cursor<'a>) -> Result<T, E>,
) -> Result<Option<T>, E> {
    if read_flag(cursor)? {
        read(cursor).map(Some)
    } else {
        Ok(None)
    }
}

/// Writes an optional value for [`read_some`].
pub(crate) fn write_some<T>(
    value: Option<&T>,
    out: &mut Vec<u8>,
    write: impl FnOnce(&T, &mut Vec<u8>) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    out.push(value.is_some().into());
    match value {
        Some(value) => write(value, out),
        None => Ok(()),
    }
}

/// Reads a name with a u8 length prefix.
pub(crate) fn read_name<'a>(cursor: &mut Cursor<'a>) -> Result<&'a str, ReadError> {
    let length = cursor.u8()?;
    str::from_utf8(cursor.take(length.into())?).map_err(|_| unknown("name of length", length))
}

pub(crate) fn write_name(name: &str, out: &mut Vec<u8>) {
    out.push(u8::try_from(name.len()).expect("a name must be shorter than 256 bytes"));
    out.extend_from_slice(name.as_bytes());
}

pub(crate) fn read_key(cursor: &mut Cursor<'_>) -> Result<PublicKey, ReadError> {
    cursor.array().map(|bytes| PublicKey(Digest(bytes)))
}
