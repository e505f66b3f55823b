//! Merkle multiproofs: one path that proves several leaves of an RFC 9162 tree.
//!
//! The path contains one hash for each maximal subtree that has none of the proved leaves. Prover
//! and verifier both traverse the tree from left to right, so the path needs no position
//! information.

use std::slice::Iter;

use consortium_crypto::Digest;

use super::tree::split;
use super::{Nodes, ReceiptError, ReceiptTree, node_hash};

impl<N: Nodes> ReceiptTree<N> {
    /// Returns a multiproof for the leaves at the ascending indexes `places`, in the tree of the
    /// first `size` leaves.
    ///
    /// # Errors
    ///
    /// Fails like [`ReceiptTree::inclusion_proof`], and also if `places` is empty.
    pub fn inclusion_of(&self, places: &[u64], size: u64) -> Result<Vec<Digest>, ReceiptError> {
        assert!(places.is_sorted(), "places ascend");

        self.bound(size)?;
        let asked = places.last().copied().unwrap_or(size);
        if asked >= size {
            return Err(ReceiptError::Range { asked, size });
        }

        let mut path = Vec::new();
        self.walk(0, size, places, &mut path)?;
        Ok(path)
    }

    fn walk(
        &self,
        from: u64,
        to: u64,
        places: &[u64],
        path: &mut Vec<Digest>,
    ) -> Result<(), ReceiptError> {
        if places.is_empty() {
            path.push(self.subtree(from, to)?);
        } else if to - from > 1 {
            let middle = from + split(to - from);
            let (left, right) = places.split_at(places.partition_point(|place| *place < middle));
            self.walk(from, middle, left, path)?;
            self.walk(middle, to, right, path)?;
        }
        Ok(())
    }
}

/// Returns whether the Merkle proof `path` proves all `leaves` in the tree with `size` leaves and
/// the given `root`. Each leaf is an index and a hash. There must be at least one, and the indexes
/// must be strictly ascending.
pub fn verify_several(root: &Digest, size: u64, leaves: &[(u64, Digest)], path: &[Digest]) -> bool {
    let ascend = leaves.windows(2).all(|pair| pair[0].0 < pair[1].0);
    if !ascend || leaves.last().is_none_or(|(place, _)| *place >= size) {
        return false;
    }

    let mut rest = path.iter();
    subtree_hash(0, size, leaves, &mut rest) == Some(*root) && rest.next().is_none()
}

/// Computes the hash of the subtree over the leaves `from..to`. The recursion is at most 64 levels
/// deep.
fn subtree_hash(
    from: u64,
    to: u64,
    leaves: &[(u64, Digest)],
    path: &mut Iter<'_, Digest>,
) -> Option<Digest> {
    match leaves {
        [] => path.next().copied(),
        [(_, leaf), ..] if to - from == 1 => Some(*leaf),
        leaves => {
            let middle = from + split(to - from);
            let (left, right) = leaves.split_at(leaves.partition_point(|leaf| leaf.0 < middle));
            let left = subtree_hash(from, middle, left, path)?;
            let right = subtree_hash(middle, to, right, path)?;
            Some(node_hash(&left, &right))
        }
    }
}
