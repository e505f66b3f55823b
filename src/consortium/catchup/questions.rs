//! The actions of the catch-up state machine: sending requests, moving on to the next peer and
//! giving up.
//!
//! A *turn* is the time that one peer has to respond. Sending the peer a further request does not
//! extend its turn. If nothing arrives, we request all missing data again in the next turn.

use consortium_committee::{Height, MemberId};
use consortium_crypto::Digest;

use super::checkpoint_hints::CheckpointHints;
use super::machine::{CatchUp, Output, PATIENCE, POLL, Surroundings};

/// If we are more than this many blocks behind, we request missing batches at once instead of
/// waiting for them to arrive by broadcast.
const PUSHED_BLOCKS_MAX: u64 = 32;

impl CatchUp {
    /// Records that a peer has supplied something that we needed.
    pub(super) fn progress(&mut self) {
        self.barren = 0;
        self.pruned_peers.progressed();
    }

    /// Forgets everything that was missing up to the applied `height`.
    pub(super) fn on_applied(&mut self, height: Height) {
        self.progress();
        self.pruned_peers.applied(height);
        self.batches.applied(height);
        self.checkpoint_hints.applied(height, self.faulty);
    }

    /// Starts the timer for the current peer's turn to respond, unless it is already running.
    pub(super) fn begin_turn(&mut self, out: &mut Vec<Output>) {
        if !self.is_turn {
            self.is_turn = true;
            out.push(Output::Arm(PATIENCE));
        }
    }

    /// Ends the current peer's turn to respond, and requests whatever is still missing from the
    /// next peer.
    pub(super) fn next_turn(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        self.is_turn = false;
        if here.has_halted {
            return;
        }

        self.report_pruned(here, out);

        let doubted = self.doubted();
        let peer = self.peers.next();
        let is_fresh = std::mem::take(&mut self.is_fresh);
        if is_fresh && !self.batches.is_answered() {
            self.begin_turn(out);
        } else if let Some(peer) = peer {
            let missing = self.batches.next();
            self.ask_for(peer, missing, out);
        }

        if let Some(peer) = self.checkpoint_hints.probe(&self.peers).or(doubted) {
            out.push(Output::AskBlocks(peer, here.applied.next()));
        }

        self.ask_blocks_again(here, out);
        if self.is_observer && !self.is_turn {
            self.poll(here, out);
        }
    }

    /// Checks whether requested batches are not arriving because peers have pruned them. Returns
    /// the peer to probe, if a probe is due.
    ///
    /// A peer silently ignores requests for pruned batches, but does report pruning when it is
    /// asked for a pruned block. The probe therefore requests the next block, although we already
    /// have it. The cause may just be a slow connection, so we probe only on every eighth pass
    /// through the connected peers, starting with the second pass.
    fn doubted(&mut self) -> Option<MemberId> {
        if !self.batches.is_unanswered() {
            return None;
        }

        self.barren += 1;
        let round = self.barren / self.peers.reachable().count().max(1);
        let peer = self.peers.current();
        if round % 8 == 1 { peer } else { None }
    }

    /// Requests the batches that pending blocks are missing. If the blocks arrived by broadcast,
    /// first waits for one timeout, because their batches may still be in transit.
    pub(super) fn on_lacking(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        let lacks = self.batches.hold_up_blocks();
        self.is_pulling &= lacks;

        let is_near = self.is_fed && here.distance() <= PUSHED_BLOCKS_MAX;
        if lacks && is_near && !self.is_pulling {
            self.begin_turn(out);
        } else {
            self.ask_batches(here, out);
        }
    }

