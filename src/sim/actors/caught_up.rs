//! Lets a joining member announce that it has caught up, after which it can be chosen for the
//! committee.
//!
//! This mirrors `node::replica::caught_up`. A member makes one attempt at a time, and tries again a
//! few blocks after an attempt was rejected or has expired.

use consortium_blocks::Transaction;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_membership::register::{Marks, Operation, Status};
use consortium_replica::Applied;
use consortium_replica::serve::Archive;

use crate::event_queue::Happening;
use crate::world::World;

/// A joining member announces in a transaction that it has caught up. That transaction expires
/// after this many blocks, or sooner if the ledger's limit is lower.
const EXPIRY_BLOCKS: u64 = 512;
/// The minimum number of blocks between two attempts.
const REST_BLOCKS: u64 = 8;

/// A member's latest attempt to announce that it has caught up.
#[derive(Debug)]
pub(crate) struct Tried {
    at: Height,
    group: Digest,
    sequence: u64,
    is_open: bool,
}

impl World {
    /// Reports an applied block to the simulated operators. If the member is joining, it may also
    /// announce that it has caught up.
    pub(crate) fn follow(&mut self, index: usize, applied: &Applied) {
        if !self.oracle.is_faulty(index) {
            self.membership_plan.follow(applied);
        }
        self.say_caught_up(index, applied);
    }

    fn say_caught_up(&mut self, index: usize, applied: &Applied) {
        let height = applied.block.header.height;
        let member = &mut self.members[index];
        let identity = member.identity.public();
        if let Some(tried) = &mut member.tried {
            let mut answers = applied.answers.iter();
            tried.is_open &= !answers.any(|a| (a.client, a.sequence) == (identity, tried.sequence));
        }
        let Some(running) = &member.running else {
            return;
        };
        let own = running.replica.ledger().register().get(&member.id);
        if own.is_none_or(|own| own.status != Status::Joining) {
            return;
        }
        let most = self.ground.genesis.parameters.expiry_blocks_max;
        let expiry_blocks = EXPIRY_BLOCKS.min(most.into());
        let waits = member.tried.as_ref().is_some_and(|tried| {
            let is_open = tried.is_open && height <= tried.at.plus(expiry_blocks);
            is_open || height < tried.at.plus(REST_BLOCKS)
        });
        let mark = Marks::height_below(height);
        let digest = match mark {
            Height(0) => Some(self.ground.genesis.header().digest()),
            mark => member.disk.block(mark).map(|block| block.header.digest()),
        };
        let Some(digest) = digest.filter(|_| !waits) else {
            return;
        };
        let sequence = self.rng.next();
        let transaction = Transaction {
            sequence,
            expiry: height.plus(expiry_blocks),
            operation: Operation::CaughtUp(mark, digest).to_bytes().into(),
        };
        let chain = self.ground.genesis.chain();
        let submission = super::clients::signed(&chain, &member.identity, vec![transaction]);
        let group = submission.1.digest;
        let is_open = true;
        member.tried = Some(Tried {
            at: height,
            group,
            sequence,
            is_open,
        });
        let life = member.life;
        self.later(1, Happening::Submit(index, life, submission));
    }

    /// Handles the rejection of the signed transactions with the digest `group`. If they were the
    /// member's announcement that it has caught up, the member may try again.
    pub(crate) fn refused(&mut self, index: usize, group: &Digest) {
        let tried = self.members[index].tried.as_mut();
        if let Some(tried) = tried.filter(|tried| tried.group == *group) {
            tried.is_open = false;
        }
    }
}
