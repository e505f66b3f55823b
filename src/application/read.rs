//! Helpers for the applications' hand-written binary encodings.
//!
//! A length prefix is checked against its limit and against the remaining input before it is used.

use consortium_crypto::Digest;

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
pub(crate) struct Bound {
    pub(crate) field: &'static str,
    pub(crate) min: usize,
    pub(crate) max: usize,
}

impl Bound {
    /// Checks that the length `have` is within the limits.
    pub(crate) fn check(&self, have: usize) -> Result<(), ReadError> {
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

    /// Appends `bytes` with a four-byte length prefix.
    pub(crate) fn write(&self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), ReadError> {
        self.check(bytes.len())?;
        let length =
            u32::try_from(bytes.len()).expect("a field's length limit must be below 4 GiB");
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(bytes);
        Ok(())
    }
}

/// The input that has not been read yet.
pub(crate) struct Cursor<'a>(pub(crate) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8], ReadError> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(ReadError::Short)?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], ReadError> {
        let taken = self.take(N)?;
        Ok(taken
            .try_into()
            .expect("`take` must return exactly N bytes"))
    }

    pub(crate) fn u8(&mut self) -> Result<u8, ReadError> {
        self.array().map(|[byte]| byte)
    }

    pub(crate) fn u16(&mut self) -> Result<u16, ReadError> {
        self.array().map(u16::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, ReadError> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, ReadError> {
        self.array().map(u64::from_le_bytes)
    }

    pub(crate) fn digest(&mut self) -> Result<Digest, ReadError> {
        self.array().map(Digest)
    }

    /// Reads a field that has a four-byte length prefix.
    pub(crate) fn bytes(&mut self, bound: Bound) -> Result<&'a [u8], ReadError> {
        let length = self.u32()? as usize;
        bound.check(length)?;
        self.take(length)
    }

    /// Fails if any input is left.
    pub(crate) fn end(self) -> Result<(), ReadError> {
        match self.0.len() {
            0 => Ok(()),
            count => Err(ReadError::Trailing { count }),
        }
    }
}
