//! Tracks which batches are in *open* proposals, which are those that have been neither applied nor
//! discarded.
//!
//! Each height has at most one open proposal. Several proposals can contain the same batch, so
//! batches are reference-counted.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use consortium_committee::Height;
use consortium_crypto::Digest;

/// The batches of each open proposal.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenProposals {
    by_height: BTreeMap<Height, Vec<Digest>>,
    counts: BTreeMap<Digest, usize>,
}

impl OpenProposals {
    pub(super) fn contains(&self, digest: &Digest) -> bool {
        self.counts.contains_key(digest)
    }

    /// Returns the batches of all open proposals.
    pub(super) fn digests(&self) -> impl Iterator<Item = &Digest> {
        self.counts.keys()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    pub(super) fn insert(&mut self, height: Height, digests: &[Digest]) {
        for digest in digests {
            *self.counts.entry(*digest).or_default() += 1;
        }

        let before = self.by_height.insert(height, digests.to_vec());
        assert!(
            before.is_none(),
            "a height must have at most one open proposal"
        );
    }

    /// Closes the proposal at `height` and returns its batches.
    pub(super) fn remove(&mut self, height: Height) -> Vec<Digest> {
        let digests = self.by_height.remove(&height).unwrap_or_default();
        for digest in &digests {
            let count = self.counts.get_mut(digest);
            let count = count.expect("each batch in an open proposal must have a reference count");
            *count -= 1;
            if *count == 0 {
                self.counts.remove(digest);
            }
        }
        digests
    }

    /// Closes the proposals at `heights` and returns their batches.
    pub(super) fn remove_all(&mut self, heights: impl RangeBounds<Height>) -> Vec<Digest> {
        let open = self.by_height.range(heights);
        let heights: Vec<Height> = open.map(|(height, _)| *height).collect();
        let named = heights.into_iter().map(|height| self.remove(height));
        named.flatten().collect()
    }

    /// Returns the highest height with an open proposal, or zero.
    pub(super) fn top(&self) -> Height {
        let top = self.by_height.keys().next_back();
        top.copied().unwrap_or_default()
    }
}
