//! Measures the parts of the replica's state that can grow when peers send messages. The counts are
//! checked against upper bounds (guarantee B1 in `docs/internals/protocol.md`).
//!
//! The transaction pool is not included, because it does its own accounting. The module that owns a
//! part defines what happens when that part is full.

use consortium_blocks::Parameters;
use consortium_committee::SEATS_MAX;
use consortium_fsm::PAYLOADS_MAX;

use crate::blocks::seals::AHEAD_MAX;
use crate::catchup::anchor_votes::ANCHORED_MAX;

/// The number of entries in each part of the replica's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUse {
    /// The number of heights for which proposals or votes are stored.
    pub(crate) heights: usize,
    /// The number of heights for which PERSIST votes (signatures over an executed block's header)
    /// are stored.
    pub(crate) seals: usize,
    /// Certificates above the last applied block.
    pub(crate) certificates: usize,
    /// Proposals that wait for batches.
    pub(crate) waiting: usize,
    /// Votes for snapshots.
    pub(crate) snapshots: usize,
    /// The number of joining members that recently got our signature over a block from which to
    /// bootstrap.
    pub(crate) anchors: usize,
}

impl MemoryUse {
    /// Returns the upper bounds for these parameters. The bounds hold no matter what peers send.
    pub fn most(parameters: &Parameters) -> Self {
        let window = parameters.window as usize;
        let ahead = parameters.ahead_max as usize;

        // Consensus can decide up to `ahead` heights past the last certificate, and can have one
        // more `window` of undecided heights in progress. Add two further windows for blocks that
        // are certified but not applied yet.
        let heights = ahead + 3 * window;

        Self {
            heights,
            seals: ahead + window,
            certificates: AHEAD_MAX,
            waiting: heights * PAYLOADS_MAX,
            snapshots: SEATS_MAX,
            anchors: ANCHORED_MAX,
        }
    }

    /// Returns the name of the first part that exceeds its bound. `most` contains the bounds.
    pub fn excess(&self, most: &Self) -> Option<&'static str> {
        let parts = [
            ("heights", self.heights, most.heights),
            ("seals", self.seals, most.seals),
            ("certificates", self.certificates, most.certificates),
            ("waiting", self.waiting, most.waiting),
            ("snapshots", self.snapshots, most.snapshots),
            ("anchors", self.anchors, most.anchors),
        ];

        let over = parts.into_iter().find(|(_, have, most)| have > most);
        over.map(|(part, ..)| part)
    }
}