    /// Requests missing batches. If only undecided proposals need them, we ask the leader, because
    /// it made those proposals.
    pub(super) fn ask_batches(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        // If we are already waiting for a peer's response, delay requests for a proposal's batches
        // until the timer fires, because those batches are usually in transit anyway. Batches of
        // decided blocks are different: a member that is catching up receives them only on request,
        // so it asks for more as soon as the last response is complete.
        let missing = if !self.is_turn {
            self.batches.next()
        } else if self.batches.is_answered() && here.follows {
            self.batches.of_blocks()
        } else {
            return;
        };

        let peer = match here.leader {
            Some(leader)
                if !self.batches.hold_up_blocks() && self.peers.connected().contains(&leader) =>
            {
                Some(leader)
            }
            Some(_) | None => self.peers.current(),
        };
        if let Some(peer) = peer {
            self.ask_for(peer, missing, out);
        }
    }

    fn ask_for(&mut self, peer: MemberId, missing: Vec<Digest>, out: &mut Vec<Output>) {
        if missing.is_empty() {
            return;
        }

        self.batches.ask(&missing);
        self.is_pulling = true;
        self.is_fresh = self.is_turn;

        out.push(Output::AskBatches(peer, missing));
        self.begin_turn(out);
    }

    /// Requests missing blocks again, in case the last request was lost.
    pub(super) fn ask_blocks_again(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        self.awaits_blocks = false;
        if here.distance() > 0 {
            self.ask_blocks(here, out);
        } else {
            self.checkpoint_hints = CheckpointHints::default();
        }
    }

    /// Requests the blocks that follow the pending ones.
    pub(super) fn ask_blocks(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        let from = here.reach.next();
        if from > here.newest || here.has_halted {
            return; // We have all known blocks, or have halted.
        }

        if let Some(peer) = self.peers.current()
            && here.has_room
        {
            self.awaits_blocks = true;
            out.push(Output::AskBlocks(peer, from));
        }

        // If there was no room, the timer retries.
        self.begin_turn(out);
    }

    /// Asks for new blocks, unless they are already arriving by broadcast. An observer must poll,
    /// because a certificate that it missed is not sent again.
    pub(super) fn poll(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        let is_fed = std::mem::take(&mut self.is_fed);
        if let Some(peer) = self.peers.current()
            && !is_fed
        {
            out.push(Output::AskBlocks(peer, here.reach.next()));
        }
        out.push(Output::Arm(POLL));
    }

    /// Handles a peer's report of pruning: asks the next peer, or gives up if none can help.
    pub(super) fn on_pruned(
        &mut self,
        from: MemberId,
        first: Height,
        here: &Surroundings,
        out: &mut Vec<Output>,
    ) {
        if !self.peers.is_asked(&from) {
            return;
        }

        let is_its_turn = self.peers.current() == Some(from) && self.awaits_blocks;
        self.pruned_peers.on_report(from, first, is_its_turn);

        if is_its_turn {
            self.awaits_blocks = false;
            // If all peers have reported pruning, the timer retries, in case one of them has the
            // blocks after all.
            if self.next_giver().is_some() {
                self.ask_blocks(here, out);
            }
        }

        self.report_pruned(here, out);
    }

    /// Advances to the next peer that has not reported pruning.
    fn next_giver(&mut self) -> Option<MemberId> {
        for _ in 0..self.peers.order().len() {
            let next = self.peers.next()?;
            if !self.pruned_peers.has_pruned(&next) {
                return Some(next);
            }
        }
        None
    }

    /// Handles a member's advice to fetch the checkpoint at `height`.
    pub(super) fn on_shorter(&mut self, from: MemberId, height: Height, out: &mut Vec<Output>) {
        // Only advice from committee members counts, because any number of the peers from later
        // views may be faulty.
        let is_seat = self.peers.has_seat(&from) && self.peers.is_asked(&from);
        if is_seat && self.checkpoint_hints.on_hint(from, height, self.faulty) {
            out.push(Output::Shorter);
        }
    }

    fn report_pruned(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        if here.executes {
            return;
        }

        let distance = here.distance();
        if self
            .pruned_peers
            .should_report(&self.peers, self.faulty, distance)
        {
            out.push(Output::TooFar);
        }
    }
}
