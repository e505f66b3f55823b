//! Encodes and decodes the object that ties the pages of a closed prefix to a certified state.

use bytes::Bytes;
use consortium_blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium_blocks::proof::StateProof;
use consortium_util::Reader;

use super::pack::write_part;

const HEAD: &[u8] = b"consortium anchor 1\n";
/// The maximum size of the object. Most of a large one is the chain of committees.
pub(super) const ANCHOR_BYTES_MAX: u64 = 1 << 30;

/// Encodes the anchor of `prefix`. The field `map` of `proof` has the application's part.
pub(super) fn encode(prefix: &[u8], proof: &StateProof) -> Bytes {
    let mut out = HEAD.to_vec();
    write_part(prefix, &mut out);
    write_part(&codec::encode(&proof.header), &mut out);
    write_part(&codec::encode(&proof.certificate), &mut out);
    write_part(&proof.map, &mut out);

    for step in &proof.views {
        write_part(&codec::encode(step), &mut out);
    }

    out.into()
}

/// Returns the prefix and the anchor in `bytes`, without verifying them.
pub(super) fn decode(bytes: &Bytes) -> Option<(Bytes, StateProof)> {
    let mut reader = Reader::new(bytes.strip_prefix(HEAD)?);
    let prefix = bytes.slice_ref(reader.prefixed().ok()?);
    let mut proof = StateProof {
        header: codec::decode(reader.prefixed().ok()?, ENCODED_BYTES_MAX).ok()?,
        certificate: codec::decode(reader.prefixed().ok()?, ENCODED_BYTES_MAX).ok()?,
        map: bytes.slice_ref(reader.prefixed().ok()?),
        key: Bytes::new(),
        views: Vec::new(),
    };

    while !reader.is_empty() {
        let step = codec::decode(reader.prefixed().ok()?, ENCODED_BYTES_MAX).ok()?;
        proof.views.push(step);
    }

    Some((prefix, proof))
}
