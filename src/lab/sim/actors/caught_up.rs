//! Submits a joining member's announcement that it has caught up, whenever `host::caught_up` says
//! that one is due.

use consortium_committee::MemberId;
use consortium_crypto::{Digest, PublicKey};
use consortium_host::caught_up::{Attempts, CaughtUpNotice};
use consortium_replica::{Applied, Command};

use crate::world::{Ground, World};

/// A running member's attempts to announce that it has caught up.
pub(crate) struct Announcement {
    notice: CaughtUpNotice,
    attempts: Attempts,
    last: Option<Submitted>,
}

/// The transaction of an attempt.
struct Submitted {
    group: Digest,
    client: PublicKey,
    sequence: u64,
}

impl Announcement {
    /// See [`CaughtUpNotice::new`].
    pub(crate) fn new(ground: &Ground, me: MemberId, admission: Option<PublicKey>) -> Self {
        Self {
            notice: CaughtUpNotice::new(me, admission),
            attempts: Attempts::new(&ground.genesis.parameters, 0),
            last: None,
        }
    }

    /// Ends the pending attempt if this block contains its transaction.
    pub(crate) fn on_applied(&mut self, applied: &Applied) {
        let is_answered = |last: &mut Submitted| {
            let mut answers = applied.answers.iter();
            answers.any(|answer| answer.client == last.client && answer.sequence == last.sequence)
        };
        if self.last.take_if(is_answered).is_some() {
            self.attempts.on_response();
        }
    }

    /// Ends the pending attempt if its transaction is in the rejected transaction group `group`.
    pub(crate) fn on_rejected(&mut self, group: &Digest) {
        if self.last.take_if(|last| last.group == *group).is_some() {
            self.attempts.on_response();
        }
    }
}

impl World {
    /// Lets a member announce that it has caught up, if the ledger is waiting for that.
    pub(crate) fn announce_caught_up(&mut self, index: usize) {
        let member = &mut self.members[index];
        let Some(running) = &mut member.running else {
            return;
        };

        let ledger = running.replica.ledger();
        let own = &mut running.announcement;
        let now = member.clock.read(self.now);
        let height = ledger.height();
        let register = ledger.register();
        let marks = &ledger.parts().marks;
        let is_newcomer = register
            .get(&member.id)
            .is_some_and(|entry| entry.is_newcomer);
        if is_newcomer && self.membership_plan.idle & super::membership_plan::bit(index) != 0 {
            return;
        }

        let Some(operation) = own.notice.poll(now, height, register, marks, &own.attempts) else {
            return;
        };

        let sequence = self.rng.next_u64();
        let operation = operation.to_bytes().into();
        let transaction = own.attempts.begin(height, sequence, operation);
        let chain = self.ground.genesis.chain();
        let submission = super::clients::signed(&chain, &member.identity, vec![transaction]);
        own.last = Some(Submitted {
            group: submission.1.digest,
            client: submission.1.client,
            sequence,
        });
        self.command_later(1, index, Command::Submit(submission));
    }
}
