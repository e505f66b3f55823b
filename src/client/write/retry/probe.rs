//! Asks the members what has executed with an id, without letting anything execute.
//!
//! Members can prove a transaction only while they have its block. After pruning or a restore, the
//! client asks with a *probe* instead. That is a transaction which has expired before it is signed.
//! Members still say whether its id was used for the same operation, but it can never execute, so a
//! wrong guess does no harm.
//!
//! Invariants:
//! - A probe expires before the first block. Enforced by `probe`.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Outcome, ProblemCode, Submitted, Wait};
use consortium_blocks::proof::Proof;
use consortium_blocks::{SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use tokio::time::Instant;

use crate::error::malformed;
use crate::read::prover::Prover;
use crate::{AskError, ClientError, Shared, Shown, sequence_of};

/// A transaction with an id, according to a verified proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProvedAttempt {
    /// The operation as it was signed.
    pub(super) operation: Bytes,
    /// Its result.
    pub(super) submitted: Submitted,
}

/// The conclusion about a write's execution that follows from its outcome.
pub struct Execution {
    /// A height that the ledger had reached then.
    pub height: Height,
    /// Whether the write has taken effect.
    pub is_done: bool,
}

impl Execution {
    /// Returns `None` unless `outcome` shows that the write has executed.
    pub fn of(outcome: &Result<Submitted, ClientError>) -> Option<Self> {
        match outcome {
            Ok(Submitted { height, result, .. }) => Some(Self {
                height: *height,
                is_done: result.as_ref().is_none_or(|result| result.code == 0),
            }),
            Err(error)
                if error.has_code(ProblemCode::AlreadyExecuted)
                    || error.has_code(ProblemCode::AlreadyRejected) =>
            {
                Some(Self {
                    height: Height(0),
                    is_done: error.has_code(ProblemCode::AlreadyExecuted),
                })
            }
            Err(_) => None,
        }
    }
}

/// The members' answer to a probe.
pub enum Recalled {
    /// The id has this operation, and a retry gets this outcome.
    Same(Box<Result<Submitted, ClientError>>),
    /// The id has another operation.
    Other,
    /// The ledger does not remember the id, or the members do not tell.
    Unknown,
}

impl Shared {
    /// Asks about the transaction that `signer`, which is this key or a former one, has executed
    /// with `id`.
    #[crate::compiled_once]
    pub async fn probe(
        &self,
        signer: &PublicKey,
        id: &str,
        operation: Bytes,
    ) -> Result<Recalled, ClientError> {
        let probe = Transaction {
            sequence: sequence_of(signer, id),
            expiry: Height(0),
            operation,
        };
        let probes = std::slice::from_ref(&probe);
        let group = SignedGroup::sign(self.rules.chain(), &self.secret, probes);

        let mut submission = self.submission(group, Wait::Durable, Instant::now());
        submission.id_expiry = Some(probe.expiry);
        let mut results = self.send(&submission, [probe.sequence]).await;
        let outcome = results.pop().ok_or(ClientError::Closed)?;
        let outcome = outcome.map(|submitted| *submitted);

        if Execution::of(&outcome).is_some() {
            return Ok(Recalled::Same(Box::new(outcome)));
        }
        match outcome {
            Err(ClientError::Conflict) => Ok(Recalled::Other),
            Ok(_) | Err(ClientError::Refused { .. }) => Ok(Recalled::Unknown),
            Err(error) => Err(error),
        }
    }
}

impl Prover {
    /// Asks `member` to prove the transaction that `signer` has executed with `id`.
    pub(super) async fn attempt(
        &self,
        member: usize,
        signer: PublicKey,
        id: &str,
        limit: Duration,
    ) -> Result<ProvedAttempt, AskError> {
        let name = (signer, sequence_of(&signer, id));
        let proof = self.transaction(member, name, limit).await?;
        let shown = proof.as_ref().map(|proof| self.rules.check_proof(proof));

        if let Some(Proof::Transaction(proof)) = proof
            && let Some(Ok(Shown::Transaction(proved))) = shown
            && (proved.client, proved.transaction.sequence) == name
        {
            let submitted = Submitted {
                client: signer,
                sequence: proved.transaction.sequence,
                height: proved.height,
                index: None,
                block: (proved.height == proved.certified).then_some(proved.header),
                result: Some(Outcome::new(proved.outcome.code, &proved.outcome.bytes)),
                persistence: Wait::Durable,
                certificate: Some(proof.certificate.clone()),
                reply: None,
            };
            return Ok(ProvedAttempt {
                operation: proved.transaction.operation,
                submitted,
            });
        }
        Err(malformed("it has no valid proof of the transaction"))
    }
}
