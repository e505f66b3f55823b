//! Decides when to stop fetching blocks and load a checkpoint, because our peers have pruned the
//! blocks that we need.
//!
//! Up to f peers may falsely claim to have pruned the blocks, so we give up only if more than f say
//! so. Even then, we first try to fetch from the remaining peers. Those may falsely claim to have
//! the blocks, so we wait only a limited time for a peer that supplies nothing or too little.
//! `docs/operate/checkpoints.md` describes the behaviour.

use std::collections::BTreeMap;

use consortium_committee::{Height, MemberId};

use super::peers::Peers;

/// The slowest catch-up that we accept before we load a checkpoint instead. It applies once more
/// than f peers have reported pruning the blocks that we need.
///
/// While we ask each peer `PACE_TURNS` times, our lag must shrink by `PACE_BLOCKS` blocks or by
/// half. Otherwise a faulty peer could keep us behind forever by supplying blocks only as fast as
/// new ones are produced.
const PACE_BLOCKS: u64 = 256;
const PACE_TURNS: usize = 16;

/// The peers that have pruned blocks that we need, and our progress with the others.
#[derive(Debug, Default)]
pub(crate) struct PrunedPeers {
    /// The peers that have reported pruning, each with the lowest height that it still has.
    pruned: BTreeMap<MemberId, Height>,
    /// The number of requests to peers that have brought no progress. Counting starts when a peer
    /// first reports pruning the blocks that we need.
    turns: usize,
    /// Measures our catch-up speed while more than f peers have pruned blocks that we need. The
    /// first number counts the response timeouts since our lag last shrank enough. The second is
    /// the lag at that time, in blocks.
    pace: Option<(usize, u64)>,
    /// Whether the driver has been told that it must fetch a checkpoint.
    is_reported: bool,
}

impl PrunedPeers {
    /// Records that the peer `from` has pruned all blocks below `first`. `is_turn` is true if the
    /// report is a response to our current request.
    pub(crate) fn on_report(&mut self, from: MemberId, first: Height, is_turn: bool) {
        let is_repeated = self.pruned.insert(from, first).is_some();
        if is_turn && is_repeated {
            // We have completed a round of peers.
            self.turns += 1;
        }
    }

    /// Returns whether `peer` has reported pruning.
    pub(crate) fn has_pruned(&self, peer: &MemberId) -> bool {
        self.pruned.contains_key(peer)
    }

    /// Records the end of a peer's turn to respond. At that moment we are `distance` blocks behind
    /// the newest certificate.
    pub(crate) fn end_turn(&mut self, faulty: usize, distance: u64) {
        if !self.pruned.is_empty() {
            self.turns += 1;
        }

        if self.pruned.len() <= faulty {
            self.pace = None;
            return;
        }

        let (turns, before) = self.pace.unwrap_or((0, distance));
        let enough = (before / 2).clamp(1, PACE_BLOCKS);
        self.pace = if before.saturating_sub(distance) >= enough {
            Some((0, distance))
        } else {
            Some((turns + 1, before))
        };
    }

    /// Records that a peer has supplied something that we needed.
    pub(crate) fn progressed(&mut self) {
        self.turns = 0;
        self.is_reported = false;
    }

    /// Records that the block at `height` was applied. Discards the pruning report of every peer
    /// that still has the next block, because that peer can now help us again.
    pub(crate) fn applied(&mut self, height: Height) {
        self.progressed();
        self.pruned.retain(|_, first| *first > height.next());
    }

    /// Returns whether we should stop fetching blocks and load a checkpoint instead. It returns
    /// true only once. More than f connected peers must have reported that they pruned the blocks
    /// that we need. In addition, the remaining peers must each have been asked twice without
    /// progress, or must be supplying blocks too slowly (see [`PACE_BLOCKS`]).
    pub(crate) fn should_report(&mut self, peers: &Peers, faulty: usize, distance: u64) -> bool {
        let reachable = peers.reachable();
        let (pruned, others): (Vec<_>, Vec<_>) = reachable.partition(|peer| self.has_pruned(peer));

        // Only reports from committee members can prove that we are behind, because any number of
        // the other members may be faulty.
        let seats = pruned.iter().filter(|peer| peers.has_seat(peer));
        let is_behind = distance > 0 || seats.count() > faulty;

        let count = peers.order().len();
        let is_late = self.turns > 2 * count;
        let is_slow = self
            .pace
            .is_some_and(|(turns, _)| turns > PACE_TURNS * count);
        let is_stranded =
            is_behind && pruned.len() > faulty && (others.is_empty() || is_late || is_slow);
        if !is_stranded || self.is_reported {
            return false;
        }

        self.is_reported = true;
        true
    }
}
