//! The public key to which a reader's grants are encrypted.

use crate::Error;

/// The size of an encoded [`ReadingKey`].
pub const READING_KEY_BYTES: usize = 37;

/// HPKE with DHKEM(X25519, HKDF-SHA256), HKDF-SHA256 and AES-256-GCM.
pub(crate) const SUITE: u8 = 1;

/// The field's prime minus one, in big-endian hex. It and everything above it is rejected.
const PRIME_MINUS_ONE: &str = "7fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffec";
/// The other points of low order on the curve and its twist, in big-endian hex.
const LOW_ORDER: [&str; 4] = [
    "0000000000000000000000000000000000000000000000000000000000000000",
    "0000000000000000000000000000000000000000000000000000000000000001",
    "00b8495f16056286fdb1329ceb8d09da6ac49ff1fae35616aeb8413b7c7aebe0",
    "57119fd0dd4e22d8868e1c58c45c44045bef839c55b1d0b1248c50a3bc959c5f",
];

/// A reader's public key. Encrypting to it cannot fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadingKey {
    pub(crate) generation: u32,
    pub(crate) point: [u8; 32],
}

impl ReadingKey {
    /// Decodes and validates a reading key.
    ///
    /// # Errors
    ///
    /// Returns [`Error::ReadingKey`] for an unknown suite, and for a point that has low order or
    /// is not in its canonical encoding.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let rest = bytes.strip_prefix(&[SUITE]).ok_or(Error::ReadingKey)?;
        let (generation, point) = rest.split_first_chunk().ok_or(Error::ReadingKey)?;
        let point: [u8; 32] = point.try_into().or(Err(Error::ReadingKey))?;

        // Hex strings of equal length compare like the numbers that they encode.
        let number = const_hex::encode(Vec::from_iter(point.into_iter().rev()));
        if number.as_str() >= PRIME_MINUS_ONE || LOW_ORDER.contains(&number.as_str()) {
            return Err(Error::ReadingKey);
        }

        let generation = u32::from_le_bytes(*generation);
        Ok(Self { generation, point })
    }

    /// Returns the suite, the generation (u32) and the X25519 point.
    pub fn to_bytes(&self) -> [u8; READING_KEY_BYTES] {
        let mut bytes = [SUITE; READING_KEY_BYTES];
        bytes[1..5].copy_from_slice(&self.generation.to_le_bytes());
        bytes[5..].copy_from_slice(&self.point);
        bytes
    }

    /// Returns the number with which the holder derives this key from its signing key.
    pub fn generation(&self) -> u32 {
        self.generation
    }
}
