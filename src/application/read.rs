//! Helpers for the applications' hand-written binary encodings.
//!
//! A length prefix is checked against its limit and against the remaining input before it is used.

use consortium_util::Reader;

/// The reason why bytes cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The input ends in the middle of a field.
    #[error("the bytes end too early")]
    Short,
    /// The input continues after the last field.
    #[error("{count} bytes follow the end")]
    Trailing {
        /// The number of extra bytes.
        count: usize,
    },
    /// A field is too long or too short.
    // `State::put` copies this message into certified results, so it must not change.
    #[error("{field} has {have} bytes, allowed are {min} to {max}")]
    Length {
        /// The name of the field.
        field: &'static str,
        /// Its length.
        have: usize,
        /// The minimum length.
        min: usize,
        /// The maximum length.
        max: usize,
    },
    /// A tag byte has an unknown value.
    #[error("{field} {value} is not known")]
    Unknown {
        /// The name of the field.
        field: &'static str,
        /// The unknown value.
        value: u8,
    },
}

/// The name and the length limits of a variable-length field.
#[derive(Clone, Copy, Debug)]
pub struct Bound {
    /// The name of the field in errors.
    pub field: &'static str,
    /// The minimum length in bytes.
    pub min: usize,
    /// The maximum length in bytes.
    pub max: usize,
}

impl Bound {
    /// Checks that the length `have` is within the limits.
    #[inline]
    pub fn check(&self, have: usize) -> Result<(), ReadError> {
        let Self { field, min, max } = *self;
        if have < min || have > max {
            return Err(ReadError::Length {
                field,
                have,
                min,
                max,
            });
        }

        Ok(())
    }

    /// Reads a field that has a four-byte length prefix. If the field is both too long and
    /// truncated, the error says that it is too long.
    #[inline]
    pub fn read<'a>(&self, cursor: &mut Cursor<'a>) -> Result<&'a [u8], ReadError> {
        let length = cursor.u32()? as usize;
        self.check(length)?;
        cursor.take(length)
    }

    /// Appends `bytes` with a four-byte length prefix.
    #[inline]
    pub fn write(&self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), ReadError> {
        self.check(bytes.len())?;
        let length =
            u32::try_from(bytes.len()).expect("a field's length limit must be below 4 GiB");

        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(bytes);
        Ok(())
    }
}

/// A reader that fails with [`ReadError::Short`] if the input ends too early.
pub type Cursor<'a> = Reader<'a, ReadError>;

/// Returns a cursor at the start of `bytes`.
#[inline]
pub fn cursor_over(bytes: &[u8]) -> Cursor<'_> {
    Reader::with_error(bytes, ReadError::Short)
}

/// Fails unless `rest`, the input that follows the last field, is empty.
#[inline]
pub fn check_end(rest: &[u8]) -> Result<(), ReadError> {
    match rest.len() {
        0 => Ok(()),
        count => Err(ReadError::Trailing { count }),
    }
}

/// Returns the error for a tag or flag byte that has no meaning.
#[inline]
pub fn unknown(field: &'static str, value: u8) -> ReadError {
    ReadError::Unknown { field, value }
}
