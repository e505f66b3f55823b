//! Encodes and decodes the object that describes an archived checkpoint: its proof, and the list of
//! its segments. `docs/reference/archive.md` specifies the format.

use bytes::Bytes;
use consortium_blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium_checkpoint::{Leaf, MANIFEST_LEAVES_MAX, Manifest};
use consortium_host::snapshots::{Proof, StoredSnapshot};

use super::extent::{TRUNCATED, after_head, put_part, seal, sealed};

const HEAD: &[u8; 22] = b"consortium manifest 1\n";
/// The encoded size of a segment's section, length and digest.
const LEAF_BYTES: usize = 4 + 4 + 32;
/// The maximum size of the object.
pub(super) const MANIFEST_BYTES_MAX: u64 =
    (ENCODED_BYTES_MAX + MANIFEST_LEAVES_MAX as usize * LEAF_BYTES + 64) as u64;

/// Encodes a certified snapshot.
pub(super) fn encode(snapshot: &StoredSnapshot) -> Bytes {
    let proof = snapshot.proof.as_ref();
    let proof = codec::encode(proof.expect("only a certified snapshot may be archived"));
    let mut out = HEAD.to_vec();
    put_part(&mut out, &proof);
    out.extend(snapshot.manifest.leaves().iter().flat_map(codec::encode));
    seal(out)
}

/// Decodes a snapshot, and checks that its proof describes it. The signatures are not verified.
pub(super) fn decode(bytes: &Bytes) -> Result<StoredSnapshot, String> {
    let wrong = |error: codec::DecodeError| error.to_string();
    let (content, is_whole) = sealed(bytes).ok_or(TRUNCATED)?;
    if !is_whole {
        return Err("its contents do not match its checksum".into());
    }

    let mut reader = after_head(&content, HEAD)?;
    let proof: Proof = codec::decode(reader.prefixed()?, ENCODED_BYTES_MAX).map_err(wrong)?;
    let leaves = reader.rest().chunks(LEAF_BYTES);
    let leaves: Result<Vec<Leaf>, _> = leaves.map(|leaf| codec::decode(leaf, LEAF_BYTES)).collect();
    let manifest = Manifest::new(leaves.map_err(wrong)?).map_err(|error| error.to_string())?;

    let taken = proof.body.taken();
    if manifest.root() != taken.manifest {
        return Err("its segments are not the ones that its proof certifies".into());
    }
    Ok(StoredSnapshot {
        taken,
        manifest,
        proof: Some(proof),
    })
}
