//! Collects votes for snapshots, and turns a quorum of matching votes into the body of a checkpoint
//! block.
//!
//! The ledger determines when a snapshot is due, and the driver takes it while blocks continue. A
//! member whose snapshot differs from the certified one halts. This module also rewrites the log
//! records that are still needed, so that old log files can be deleted.
//!
//! Invariants:
//! - We vote for a snapshot only once it is durable, and never after we have halted.
//! - We keep only the newest vote of each committee member.

pub mod snapshot;

use std::collections::BTreeMap;

use consortium_blocks::Body;
use consortium_blocks::body::Checkpoint;
use consortium_committee::{CheckpointVote, Height, Seat, Taken};
use consortium_crypto::{Digest, Verified};
use consortium_fsm as fsm;
use consortium_machine::{Span, Time, To};

use super::contract::{Change, Event, Record, Timer};
use super::message::Message;
use super::replica::{Consortium, Out};

/// How often our vote is retransmitted while its snapshot can still become a checkpoint.
const VOTE_EVERY: Span = Span::from_ms(1_000);

/// The maximum total size of the batches that are rewritten to the log before old log files are
/// deleted. It is limited because outgoing votes must wait for these writes.
const RESAVED_BYTES: usize = 8 << 20;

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
}

impl Consortium {
    /// Handles our snapshot becoming durable. Votes for it, or compares it with the checkpoint if
    /// the others have already certified one at that height.
    pub(crate) fn on_taken(&mut self, now: Time, taken: Taken, out: &mut Out) {
        let checkpoints = &mut self.checkpoints;
        if checkpoints.own.is_none_or(|own| own.height <= taken.height) {
            checkpoints.own = Some(taken);
        }
        match checkpoints.settled.get(&taken.height).copied() {
            Some(certified) if certified != taken => self.diverge(now, taken, certified, out),
            Some(_) => {}
            None => self.vote_snapshot(out),
        }
    }

    /// Votes for our snapshot if it can still become a checkpoint, and schedules a retransmission.
    fn vote_snapshot(&mut self, out: &mut Out) {
        let open = self.open_own().filter(|_| !self.chain.has_halted);
        let Some(taken) = open else { return };
        if !self.checkpoints.is_armed {
            self.checkpoints.is_armed = true;
            out.arm(Timer::Snapshot, VOTE_EVERY);
        }
        let voter = self.ordering.voter_mut();
        let Some(vote) = voter.and_then(|voter| voter.vouch_snapshot(taken)) else {
            return;
        };
        out.send(To::Committee, Message::Snapshot(*vote));
        self.on_snapshot(vote);
    }

    /// Retransmits our vote, in case it was lost.
    pub(crate) fn vote_snapshot_again(&mut self, out: &mut Out) {
        self.checkpoints.is_armed = false;
        self.vote_snapshot(out);
    }

    /// Returns our snapshot, if it can still become a checkpoint.
    fn open_own(&self) -> Option<Taken> {
        let open = self.chain.ledger.open_snapshot()?;
        let is_it = |own: &Taken| (own.height, own.header) == (open.height, open.digest);
        self.checkpoints.own.filter(is_it)
    }

    /// Stores a committee member's newest vote for a snapshot. The vote may be for a snapshot that
    /// we have not reached yet.
    pub(crate) fn on_snapshot(&mut self, vote: Verified<CheckpointVote>) {
        let held = self.checkpoints.votes.get(&vote.seat);
        if held.is_none_or(|held| held.taken.height <= vote.taken.height) {
            self.checkpoints.votes.insert(vote.seat, vote);
        }
    }

    /// Returns the body of a checkpoint block, if a quorum has cast the same vote for the snapshot
    /// that can currently become a checkpoint.
    pub(crate) fn checkpoint_due(&self) -> Option<Body> {
        let open = self.chain.ledger.open_snapshot()?;
        let mut tally: BTreeMap<Taken, Vec<&Verified<CheckpointVote>>> = BTreeMap::new();
        for vote in self.checkpoints.votes.values() {
            if (vote.taken.height, vote.taken.header) == (open.height, open.digest) {
                tally.entry(vote.taken).or_default().push(vote);
            }
        }
        let need = self.view.sizes().q;
        let votes = tally.into_values().find(|votes| votes.len() >= need)?;
        Checkpoint::assemble(&self.view, votes).map(Body::Checkpoint)
    }

    /// Handles an applied checkpoint, and halts if our snapshot at that height differs from it.
    pub(crate) fn on_checkpoint(&mut self, now: Time, body: &Checkpoint, out: &mut Out) {
        let certified = body.taken();
        let settled = &mut self.checkpoints.settled;
        settled.insert(certified.height, certified);
        while settled.len() > SETTLED_MAX {
            settled.pop_first();
        }
        self.checkpoints
            .votes
            .retain(|_, vote| vote.taken.height > certified.height);
        let own = self
            .checkpoints
            .own
            .filter(|own| own.height == certified.height);
        if let Some(own) = own.filter(|own| *own != certified) {
            self.diverge(now, own, certified, out);
        }
    }

    /// Halts because our snapshot differs from the certified one.
    fn diverge(&mut self, now: Time, ours: Taken, certified: Taken, out: &mut Out) {
        let (ours, certified) = (Box::new(ours), Box::new(certified));
        self.halt(now, Change::Diverged { ours, certified }, out);
    }

    /// Writes the records that are still needed to the log again, because old log files are about
    /// to be deleted.
    pub(crate) fn resave(&mut self, number: u64, out: &mut Out) {
        self.save_again(out);
        // Rewrite the oldest batches first, because they are in the oldest log files, which are
        // next to be deleted. A file cannot be deleted while it holds the only saved copy of a
        // batch that is still in the pool.
        let held: Vec<Digest> = self.pool.held().collect();
        let mut bytes = 0;
        for batch in held.iter().filter_map(|digest| self.pool.get(digest)) {
            bytes += batch.bytes.len();
            if bytes > RESAVED_BYTES {
                break;
            }
            out.save(Record::Batch(batch.bytes.clone()));
        }
        out.emit(Event::Resaved(number, held));
    }

    /// Writes every record that a restart needs to the log again, except for blocks and batches.
    pub(crate) fn save_again(&self, out: &mut Out) {
        let view = self.view.id();
        for certificate in [self.handover.opened(), self.ordering.certificate()] {
            let certificate = certificate.into_iter().cloned();
            certificate.for_each(|held| out.save(Record::Certificate(held)));
        }
        for record in self.ordering.holdings() {
            out.save(match record {
                fsm::Record::Voter(record) => Record::Voter(view, record),
                fsm::Record::Payload(height, payload) => Record::Payload(height, payload),
                fsm::Record::Decision(certificate) => Record::Decision(certificate),
            });
        }
        let faults = self.faults.durable().iter();
        faults.for_each(|fault| out.save(Record::Fault(fault.clone())));
        let journal = self.plugins.journal.iter();
        journal.for_each(|(place, bytes)| out.save(Record::Engine(*place, bytes.clone())));
        if let Some(leaderless) = &self.leaderless {
            leaderless.journal.records().for_each(|one| out.save(one));
        }
        if let Some(gate) = &self.gate {
            gate.save_again(out);
        }
    }
}
