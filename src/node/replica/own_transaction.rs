//! Submits transactions that this member signs itself, such as its contribution to a threshold key.
//!
//! The caller retries when [`OwnTransaction::waits`] returns false. The delay between attempts is
//! measured in blocks that this member has applied, so a member that is far behind does not flood
//! the ledger with retries.

use consortium_blocks::{SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::{Digest, SecretKey};
use consortium_membership::register::Operation;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::identity::Who;
use crate::intake::pending_replies::{Promise, Refused, Settlement};
use crate::intake::verifier::{Submission, SubmissionQueue};
use crate::keys;

/// Submits this member's own transactions, with at most one attempt pending at a time.
pub(crate) struct OwnTransaction {
    chain: Digest,
    identity: SecretKey,
    submission_queue: SubmissionQueue,
    /// The number of blocks after which an attempt expires.
    wait: u64,
    /// The minimum number of blocks between two attempts.
    rest: u64,
    /// The height of the last attempt, and the channel for its result.
    tried: Option<(Height, oneshot::Receiver<Result<Settlement, Refused>>)>,
}

impl OwnTransaction {
    /// Creates a submitter whose attempts expire after `wait` blocks (or sooner, if the ledger
    /// requires it) and are at least `rest` blocks apart.
    pub(crate) fn new(who: &Who, submission_queue: SubmissionQueue, wait: u64, rest: u64) -> Self {
        let most = who.genesis.parameters.expiry_blocks_max;
        Self {
            chain: who.genesis.chain(),
            identity: who.identity.clone(),
            submission_queue,
            wait: wait.min(most.into()),
            rest,
            tried: None,
        }
    }

    /// Returns whether the last attempt is still pending at `height`, or is too recent to repeat.
    pub(crate) fn waits(&mut self, height: Height) -> bool {
        let (wait, rest) = (self.wait, self.rest);
        self.tried.as_mut().is_some_and(|(at, answer)| {
            let is_under_way = matches!(answer.try_recv(), Err(TryRecvError::Empty));
            // An expired transaction may never get a response.
            let is_open = is_under_way && height <= at.plus(wait);
            is_open || height < at.plus(rest)
        })
    }

    /// Signs and submits `operation`, given that our tip is at `height`. Returns false if no random
    /// sequence number could be generated.
    pub(crate) fn say(&mut self, height: Height, operation: &Operation) -> bool {
        let Ok([a, b, c, d, e, f, g, h, ..]) = keys::entropy() else {
            return false;
        };
        let transaction = Transaction {
            sequence: u64::from_le_bytes([a, b, c, d, e, f, g, h]),
            expiry: height.plus(self.wait),
            operation: operation.to_bytes().into(),
        };
        let (reply, answer) = oneshot::channel();
        self.tried = Some((height, answer));
        self.submission_queue.submit(Submission {
            group: SignedGroup::sign(&self.chain, &self.identity, &[transaction]),
            promise: Promise::Executed,
            reply,
        });
        true
    }
}
