//! The acts of a member that lacks something: each asks somebody, or says that nobody is left.
//!
//! In: what an arm of `machine` asks for. Out: questions, and the timer that ends a turn.
//! Holds: a question in the middle of a turn does not prolong it; while nothing comes, everything
//! that is missing is asked for again each turn.
//! Elsewhere: which input leads to which act (`machine`).

use super::checkpoint_hints::CheckpointHints;
use super::machine::{CatchUp, Output, PATIENCE, POLL, Surroundings};
use crate::committee::{Height, MemberId};
use crate::crypto::Digest;

/// Who is further behind the newest certificate waits for nothing that was pushed.
const PUSHED_BLOCKS_MAX: u64 = 32;

impl CatchUp {
    /// Somebody gives what we lack.
    pub(super) fn progress(&mut self) {
        self.barren = 0;
        self.pruned_peers.progressed();
    }

    /// The block at `height` was applied: nothing at or below it is missing any more.
    pub(super) fn on_applied(&mut self, height: Height) {
        self.progress();
        self.pruned_peers.applied(height);
        self.batches.applied(height);
        self.checkpoint_hints.applied(height, self.faulty);
    }

    /// A turn begins, unless one is under way: no question and no answer prolongs that.
    pub(super) fn begin_turn(&mut self, out: &mut Vec<Output>) {
        if !self.is_turn {
            self.is_turn = true;
            out.push(Output::Arm(PATIENCE));
        }
    }

    /// A turn is over: what is missing still is asked of the next peer.
    pub(super) fn next_turn(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        self.is_turn = false;
        if here.has_halted {
            return;
        }
        self.tell_pruned(here, out);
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

    /// Whom to ask for the next block though it is here: its batches do not come. Who pruned them
    /// says nothing when it is asked for them, and says so when it is asked for the block. Each
    /// that is connected has its turn in the second of eight rounds: a link may be slow.
    fn doubted(&mut self) -> Option<MemberId> {
        if !self.batches.is_unanswered() {
            return None;
        }
        self.barren += 1;
        let round = self.barren / self.peers.reachable().count().max(1);
        self.peers.current().filter(|_| round % 8 == 1)
    }

    /// Batches of pushed blocks may have been overtaken by them, and get a turn to come.
    pub(super) fn on_lacking(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        let lacks = self.batches.hold_up_blocks();
        self.is_pulling &= lacks;
        let is_near = self.is_fed && here.distance() <= PUSHED_BLOCKS_MAX;
        match lacks && is_near && !self.is_pulling {
            true => self.begin_turn(out),
            false => self.ask_batches(here, out),
        }
    }

    /// Asks for missing batches, the first time of whoever leads: its proposals name them.
    pub(super) fn ask_batches(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        // Batches of a proposal are on their way mostly, and the timer asks once more. Who follows
        // by extents is sent none, and asks for the next ones as soon as it was answered.
        let missing = if !self.is_turn {
            self.batches.next()
        } else if self.batches.is_answered() && here.follows {
            self.batches.of_blocks()
        } else {
            return;
        };
        let leader = here.leader.filter(|_| !self.batches.hold_up_blocks());
        let leader = leader.filter(|leader| self.peers.connected().contains(leader));
        if let Some(peer) = leader.or_else(|| self.peers.current()) {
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

    /// What was asked for may be lost: while blocks are missing, they are asked for again.
    pub(super) fn ask_blocks_again(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        self.awaits_blocks = false;
        if here.distance() > 0 {
            self.ask_blocks(here, out);
        } else {
            self.checkpoint_hints = CheckpointHints::default();
        }
    }

    /// Asks for the blocks that follow on those that are here.
    pub(super) fn ask_blocks(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        let from = here.reach.next();
        if from > here.newest || here.has_halted {
            return; // It is being applied, or nothing is any more.
        }
        let peer = self.peers.current();
        if let Some(peer) = peer.filter(|_| here.has_room) {
            self.awaits_blocks = true;
            out.push(Output::AskBlocks(peer, from));
        }
        self.begin_turn(out); // Without room it asks again.
    }

    /// Without a seat nobody tells us twice of a certificate, so now and then we ask for what
    /// follows, unless that is pushed to us.
    pub(super) fn poll(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        let is_fed = std::mem::take(&mut self.is_fed);
        if let Some(peer) = self.peers.current().filter(|_| !is_fed) {
            out.push(Output::AskBlocks(peer, here.reach.next()));
        }
        out.push(Output::Arm(POLL));
    }

    /// A peer has pruned what we lack: the next one is asked, or, if all have, that is told.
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
        self.pruned_peers.hear(from, first, is_its_turn);
        if is_its_turn {
            self.awaits_blocks = false;
            if self.next_giver().is_some() {
                self.ask_blocks(here, out);
            } // Else the timer asks again: somebody may have it all the same.
        }
        self.tell_pruned(here, out);
    }

    /// Passes the turn to the next peer that may have what we lack.
    fn next_giver(&mut self) -> Option<MemberId> {
        for _ in 0..self.peers.order().len() {
            let next = self.peers.next()?;
            if !self.pruned_peers.has_pruned(&next) {
                return Some(next);
            }
        }
        None
    }

    /// A member gives blocks, and knows a checkpoint at `height` that is a shorter way.
    pub(super) fn on_shorter(&mut self, from: MemberId, height: Height, out: &mut Vec<Output>) {
        // Those of a later view are asked too, and nothing bounds how many of them are faulty.
        let is_seat = self.peers.has_seat(&from) && self.peers.is_asked(&from);
        if is_seat && self.checkpoint_hints.hear(from, height, self.faulty) {
            out.push(Output::Shorter);
        }
    }

    fn tell_pruned(&mut self, here: &Surroundings, out: &mut Vec<Output>) {
        let distance = here.distance();
        if !here.executes && self.pruned_peers.tell(&self.peers, self.faulty, distance) {
            out.push(Output::TooFar);
        }
    }
}
