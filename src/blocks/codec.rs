//! The binary encoding of messages and stored records. This is the only file that calls bincode.
//!
//! The format is bincode 2 with fixed-width little-endian integers. Input may come from a hostile
//! peer, so decoding limits both the input size and the memory that a length prefix can allocate.
//! It also rejects trailing bytes and any input that does not re-encode to the same bytes, so every
//! value has exactly one encoding.
//!
//! Statements that are signed are written by `crypto::SignBytes` instead, so that they do not
//! depend on a library's format.

use bincode::de::read::{Reader, SliceReader};
use bincode::de::{BorrowDecode, BorrowDecoder, Decoder, DecoderImpl};
use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use bincode::serde::BorrowCompat;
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
    encode_sized(value, 0)
}

/// Like [`encode`], for a large value that is expected to take `size_bytes`. The buffer is
/// allocated once, instead of being copied as it grows.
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

    let mut decoder = bounded_decoder(bytes);
    let decoded = BorrowCompat::<T>::borrow_decode(&mut decoder);
    let BorrowCompat(value) = decoded.map_err(|error| DecodeError::Malformed {
        reason: error.to_string(),
    })?;

    let has_trailing_bytes = decoder.reader().peek_read(1).is_some();
    if has_trailing_bytes || !encodes_to(&value, bytes) {
        return Err(DecodeError::NotCanonical);
    }
    Ok(value)
}

/// Returns a decoder whose limit is close to the size of `bytes`. bincode allocates whatever a
/// length prefix claims, up to its limit, so a tiny message could otherwise cause a large
/// allocation.
fn bounded_decoder(bytes: &[u8]) -> impl BorrowDecoder<'_, Context = ()> {
    let limit_bytes = match bytes.len() {
        ..=0x400 => 0x400,
        0x401..=0x4000 => 0x4000,
        0x4001..=0x4_0000 => 0x4_0000,
        _ => ENCODED_BYTES_MAX,
    };

    // The limit is part of the decoder's type, and each type compiles the decoding of every message
    // again. We therefore always use the highest limit, and spend the excess in advance.
    let config = bincode::config::standard()
        .with_fixed_int_encoding()
        .with_limit::<ENCODED_BYTES_MAX>();
    let mut decoder = DecoderImpl::new(SliceReader::new(bytes), config, ());
    decoder
        .claim_bytes_read(ENCODED_BYTES_MAX - limit_bytes)
        .expect("the excess is below the highest limit");
    decoder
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
