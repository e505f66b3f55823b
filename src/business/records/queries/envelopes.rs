//! Tells a member what it may store for a space that is both confidential and forgettable: only
//! envelopes, and also those that open agreements would write. Like `wanted`, it changes nothing.

use bytes::Bytes;
use consortium_application::Reader;
use consortium_application::forgettable::{ProposedValue, StandIns as _};
use consortium_confidential::{Header, PRIVATE};
use consortium_crypto::Digest;

use super::wanted::{PAGE_ROWS, StandIns, forgettable_space, read_body, read_rows};
use crate::encoding::erasable::{ENVELOPE_SALT, proposed_prefix};
use crate::encoding::rows::{self, CONFIDENTIAL, PROPOSED};

/// Returns whether `value` must not be stored for `key`, because that needs an envelope.
pub fn is_unsealed(reader: &dyn Reader, key: &[u8], salt: &[u8; 32], value: &[u8]) -> bool {
    let is_envelope = || *salt == ENVELOPE_SALT && Header::read(value).is_ok();
    if !key.starts_with(PRIVATE.as_bytes()) || is_envelope() {
        return false;
    }

    // Before format 3, an ordinary forgettable space could lie under `_private/`.
    forgettable_space(reader, key)
        .is_some_and(|prefix| read_body(reader, &rows::row(CONFIDENTIAL, prefix)).is_some())
}

/// Returns whether an open agreement would write the value with `digest` to `key`, and the key has
/// not had it yet. Proposing a value again must not save it from being forgotten.
pub fn is_proposed(reader: &dyn Reader, key: &[u8], digest: &Digest) -> bool {
    let prefix = proposed_prefix(key, digest);
    let has_had = |stand_ins: StandIns<'_>| {
        let mut versions = stand_ins.digests(1..=stand_ins.newest());
        versions.any(|(_, found)| found == *digest)
    };
    !read_rows(reader, &prefix, prefix.len(), 1).is_empty()
        && forgettable_space(reader, key).is_some()
        && !StandIns::of(reader, key).is_some_and(has_had)
}

/// Returns one page of the proposed values from the position `from`, which is empty at first.
pub fn proposed(reader: &dyn Reader, from: &[u8]) -> Vec<ProposedValue> {
    let rows = read_rows(reader, &rows::row(PROPOSED, from), 1, PAGE_ROWS);
    let value = |(row, key): (Bytes, Bytes)| {
        let position = row.get(1..)?;
        let digest = Digest(*position.first_chunk()?);
        let next = [position, &[0]].concat();
        Some(ProposedValue { key, digest, next })
    };
    rows.into_iter().filter_map(value).collect()
}
