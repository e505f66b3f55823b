//! The form of a value in a space that is both confidential and forgettable.
//!
//! The envelope is stored like any forgettable value, so the ledger never sees its header. An
//! operation therefore adds the envelope's epoch to the stand-in, as in `forgettable:HEX@7`. The
//! state keeps only `forgettable:HEX`.

use bytes::Bytes;
use consortium_confidential::{Header, PRIVATE};
use consortium_crypto::{Digest, sha256};

use super::agreement::Agreement;
use super::forgettable::{STAND_IN_BYTES, digest_in, stand_in};
use super::rows::PROPOSED;

/// The salt of an envelope's stand-in. The envelope has a random salt of its own.
pub const ENVELOPE_SALT: [u8; 32] = [0; 32];

/// Returns what an operation writes to `stored_key` in place of `envelope`, or `None` if that does
/// not have the form of an envelope.
pub fn sealed_stand_in(stored_key: &[u8], envelope: &[u8]) -> Option<Bytes> {
    let epoch = Header::read(envelope).ok()?.epoch;
    let stored = stand_in(stored_key, &ENVELOPE_SALT, envelope);
    let suffix = format!("@{epoch}");
    Some([&stored[..], suffix.as_bytes()].concat().into())
}

/// Returns the epoch in `value`, if it has the form of a [`sealed_stand_in`].
pub(crate) fn epoch_in(value: &[u8]) -> Option<u32> {
    let (stored, rest) = value.split_at_checked(STAND_IN_BYTES)?;
    let digits = str::from_utf8(rest.strip_prefix(b"@")?).ok()?;
    digest_in(stored)?;

    // `parse` accepts a sign and leading zeros, which would give one epoch several forms.
    if digits.starts_with(['+', '0']) {
        return None;
    }
    digits.parse().ok()
}

/// Returns `value` without its epoch if it is a [`sealed_stand_in`], and otherwise as it is.
pub fn without_epoch(value: &[u8]) -> &[u8] {
    match epoch_in(value) {
        Some(_) => &value[..STAND_IN_BYTES],
        None => value,
    }
}

/// Returns the epoch of an encrypted value in an operation, which is an envelope or a
/// [`sealed_stand_in`]. Returns `None` for any other value.
pub fn sealed_epoch(value: &[u8]) -> Option<u32> {
    match Header::read(value) {
        Ok(header) => Some(header.epoch),
        Err(_) => epoch_in(value),
    }
}

/// Returns the common start of the [`PROPOSED`] rows for one value.
pub(crate) fn proposed_prefix(key: &[u8], digest: &Digest) -> Vec<u8> {
    [&[PROPOSED][..], &digest.0, &sha256(&[key]).0].concat()
}

/// Returns the [`PROPOSED`] rows that `agreement` has while it is open, with their bodies.
pub(crate) fn proposed_rows(agreement: &Agreement) -> impl Iterator<Item = (Bytes, &Bytes)> {
    let changes = agreement.ordinary_terms().changes.iter();
    let private = changes.filter(|(key, _)| key.starts_with(PRIVATE.as_bytes()));
    private.filter_map(|(key, value)| {
        let digest = digest_in(without_epoch(value.as_deref()?))?;
        let prefix = proposed_prefix(key, &digest);
        Some(([&prefix[..], &agreement.id.0].concat().into(), key))
    })
}
