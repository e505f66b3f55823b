//! Verifies Merkle inclusion proofs as specified in RFC 9162.

use consortium_crypto::Digest;

use super::node_hash;

/// Returns whether the Merkle proof `path` shows that `leaf` is at `index` in the tree with `size`
/// leaves and the given `root` (RFC 9162 §2.1.3.2).
pub fn verify_inclusion(
    root: &Digest,
    size: u64,
    index: u64,
    leaf: &Digest,
    path: &[Digest],
) -> bool {
    if index >= size {
        return false;
    }

    // `place` and `last` are the RFC's fn and sn: the indexes of the current node and of the last
    // node on its level.
    let mut place = index;
    let mut last = size - 1;
    let mut node = *leaf;
    for step in path {
        if last == 0 {
            return false;
        }
        if place & 1 == 1 || place == last {
            node = node_hash(step, &node);
            (place, last) = skip(place, last);
        } else {
            node = node_hash(&node, step);
        }
        place >>= 1;
        last >>= 1;
    }

    last == 0 && node == *root
}

/// Skips the levels at which a node on the right edge has no sibling.
fn skip(place: u64, last: u64) -> (u64, u64) {
    let levels = if place == 0 {
        0
    } else {
        place.trailing_zeros()
    };
    (place >> levels, last >> levels)
}
