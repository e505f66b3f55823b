//! Submits transactions that this member signs itself, such as its contribution to a threshold key.

use bytes::Bytes;
use consortium_blocks::SignedGroup;
use consortium_committee::Height;
use consortium_crypto::{Digest, SecretKey};
use consortium_datadir::keys;
use consortium_host::caught_up::Attempts;
use consortium_membership::register::Operation;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::intake::pending_replies::{Promise, Refused, Response};
use crate::intake::submissions::{Submission, SubmissionQueue};
use crate::threads::identity::MemberIdentity;

/// Submits this member's own transactions, with at most one attempt pending at a time.
pub(crate) struct OwnTransaction {
    chain: Digest,
    identity: SecretKey,
    submission_queue: SubmissionQueue,
    attempts: Attempts,
    /// The channel for the result of the pending attempt.
    response: Option<oneshot::Receiver<Result<Response, Refused>>>,
}

impl OwnTransaction {
    /// Creates a submitter whose attempts are at least `rest_blocks` apart.
    pub(crate) fn new(
        who: &MemberIdentity,
        submission_queue: SubmissionQueue,
        rest_blocks: u64,
    ) -> Self {
        Self {
            chain: who.chain,
            identity: who.identity.clone(),
            submission_queue,
            attempts: Attempts::new(&who.genesis.parameters, rest_blocks),
            response: None,
        }
    }

    /// Signs further attempts with `identity`.
    pub(crate) fn sign_with(&mut self, identity: &SecretKey) {
        self.identity = identity.clone();
    }

    /// Returns the state of our attempts, after checking whether the last one has been answered.
    pub(crate) fn attempts(&mut self) -> &Attempts {
        let is_over = |response: &mut oneshot::Receiver<_>| {
            !matches!(response.try_recv(), Err(TryRecvError::Empty))
        };
        if self.response.take_if(is_over).is_some() {
            self.attempts.on_response();
        }
        &self.attempts
    }

    /// Signs and submits `operation`, given that our tip is at `height`. Returns false if no random
    /// sequence number could be generated.
    pub(crate) fn submit(&mut self, height: Height, operation: &Operation) -> bool {
        self.submit_until(height, Height(u64::MAX), operation.to_bytes().into())
    }

    /// Like [`Self::submit`], but for an encoded operation, which cannot execute above the height
    /// `expiry`.
    pub(crate) fn submit_until(
        &mut self,
        height: Height,
        expiry: Height,
        operation: Bytes,
    ) -> bool {
        let Ok(random) = keys::entropy() else {
            return false;
        };
        let sequence = u64::from_le_bytes(random.as_chunks().0[0]);
        let mut transaction = self.attempts.begin(height, sequence, operation);
        transaction.expiry = transaction.expiry.min(expiry);

        let (reply, response) = oneshot::channel();
        self.response = Some(response);
        self.submission_queue.submit(Submission {
            group: SignedGroup::sign(&self.chain, &self.identity, &[transaction]),
            promise: Promise::Executed,
            reply,
        });
        true
    }
}
