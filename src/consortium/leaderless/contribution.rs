//! What each seat wants in the next block, and the block that follows from n − f such wishes.
//!
//! In: the contributions that the committee agreed on. Out: a body and a time.
//! Holds: every seat computes the same, so all that stands here is a rule of the ledger; f liars
//! bring in no batch that nobody has, no time outside of what correct seats said, and keep out
//! nothing that all correct seats name. Elsewhere: agreeing on them (`leaderless`).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::blocks::body::BLOCK_BATCHES_MAX;
use crate::blocks::{BatchRef, Body, codec};
use crate::crypto::Digest;

/// Bytes of a contribution, at most.
pub(super) const BYTES_MAX: usize = 63 << 10;
/// Batches that one seat names, at most; further ones wait.
pub(super) const BATCHES_MAX: usize = 2 * BLOCK_BATCHES_MAX;
/// Once a block has so many bytes of batches, the others wait.
const BLOCK_BYTES: u64 = 2 << 20;

/// One seat's wish for a height.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Contribution {
    /// Its clock.
    pub(super) timestamp_us: u64,
    /// Batches that are durable there, each with its bytes, the most urgent first.
    pub(super) batches: Vec<(Digest, u64)>,
    /// The control body that is due, where it has what that takes.
    pub(super) control: Option<Body>,
}

impl Contribution {
    /// Bytes that are no contribution wish for nothing.
    pub(super) fn read(bytes: &[u8]) -> Self {
        codec::decode(bytes, BYTES_MAX).unwrap_or_default()
    }
}

/// The median of the clocks.
pub(super) fn timestamp_us(all: &[Contribution]) -> u64 {
    let mut times: Vec<u64> = all.iter().map(|one| one.timestamp_us).collect();
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}

/// The batches that more than `faults` seats name, by the urgency that as many give them.
pub(super) fn batches(all: &[Contribution], faults: usize) -> Vec<BatchRef> {
    let mut ranks: BTreeMap<(Digest, u64), Vec<usize>> = BTreeMap::new();
    for one in all {
        let mut seen = BTreeSet::new();
        let named = one.batches.iter().take(BATCHES_MAX);
        for (rank, batch) in named.filter(|(digest, _)| seen.insert(*digest)).enumerate() {
            ranks.entry(*batch).or_default().push(rank);
        }
    }
    let held = ranks.into_iter().filter_map(|(batch, mut ranks)| {
        ranks.sort_unstable();
        Some((*ranks.get(faults)?, batch))
    });
    let (mut taken, mut sum) = (Vec::new(), 0_u64);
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
