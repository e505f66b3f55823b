//! Tells the ledger that this member has caught up, so that it can be selected for the committee.
//!
//! A member that joins or rejoins has the status `joining` until it submits the digest of a recent
//! block. Attempts are driven by time and not by new blocks, because an idle ledger produces no
//! block until this transaction arrives.

use super::own_transaction::OwnTransaction;
use crate::committee::{Height, MemberId};
use crate::crypto::PublicKey;
use crate::machine::{Span, Time};
use crate::membership::register::{Marks, Operation, Register, Status};
use crate::node::handle::Who;
use crate::node::intake::verifier::SubmissionQueue;

/// The log target, which operators' filters rely on.
const LOG_TARGET: &str = "consortium::node::newcomer";

/// The number of blocks after which an attempt expires. The ledger accepts the block digest that an
/// attempt reports for about as long.
const EXPIRY_BLOCKS: u64 = 512;
/// The minimum time between two attempts, so that rejected ones do not fill the ledger.
const RETRY_AFTER: Span = Span::from_ms(1_000);

/// Submits [`Operation::CaughtUp`] until the register shows it.
pub(crate) struct CaughtUpNotice {
    me: MemberId,
    /// The consensus key of our pending admission, if we have one.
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

    /// Reports that we have caught up, if the ledger is waiting for that and no attempt is pending.
    /// `marks` are the recent blocks whose digests the ledger accepts as proof. They and `register`
    /// are as of the block at `height`.
    pub(crate) fn tend(&mut self, now: Time, height: Height, register: &Register, marks: &Marks) {
        // While we replay the chain, the register may show an earlier admission of ours with
        // another key, which we must ignore.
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
                target: LOG_TARGET, %mark,
                "reporting to the ledger that this member has caught up"
            );
        }
    }
}
