//! Supports values that can be erased later (forgettable values). The ledger stores only a salted
//! digest, called the *stand-in*. Members store the value itself separately, so that they can erase
//! it.
//!
//! Without the salt, the digest reveals nothing about the value.
//!
//! The key is hashed into the digest too. Otherwise someone could copy the digest to a second key,
//! and members would have to keep the value for that key after its owner had asked to erase it.

use bytes::Bytes;
use consortium_crypto::Digest;

use consortium_application::forgettable::salted_digest;

/// The prefix of the text that the ledger stores instead of an erasable value. The salted digest
/// follows as 64 lower-case hex digits.
pub(crate) const MARK: &str = "forgettable:";
/// The length of a [`stand_in`].
pub(crate) const STAND_IN_BYTES: usize = MARK.len() + 64;

/// Returns the salted digest (stand-in) that the ledger stores under `key` instead of `value`.
/// `salt` must be random and secret.
pub fn stand_in(key: &[u8], salt: &[u8; 32], value: &[u8]) -> Bytes {
    format!("{MARK}{}", salted_digest(key, salt, value)).into()
}

/// Returns the salted digest in `value`, if it has the form of a [`stand_in`].
pub fn digest_in(value: &[u8]) -> Option<Digest> {
    let digits = str::from_utf8(value).ok()?.strip_prefix(MARK)?;
    if digits.contains(|digit: char| digit.is_ascii_uppercase()) {
        return None;
    }

    digits.parse().ok()
}
