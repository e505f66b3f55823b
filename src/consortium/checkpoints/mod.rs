//! Collects votes for snapshots, and turns a quorum of matching votes into the body of a checkpoint
//! block.
//!
//! The ledger determines when a snapshot is due, and the driver takes it while blocks continue. A
//! member whose snapshot differs from the certified one halts.
//!
//! Invariants:
//! - We vote for a snapshot only once it is durable, and never after we have halted. Enforced by
//!   `vote`.
//! - We keep only the newest vote of each committee member. Enforced by `on_vote`.

pub mod snapshot;

use std::collections::BTreeMap;

use consortium_blocks::Body;
use consortium_blocks::body::Checkpoint;
use consortium_committee::{CheckpointVote, Height, Seat, Taken, View, Voter};
use consortium_crypto::Verified;
use consortium_machine::{Span, To};

use crate::blocks::chain::Chain;
use crate::contract::Timer;
use crate::ledger::Ledger;
use crate::message::Message;
use crate::replica::Out;

/// How often our vote is retransmitted while its snapshot can still become a checkpoint.
const VOTE_EVERY: Span = Span::from_ms(1_000);

/// How many recent checkpoints are remembered. Our own snapshot may finish after the others have
/// already certified a checkpoint at that height, and we must still be able to compare the two.
const SETTLED_MAX: usize = 16;

/// Our own snapshot, the committee's votes and the recent checkpoints.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    /// Our newest durable snapshot.
    own: Option<Taken>,
    /// The newest snapshots that have become checkpoints since this process started.
    settled: BTreeMap<Height, Taken>,
    /// Each committee member's newest vote for a snapshot.
    votes: BTreeMap<Seat, Verified<CheckpointVote>>,
    is_armed: bool,
}

impl Checkpoints {
    /// Returns the number of stored votes.
    pub(crate) fn kept(&self) -> usize {
        self.votes.len()
    }

    /// Discards the votes at the start of a new view.
    pub(crate) fn enter(&mut self) {
        self.votes.clear();
    }

    /// Records that our snapshot is durable. Returns the checkpoint at its height, if the others
    /// have already certified one.
    pub(crate) fn on_taken(&mut self, taken: Taken) -> Option<Taken> {
        if self.own.is_none_or(|own| own.height <= taken.height) {
            self.own = Some(taken);
        }
        self.settled.get(&taken.height).copied()
    }

    /// Votes for our snapshot if it can still become a checkpoint, and schedules a retransmission.
    pub(crate) fn vote(&mut self, chain: &Chain, voter: Option<&Voter>, out: &mut Out) {
        let Some(own) = self.own else {
            return;
        };
        let Some(open) = chain.ledger().open_snapshot() else {
            return;
        };
        let is_open = own.height == open.height && own.header == open.digest;
        if !is_open || chain.has_halted() {
            return;
        }

        if !self.is_armed {
            self.is_armed = true;
            out.arm(Timer::Snapshot, VOTE_EVERY);
        }

        if let Some(vote) = voter.and_then(|voter| voter.vouch_snapshot(own)) {
            out.send(To::Committee, Message::Snapshot(*vote));
            self.on_vote(vote);
        }
    }

    /// Retransmits our vote, in case it was lost.
    pub(crate) fn on_timer(&mut self, chain: &Chain, voter: Option<&Voter>, out: &mut Out) {
        self.is_armed = false;
        self.vote(chain, voter, out);
    }

    /// Stores a committee member's newest vote for a snapshot. The vote may be for a snapshot that
    /// we have not reached yet.
    pub(crate) fn on_vote(&mut self, vote: Verified<CheckpointVote>) {
        let held = self.votes.get(&vote.seat);
        if held.is_none_or(|held| held.taken.height <= vote.taken.height) {
            self.votes.insert(vote.seat, vote);
        }
    }

    /// Returns the body of a checkpoint block, if a quorum has cast the same vote for the snapshot
    /// that can currently become a checkpoint.
    pub(crate) fn due(&self, ledger: &Ledger, view: &View) -> Option<Body> {
        let open = ledger.open_snapshot()?;

        let mut tally: BTreeMap<Taken, Vec<&Verified<CheckpointVote>>> = BTreeMap::new();
        for vote in self.votes.values() {
            if vote.taken.height == open.height && vote.taken.header == open.digest {
                tally.entry(vote.taken).or_default().push(vote);
            }
        }

        let need = view.sizes().q;
        let votes = tally.into_values().find(|votes| votes.len() >= need)?;
        Checkpoint::assemble(view, votes).map(Body::Checkpoint)
    }

    /// Records an applied checkpoint. Returns our own snapshot, if it is at the same height.
    pub(crate) fn on_checkpoint(&mut self, certified: Taken) -> Option<Taken> {
        let height = certified.height;
        self.settled.insert(height, certified);
        while self.settled.len() > SETTLED_MAX {
            self.settled.pop_first();
        }

        self.votes.retain(|_, vote| vote.taken.height > height);
        self.own.filter(|own| own.height == height)
    }
}
