//! Keeps the ledger making blocks while the application has work that advances only with them, such
//! as the conversion of its state to a new format.
//!
//! The member submits the application's idle operation again whenever the last one has executed.
//! Empty proposals would not do, because the members replace a leader that orders nothing.

use std::sync::Arc;
use std::time::Duration;

use consortium_committee::{Height, MemberId};

use super::own_transaction::OwnTransaction;
use crate::intake::submissions::SubmissionQueue;
use crate::status::SharedStatus;
use crate::status::latest::Latest;
use crate::threads::identity::MemberIdentity;

/// How often the member looks whether its last operation has executed. A block takes longer.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Submits the operation that [`Reader::idle_operation`] returns.
///
/// [`Reader::idle_operation`]: consortium_application::Reader::idle_operation
pub(crate) struct IdleBlocks {
    me: MemberId,
    latest: Arc<Latest>,
    own_transaction: OwnTransaction,
}

impl IdleBlocks {
    pub(crate) fn new(who: &MemberIdentity, latest: Arc<Latest>, queue: SubmissionQueue) -> Self {
        Self {
            me: who.me,
            latest,
            own_transaction: OwnTransaction::new(who, queue, 0),
        }
    }

    /// Submits the operation if it is due. While the application needs blocks from this member,
    /// returns the time after which to call this again.
    pub(crate) fn tend(&mut self, status: &SharedStatus) -> Option<Duration> {
        let (height, register) = status.register();
        let state = self.latest.get();
        let operation = state.idle_operation(register.rules_in_effect())?;

        // One of any f + 1 members is correct, and more would only fill the blocks.
        let view = status.view();
        let mut submitters = view.seats().iter().take(view.sizes().f + 1);
        if !submitters.any(|seat| seat.member == self.me) || status.behind().is_some() {
            return None;
        }

        if !self.own_transaction.attempts().must_wait(height) {
            self.own_transaction
                .submit_until(height, Height(u64::MAX), operation.into());
        }
        Some(LOOK_EVERY)
    }
}
