//! The binary encoding of messages and stored records. This is the only file that calls bincode.
//!
//! The format is bincode 2 with fixed-width little-endian integers. Input may come from a hostile
//! peer, so decoding limits both the input size and the memory that a length prefix can allocate.
//! It also rejects trailing bytes and any input that does not re-encode to the same bytes, so every
//! value has exactly one encoding.
//!
//! Statements that are signed are written by `crypto::SignBytes` instead, so that they do not
//! depend on a library's format.

use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use serde::{Deserialize, Serialize};

/// The maximum size of an encoded value, which is the size of one bulk network frame.
pub const ENCODED_BYTES_MAX: usize = 4 << 20;

/// The reason why bytes could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input exceeds the size limit for the type.
    #[error("{got} bytes, at most {most} are allowed")]
    TooLong {
        /// The size of the input in bytes.
        got: usize,
        /// The limit in bytes.
        most: usize,
    },
    /// The input does not follow the format.
    #[error("malformed encoding: {reason}")]
    Malformed {
        /// The decoder's error message.
        reason: String,
    },
    /// The input has trailing bytes, or is not the canonical encoding of its value.
    #[error("the encoding is not canonical")]
    NotCanonical,
}

/// Encodes `value`.
///
/// No size limit is applied here. The code that builds a value must keep it within its limit.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let config = bincode::config::standard().with_fixed_int_encoding();
    bincode::serde::encode_to_vec(value, config).expect("encoding our own types should never fail")
}

/// Like [`encode`], for a large value that is expected to take `size_bytes`. The buffer is
/// allocated once, instead of being copied as it grows.
#[doc(hidden)]
pub fn encode_sized<T: Serialize>(value: &T, size_bytes: usize) -> Vec<u8> {
    let config = bincode::config::standard().with_fixed_int_encoding();
    let mut bytes = Vec::with_capacity(size_bytes);
    let written = bincode::serde::encode_into_std_write(value, &mut bytes, config);
    written.expect("encoding our own types should never fail");
    bytes
}

/// Decodes a value from `bytes`, which must not be longer than `most`. The value may borrow from
/// `bytes`.
pub fn decode<'a, T: Serialize + Deserialize<'a>>(
    bytes: &'a [u8],
    most: usize,
) -> Result<T, DecodeError> {
    let got = bytes.len();
    let most = most.min(ENCODED_BYTES_MAX);
    if got > most {
        return Err(DecodeError::TooLong { got, most });
    }

    // bincode allocates whatever a length prefix claims, up to its limit. Choose a limit close to
    // the input size, so that a tiny message cannot cause a large allocation.
    let decoded = match got {
        ..=0x400 => decode_below::<T, 0x400>(bytes),
        0x401..=0x4000 => decode_below::<T, 0x4000>(bytes),
        0x4001..=0x4_0000 => decode_below::<T, 0x4_0000>(bytes),
        _ => decode_below::<T, ENCODED_BYTES_MAX>(bytes),
    };
    let (value, used) = decoded.map_err(|error| DecodeError::Malformed {
        reason: error.to_string(),
    })?;

    if used != bytes.len() || !encodes_to(&value, bytes) {
        return Err(DecodeError::NotCanonical);
    }
    Ok(value)
}

/// Returns whether `value` encodes to exactly `bytes`, without allocating a second copy.
fn encodes_to<T: Serialize>(value: &T, bytes: &[u8]) -> bool {
    let config = bincode::config::standard().with_fixed_int_encoding();
    let mut same = ComparingWriter { rest: bytes };
    let written = bincode::serde::encode_into_writer(value, &mut same, config);
    written.is_ok() && same.rest.is_empty()
}

/// A writer that compares its input with `rest` and fails at the first difference.
struct ComparingWriter<'a> {
    rest: &'a [u8],
}

impl Writer for ComparingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        match self.rest.split_at_checked(bytes.len()) {
            // A field that borrows from the input has the same address, so its bytes need not be
            // compared.
            Some((next, rest)) if std::ptr::eq(next, bytes) || next == bytes => {
                self.rest = rest;
                Ok(())
            }
            Some(_) | None => Err(EncodeError::UnexpectedEnd),
        }
    }
}

fn decode_below<'a, T: Deserialize<'a>, const LIMIT: usize>(
    bytes: &'a [u8],
) -> Result<(T, usize), bincode::error::DecodeError> {
    let config = bincode::config::standard()
        .with_fixed_int_encoding()
        .with_limit::<LIMIT>();
    bincode::serde::borrow_decode_from_slice(bytes, config)
}
