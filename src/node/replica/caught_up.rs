//! Tells the ledger that this member has caught up, so that it can be selected for the committee.
//!
//! A member that joins or rejoins has the status `joining` until it submits a transaction with the
//! digest of a recent block. The member retries on a timer. It cannot wait for a new block before
//! retrying, because an idle ledger produces no block until this transaction arrives.

use consortium_committee::{Height, MemberId};
use consortium_crypto::PublicKey;
use consortium_machine::{Span, Time};
use consortium_membership::register::{Marks, Operation, Register, Status};

use super::own_transaction::OwnTransaction;
use crate::identity::Who;
use crate::intake::verifier::SubmissionQueue;

/// The number of blocks after which a "caught up" transaction expires. The transaction quotes a
/// recent block's digest, and the ledger accepts that digest for about as many blocks.
const EXPIRY_BLOCKS: u64 = 512;
/// The minimum time between two attempts, so that rejected ones do not fill the ledger.
const RETRY_AFTER: Span = Span::from_ms(1_000);

/// Submits [`Operation::CaughtUp`] until the ledger's membership list shows that this member has
/// caught up.
pub(crate) struct CaughtUpNotice {
    me: MemberId,
    /// The consensus key with which this member has applied to join, if that application is
    /// pending.
    admission: Option<PublicKey>,
    own_transaction: OwnTransaction,
    last_attempt: Option<Time>,
}

impl CaughtUpNotice {
    pub(crate) fn new(
        who: &Who,
        admission: Option<PublicKey>,
        submission_queue: SubmissionQueue,
    ) -> Self {
        Self {
            me: who.me,
            admission,
            own_transaction: OwnTransaction::new(who, submission_queue, EXPIRY_BLOCKS, 0),
            last_attempt: None,
        }
    }

    /// Submits a "caught up" transaction, if the ledger is waiting for one from us and none is
    /// pending. The transaction quotes one of the recent block digests in `marks` as proof. Both
    /// `marks` and the membership list `register` come from the state at `height`.
    pub(crate) fn tend(&mut self, now: Time, height: Height, register: &Register, marks: &Marks) {
        // While we replay old blocks, the membership list may still describe an earlier membership
        // of ours, which had a different key. Ignore that entry.
        let is_awaited = register.get(&self.me).is_some_and(|own| {
            let has_our_key = self.admission.is_none() || own.consensus() == self.admission;
            own.status == Status::Joining && has_our_key
        });
        let is_early = self.last_attempt.is_some_and(|at| now - at < RETRY_AFTER);
        if !is_awaited || is_early || self.own_transaction.waits(height) {
            return;
        }
        let Some(mark) = marks.last() else { return };
        self.last_attempt = Some(now);
        let operation = Operation::CaughtUp(mark.height, mark.digest);
        if self.own_transaction.say(height, &operation) {
            let mark = mark.height;
            tracing::info!(
                %mark,
                "reporting to the ledger that this member has caught up"
            );
        }
    }
}
