//! Submits this member's report that it has caught up, whenever `host::caught_up` says that one is
//! due.

use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_host::caught_up::CaughtUpNotice;
use consortium_machine::Time;
use consortium_membership::register::{Marks, Operation, Register};

use super::own_transaction::OwnTransaction;
use crate::intake::submissions::SubmissionQueue;
use crate::threads::identity::MemberIdentity;

/// Submits [`Operation::CaughtUp`] until the ledger's membership list shows that this member has
/// caught up.
pub(crate) struct CaughtUpReporter {
    notice: CaughtUpNotice,
    own_transaction: OwnTransaction,
}

impl CaughtUpReporter {
    /// See [`CaughtUpNotice::new`].
    pub(crate) fn new(
        who: &MemberIdentity,
        admission: Option<PublicKey>,
        queue: SubmissionQueue,
    ) -> Self {
        Self {
            notice: CaughtUpNotice::new(who.me, admission),
            own_transaction: OwnTransaction::new(who, queue, 0),
        }
    }

    /// Submits a report if one is due. See [`CaughtUpNotice::poll`].
    pub(crate) fn tend(&mut self, now: Time, height: Height, register: &Register, marks: &Marks) {
        let attempts = self.own_transaction.attempts();
        if let Some(operation @ Operation::CaughtUp(mark, _)) =
            self.notice.poll(now, height, register, marks, attempts)
            && self.own_transaction.submit(height, &operation)
        {
            tracing::info!(%mark, "reporting to the ledger that this member has caught up");
        }
    }
}
