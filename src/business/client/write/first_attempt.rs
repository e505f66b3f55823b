//! Finds the first attempt of a write whose retry does not have the same bytes.
//!
//! The ledger compares operations byte for byte, but a salted or encrypted value depends on the
//! key, the chain, the epoch and the ledger's state. If one of them has changed, members answer a
//! retry with `conflict`, and a caller that then took a new id would write twice. The client
//! therefore finds the operation that has the id, and compares its content with the retry.
//!
//! Members can prove that operation only while they have its block. After pruning or a restore, the
//! client guesses it, and checks each guess with a probe, which can never execute.
//!
//! Invariants:
//! - A retry gets [`ClientError::Conflict`] only if the id provably has another operation, and
//!   otherwise the code `id_in_use`. Tested by `a_retry_that_cannot_be_compared_is_refused_safely`.

use bytes::Bytes;
use consortium_api::{ProblemCode, Submitted};
use consortium_blocks::Genesis;
use consortium_crypto::{Digest, PublicKey};
use consortium_engine_client::unstable::{
    Execution, ProvedAttempt, Recalled, ask_once, id_in_use, malformed,
};
use tokio::time::Instant;

use crate::write::questions::Question;
use crate::{Client, ClientError, Keystore, Shared};

/// The most versions of a key that are tried as the result of the first attempt.
pub(crate) const GUESSES_MAX: usize = 8;

/// The operation that an id was first used for.
pub(crate) struct FirstAttempt {
    pub(crate) signer: PublicKey,
    pub(crate) operation: Bytes,
    /// What a retry gets, or `None` if the operation is saved but unknown to the ledger.
    pub(crate) outcome: Option<Result<Submitted, ClientError>>,
}

impl FirstAttempt {
    /// Returns whether it is known to have changed nothing.
    pub(crate) fn has_failed(&self) -> bool {
        let execution = self.outcome.as_ref().and_then(Execution::of);
        execution.is_some_and(|execution| !execution.is_done)
    }
}

impl From<ProvedAttempt> for FirstAttempt {
    fn from(proved: ProvedAttempt) -> Self {
        Self {
            signer: proved.submitted.client,
            operation: proved.operation,
            outcome: Some(Ok(proved.submitted)),
        }
    }
}

/// Returns whether a retry can fail with `error` although its first attempt has executed. That
/// includes a closed key, whose value a condition can no longer read.
pub(crate) fn may_hide_retry(error: &ClientError) -> bool {
    *error == ClientError::Conflict || error.is_closed_key()
}

impl Client {
    /// Returns the operation that has `id`, if it can be found. `guesses` are sent to the members,
    /// so they must be as safe to sign as any operation.
    #[crate::compiled_once]
    pub(crate) async fn first_attempt(
        &self,
        (keystore, id): (&Keystore, &str),
        guesses: Vec<Bytes>,
    ) -> Result<Option<FirstAttempt>, ClientError> {
        let shared = &self.shared;
        if let Some(proved) = shared.proved_attempt(id).await {
            return Ok(Some(proved.into()));
        }

        let own = |operation, outcome| FirstAttempt {
            signer: self.public(),
            operation,
            outcome,
        };

        // What is saved for any other chain may be a secret of an unrelated ledger.
        let saved = shared.saved_operation(keystore, shared.rules.chain(), id)?;
        let inherited = match self.predecessor().await? {
            Some(chain) => shared.saved_operation(keystore, &chain, id)?,
            None => None,
        };

        let mut tried = Vec::new();
        let mut is_taken = false;
        for guess in saved.iter().cloned().chain(inherited).chain(guesses) {
            if tried.contains(&guess) {
                continue;
            }
            match shared.probe(&self.public(), id, guess.clone()).await? {
                Recalled::Same(outcome) => return Ok(Some(own(guess, Some(*outcome)))),
                Recalled::Other => is_taken = true,
                Recalled::Unknown => {}
            }
            tried.push(guess);
        }

        if is_taken {
            return Ok(None);
        }
        match shared.attempt_of_former_key(id, Instant::now()).await {
            Ok(Some(former)) => Ok(Some(former.into())),
            Ok(None) => Ok(saved.map(|operation| own(operation, None))),
            Err(error) if error.has_code(ProblemCode::IdInUse) => self
                .guessed_attempt_of_former_key(id, tried)
                .await
                .map(Some),
            Err(error) => Err(error),
        }
    }

