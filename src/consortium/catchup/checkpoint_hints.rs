//! Counts the committee members that advise us to fetch a checkpoint. A member sends such a *hint*
//! if the checkpoint is much smaller than the blocks that we lack.
//!
//! We follow the advice only if more than f committee members give it. After the first hint, we
//! therefore ask the other members too. A hint no longer counts once we have applied the blocks up
//! to its checkpoint. `docs/operate/checkpoints.md` describes the behaviour.

use std::collections::BTreeMap;

use consortium_committee::{Height, MemberId};
use consortium_machine::mutants::{self, Mutant};

use super::peers::Peers;

/// The hints to fetch a checkpoint that peers have sent since we were last caught up.
#[derive(Debug, Default)]
pub(crate) struct CheckpointHints {
    /// The committee members that have advised us to fetch a checkpoint above our tip, each with
    /// that checkpoint's height.
    known: BTreeMap<MemberId, Height>,
    /// Whether the driver has been told that fetching a checkpoint would be faster.
    is_reported: bool,
    /// How many times we have asked other peers for confirmation.
    probes: usize,
}

impl CheckpointHints {
    /// Returns the next peer to ask for confirmation of a hint, if any. Gives up after two rounds
    /// through `peers`.
    pub(crate) fn probe(&mut self, peers: &Peers) -> Option<MemberId> {
        let order = peers.order();
        if self.is_reported || self.known.is_empty() || self.probes >= 2 * order.len() {
            return None;
        }

        let turn = (self.probes..).take(order.len());
        let mut others = turn.map(|place| order[place % order.len()]);
        self.probes += 1;
        others.find(|peer| peers.connected().contains(peer) && !self.known.contains_key(peer))
    }

    /// Discards the hints that the applied block at `height` has made obsolete.
    pub(crate) fn applied(&mut self, height: Height, faulty: usize) {
        // Only hints for checkpoints above our height may count towards the f + 1 hints that we
        // need.
        if mutants::is(Mutant::PassedHint) {
            return;
        }

        let before = self.known.len();
        self.known.retain(|_, shorter| *shorter > height);
        if self.known.len() < before {
            // Allow a later checkpoint to be confirmed and reported.
            self.is_reported &= self.known.len() > faulty;
            self.probes = 0;
        }
    }

    /// Records a committee member's hint to fetch the checkpoint at `height`. Returns true when the
    /// number of hints first exceeds the fault threshold f (`faulty`).
    pub(crate) fn on_hint(&mut self, from: MemberId, height: Height, faulty: usize) -> bool {
        self.known.insert(from, height);

        let faulty = if mutants::is(Mutant::LoneHint) {
            0
        } else {
            faulty
        };
        if self.is_reported || self.known.len() <= faulty {
            return false;
        }

        self.is_reported = true;
        true
    }
}
