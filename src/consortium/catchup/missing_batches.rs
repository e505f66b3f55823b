//! Tracks the missing batches, and selects those for the next request.
//!
//! Batches of decided blocks come first, because correct members are known to have them. Batches of
//! undecided proposals are requested in round-robin order. A faulty leader may propose digests of
//! batches that do not exist, and these must not fill every request.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_machine::mutants::{self, Mutant};

use super::FETCH_BYTES;
use crate::message::DIGESTS_MAX;

/// A proposal's height and digest.
pub(crate) type Proposed = (Height, Digest);

/// The missing batches, and the progress of the last request.
#[derive(Debug, Default)]
pub(super) struct MissingBatches {
    /// The waiting proposals, each with its missing batches. The map is bounded by the consensus
    /// window and by the limits on proposals per height and batches per block.
    waiting: BTreeMap<Proposed, BTreeSet<Digest>>,
    /// The batches that decided blocks are missing.
    lacking: BTreeSet<Digest>,
    /// The batches of decided blocks that were in the last request and have not arrived yet.
    fetching: BTreeSet<Digest>,
    /// The total size of the decided blocks' batches that have arrived in response to the last
    /// request.
    fetched: usize,
    /// The last digest that was requested for an undecided proposal. The next request continues
    /// after it, so that all such batches get a turn.
    asked_last: Digest,
}

impl MissingBatches {
    /// Records which batches a proposal lacks, and forgets the evicted proposals (`replaced`).
    pub(super) fn wait(&mut self, proposal: Proposed, missing: &[Digest], replaced: &[Proposed]) {
        for evicted in replaced {
            self.waiting.remove(evicted);
        }

        let missing = missing.iter().copied().collect();
        self.waiting.insert(proposal, missing);
    }

    /// Replaces the set of batches that decided blocks are missing.
    pub(super) fn lack(&mut self, lacking: BTreeSet<Digest>) {
        self.lacking = lacking;
    }

    /// Records the arrival of a batch. Returns whether the batch was in our last request and
    /// belongs to a decided block.
    pub(super) fn arrive(&mut self, digest: &Digest, bytes: usize) -> bool {
        self.lacking.remove(digest);
        let is_answer = self.fetching.remove(digest);
        if is_answer {
            self.fetched += bytes;
        }
        is_answer
    }

    /// Removes and returns the proposals for which this was the last missing batch.
    pub(super) fn complete(&mut self, digest: &Digest) -> Vec<Proposed> {
        let mut complete = Vec::new();
        for (proposal, missing) in &mut self.waiting {
            if missing.remove(digest) && missing.is_empty() {
                complete.push(*proposal);
            }
        }

        for proposal in &complete {
            self.waiting.remove(proposal);
        }
        complete
    }

    /// Forgets the proposals up to the applied `height`.
    pub(super) fn applied(&mut self, height: Height) {
        self.waiting.retain(|(waiting, _), _| *waiting > height);
    }

    /// Returns the waiting proposals, each with its missing batches.
    pub(super) fn waiting(&self) -> &BTreeMap<Proposed, BTreeSet<Digest>> {
        &self.waiting
    }

    /// Returns whether any decided block is missing a batch.
    pub(super) fn hold_up_blocks(&self) -> bool {
        !self.lacking.is_empty()
    }

    /// Returns whether the response to our last request is complete. It is complete once all
    /// requested batches have arrived, or once the batches received so far reach the size limit of
    /// a response.
    pub(super) fn is_answered(&self) -> bool {
        self.fetching.is_empty() || self.fetched >= FETCH_BYTES
    }

    /// Returns whether the last request asked for batches of decided blocks, and none of them has
    /// arrived.
    pub(super) fn is_unanswered(&self) -> bool {
        !self.fetching.is_empty() && self.fetched == 0
    }

    /// Returns as many of the decided blocks' missing batches as fit in one request.
    pub(super) fn of_blocks(&self) -> Vec<Digest> {
        let most = if mutants::is(Mutant::NoFetch) {
            0
        } else {
            DIGESTS_MAX
        };
        self.lacking.iter().take(most).copied().collect()
    }

    /// Selects the batches for the next request: first those of decided blocks, and then those of
    /// undecided proposals, in round-robin order.
    pub(super) fn next(&mut self) -> Vec<Digest> {
        if mutants::is(Mutant::NoFetch) {
            return Vec::new();
        }

        let waiting: BTreeSet<Digest> = self.waiting.values().flatten().copied().collect();
        let after = (Bound::Excluded(self.asked_last), Bound::Unbounded);
        let in_turn = waiting
            .range(after)
            .chain(waiting.range(..=self.asked_last))
            .filter(|digest| !self.lacking.contains(digest));
        let missing = self.lacking.iter().chain(in_turn).copied();
        let missing: Vec<Digest> = missing.take(DIGESTS_MAX).collect();

        if let Some(last) = missing.last()
            && waiting.contains(last)
        {
            self.asked_last = *last;
        }
        missing
    }

    /// Records that the batches with these digests are being requested.
    pub(super) fn ask(&mut self, asked: &[Digest]) {
        let lacking = asked.iter().filter(|digest| self.lacking.contains(digest));
        self.fetching = lacking.copied().collect();
        self.fetched = 0;
    }
}