    /// Returns the outcome of `operation` if it has executed with `id`. It is sent to the members
    /// only if the first attempt had the same bytes, so it may be one that the guard refuses.
    pub(crate) async fn outcome_if_repeated(
        &self,
        (keystore, id): (&Keystore, &str),
        operation: &Bytes,
    ) -> Result<Option<Box<Result<Submitted, ClientError>>>, ClientError> {
        let first = self.first_attempt((keystore, id), Vec::new()).await?;
        if first.is_none_or(|first| first.operation != operation) {
            return Ok(None);
        }

        // A proof lacks some details of the first response, such as the place in the block.
        match self
            .shared
            .probe(&self.public(), id, operation.clone())
            .await?
        {
            Recalled::Same(outcome) => Ok(Some(outcome)),
            Recalled::Other | Recalled::Unknown => Ok(None),
        }
    }

    /// Returns the one of `guesses` that a former key has executed with `id`, or else fails with
    /// the code `id_in_use`.
    async fn guessed_attempt_of_former_key(
        &self,
        id: &str,
        guesses: Vec<Bytes>,
    ) -> Result<FirstAttempt, ClientError> {
        for operation in guesses {
            let recalled = self.shared.recall_of_former_key(id, &operation).await?;
            if let Some((signer, Recalled::Same(outcome))) = recalled {
                return Ok(FirstAttempt {
                    signer,
                    operation,
                    outcome: Some(*outcome),
                });
            }
        }
        Err(id_in_use())
    }

    /// Returns the chain of the ledger from which this one was restored, if there is one.
    pub(crate) async fn predecessor(&self) -> Result<Option<Digest>, ClientError> {
        let rules = &self.shared.rules;
        let predecessor_in = |genesis: &Genesis| genesis.successor_of.map(|link| link.chain);
        if let Some(genesis) = rules.genesis() {
            return Ok(predecessor_in(genesis));
        }

        let members = self.members()?;
        let asked = members.ask(|api, limit| async move {
            let genesis: Genesis = api.get("/v1/genesis", limit).await?;
            if genesis.check().is_err() || genesis.chain() != *rules.chain() {
                return Err(malformed("it serves the genesis file of another ledger"));
            }
            Ok(predecessor_in(&genesis))
        });
        asked.await.map_err(|error| self.failed(error))
    }
}

impl Shared {
    /// Returns the operation that this key has signed with `id` for `chain`.
    pub(crate) fn saved_operation(
        &self,
        keystore: &Keystore,
        chain: &Digest,
        id: &str,
    ) -> Result<Option<Bytes>, ClientError> {
        let Some(kept) = keystore.kept(chain, &self.secret.public(), id)? else {
            return Ok(None);
        };
        let mut transactions = kept.group.transactions(&self.bounds).into_iter().flatten();
        Ok(transactions.next().map(|transaction| transaction.operation))
    }

    /// Returns this key's transaction with `id`, if a member proves one.
    pub(crate) async fn proved_attempt(&self, id: &str) -> Option<ProvedAttempt> {
        let link = self.link();
        let prover = link.prover.short();
        let signer = self.secret.public();
        let prove = |member, limit| prover.attempt(member, signer, id, limit);

        let look_up = Box::pin(async {
            let found = link.hedge.first(self.options.limit, prove).await;
            Ok::<_, !>(found.ok().map(|(_, proved)| proved))
        });
        let Ok(proved) = ask_once(Question::Attempt(id.to_owned()), look_up).await;
        proved
    }
}

/// Spares the current write the search for an earlier attempt with `id`. Call it only if no such
/// attempt can have succeeded. If one was rejected, the write may end in [`ClientError::Conflict`],
/// and must then be repeated.
pub async fn assume_new_id(id: &str) {
    let absent = Box::pin(async { Ok::<Option<ProvedAttempt>, !>(None) });
    let Ok(_attempt) = ask_once(Question::Attempt(id.to_owned()), absent).await;
}
