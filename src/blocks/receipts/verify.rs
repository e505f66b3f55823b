//! Verifies Merkle inclusion and consistency proofs as specified in RFC 9162.

use consortium_crypto::Digest;

use super::{empty_root, node_hash};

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

/// Returns whether the Merkle proof `path` shows that `old_tree` is a prefix of `new_tree` (RFC
/// 9162 §2.1.4.2). Each tree is a pair of size and root. The empty tree is a prefix of every tree.
pub fn verify_consistency(
    old_tree: (u64, &Digest),
    new_tree: (u64, &Digest),
    path: &[Digest],
) -> bool {
    let (old, old_root) = old_tree;
    let (new, new_root) = new_tree;

    if old > new {
        return false;
    }
    if old == new {
        return path.is_empty() && old_root == new_root;
    }
    if old == 0 {
        return path.is_empty() && *old_root == empty_root();
    }

    // If the old tree is complete, its root is the first node, and the proof omits it.
    let (first, rest) = match path {
        [] => return false,
        path if old.is_power_of_two() => (old_root, path),
        [first, rest @ ..] => (first, rest),
    };

    let shift = (old - 1).trailing_ones();
    let mut place = (old - 1) >> shift;
    let mut last = (new - 1) >> shift;
    let mut old_node = *first;
    let mut new_node = *first;
    for step in rest {
        if last == 0 {
            return false;
        }
        if place & 1 == 1 || place == last {
            old_node = node_hash(step, &old_node);
            new_node = node_hash(step, &new_node);
            (place, last) = skip(place, last);
        } else {
            new_node = node_hash(&new_node, step);
        }
        place >>= 1;
        last >>= 1;
    }

    last == 0 && old_node == *old_root && new_node == *new_root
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
