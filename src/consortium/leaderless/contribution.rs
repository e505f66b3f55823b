//! Builds a block in a leaderless committee. The inputs are the *contributions* of n − f committee
//! members, each of which lists batches and a timestamp.
//!
//! Every member must compute the same block, so these functions are part of the ledger's rules and
//! must not change. If at most f contributions come from faulty members, the following holds:
//! - Every batch in the block is stored by at least one correct member.
//! - The timestamp lies within the range of the correct members' clocks.
//! - Faulty members cannot exclude a batch that all correct committee members list.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::body::BLOCK_BATCHES_MAX;
use consortium_blocks::{BatchRef, Body, codec};
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

/// The maximum size of an encoded contribution.
pub(super) const BYTES_MAX: usize = 63 << 10;
/// The maximum number of batches in a contribution. Others wait for a later block.
pub(super) const BATCHES_MAX: usize = 2 * BLOCK_BATCHES_MAX;
/// We stop adding batches to a block once their total size reaches this many bytes.
const BLOCK_BYTES: u64 = 2 << 20;

/// One committee member's input for the block at one height.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Contribution {
    /// The contributing member's wall clock time, in microseconds since the Unix epoch.
    pub(super) timestamp_us: u64,
    /// The digests and sizes of batches that the contributing member has stored, in order of
    /// priority.
    pub(super) batches: Vec<(Digest, u64)>,
    /// The body of a control block, such as a reconfiguration. It is present if such a block should
    /// come next and the contributing member can build it.
    pub(super) control: Option<Body>,
}

impl Contribution {
    /// Decodes a contribution. Malformed bytes count as an empty contribution.
    pub(super) fn read(bytes: &[u8]) -> Self {
        codec::decode(bytes, BYTES_MAX).unwrap_or_default()
    }
}

/// Returns the median of the contributions' timestamps.
pub(super) fn timestamp_us(all: &[Contribution]) -> u64 {
    let mut times: Vec<u64> = all
        .iter()
        .map(|contribution| contribution.timestamp_us)
        .collect();
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}

/// Selects the batches that more than `faults` committee members have listed, and orders them.
///
/// Each member lists its batches by priority, so a batch has a position in each list that contains
/// it. We ignore the batch's `faults` best positions and sort by the next best, so that faulty
/// members alone cannot move it forward. For example, if `faults` is 1, a batch at positions 0, 4
/// and 7 is sorted by position 4.
pub(super) fn batches(all: &[Contribution], faults: usize) -> Vec<BatchRef> {
    let mut ranks: BTreeMap<(Digest, u64), Vec<usize>> = BTreeMap::new();
    for contribution in all {
        let mut seen = BTreeSet::new();
        let named = contribution.batches.iter().take(BATCHES_MAX);
        for (rank, batch) in named.filter(|(digest, _)| seen.insert(*digest)).enumerate() {
            ranks.entry(*batch).or_default().push(rank);
        }
    }

    // A batch that at most `faults` members have listed has no such position, and is left out.
    let held = ranks.into_iter().filter_map(|(batch, mut ranks)| {
        ranks.sort_unstable();
        Some((*ranks.get(faults)?, batch))
    });

    let mut taken = Vec::new();
    let mut sum = 0_u64;
    for (_, (digest, bytes)) in held.collect::<BTreeSet<_>>() {
        if sum >= BLOCK_BYTES || taken.len() == BLOCK_BATCHES_MAX {
            break;
        }
        sum = sum.saturating_add(bytes);
        taken.push(BatchRef::Named(digest));
    }
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The batches of a block where three of four seats name these, of `bytes` each.
    fn block(named: [&[u8]; 3], bytes: u64) -> Vec<u8> {
        let all = named.map(|names| Contribution {
            batches: names.iter().map(|n| (Digest([*n; 32]), bytes)).collect(),
            ..Contribution::default()
        });
        batches(&all, 1)
            .iter()
            .map(|batch| batch.digest().0[0])
            .collect()
    }

    #[test]
    fn a_liar_adds_no_batch_and_neither_hides_nor_hurries_one() {
        for liar in [&[][..], &[9], &[9, 9], &[1]] {
            assert_eq!(
                block([&[3, 2, 1], &[3, 2, 1], liar], 1),
                [3, 2, 1],
                "{liar:?}"
            );
        }
    }

    #[test]
    fn a_full_block_leaves_the_rest_for_the_next() {
        assert_eq!(block([&[3, 2, 1]; 3], 1 << 20), [3, 2]);
    }

    #[test]
    fn a_liar_sets_no_clock() {
        for (liar, expected) in [(0, 10), (u64::MAX, 12)] {
            let all = [10, liar, 12].map(|timestamp_us| Contribution {
                timestamp_us,
                ..Contribution::default()
            });
            assert_eq!(timestamp_us(&all), expected);
        }
        assert_eq!(Contribution::read(b"noise"), Contribution::default());
    }
}
