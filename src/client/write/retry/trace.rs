//! Finds out what has become of an id, and which operation it was used for.
//!
//! Members can prove that operation only while they have its block. After pruning or a restore, the
//! client guesses it, and checks each guess with a probe, which can never execute.

use std::sync::Arc;

use bytes::Bytes;
use consortium_api::Submitted;
use consortium_application::kv;
use consortium_blocks::Genesis;
use consortium_crypto::{Digest, PublicKey};
use tokio::time::Instant;

use super::decision::{Fate, is_taken};
use super::probe::{Execution, ProvedAttempt, Recalled};
use crate::error::{invalid, malformed};
use crate::{ClientError, Keystore, Shared};

/// An earlier attempt of a write.
pub struct Attempt {
    /// The client's key, or a former key of its name.
    pub signer: PublicKey,
    /// The operation as it was signed.
    pub operation: Bytes,
    /// Its result, or `None` if the attempt is saved but unknown to the ledger.
    pub outcome: Option<Result<Submitted, ClientError>>,
}

/// The evidence about an id in the ledger and the keystore.
pub enum Trace {
    /// It has not been used.
    Unused,
    /// Nothing is left, but the id is so old that the ledger may have forgotten it.
    Forgotten,
    /// This attempt has used it.
    Found(Box<Attempt>),
    /// It has executed with an operation that cannot be recovered.
    Taken {
        /// Whether the members have said of every guess that it is not that operation.
        are_guesses_refuted: bool,
    },
}

impl Attempt {
    /// Returns whether it is known to have changed nothing.
    pub fn has_failed(&self) -> bool {
        let execution = self.outcome.as_ref().and_then(Execution::of);
        execution.is_some_and(|execution| !execution.is_done)
    }
}

impl Trace {
    /// Returns what follows for the write's effect.
    pub fn fate(&self) -> Fate {
        match self {
            Self::Unused => Fate::Unused,
            Self::Forgotten => Fate::Forgotten,
            Self::Found(attempt) if attempt.outcome.is_none() => Fate::Saved,
            Self::Found(attempt) if attempt.has_failed() => Fate::Failed,
            Self::Found(_) | Self::Taken { .. } => Fate::Executed,
        }
    }

    fn found(
        signer: PublicKey,
        operation: Bytes,
        outcome: Option<Result<Submitted, ClientError>>,
    ) -> Self {
        Self::Found(Box::new(Attempt {
            signer,
            operation,
            outcome,
        }))
    }

    fn proved(proved: ProvedAttempt) -> Self {
        let signer = proved.submitted.client;
        Self::found(signer, proved.operation, Some(Ok(proved.submitted)))
    }
}

impl Shared {
    /// Looks `id` up under this key and the former ones. `guesses` are sent to the members, so they
    /// must be as safe to sign as any operation.
    pub async fn trace(
        self: &Arc<Self>,
        keystore: &Keystore,
        id: &str,
        guesses: Vec<Bytes>,
    ) -> Result<Trace, ClientError> {
        if let Some(proved) = self.proved_attempt(id).await {
            return Ok(Trace::proved(proved));
        }

        // An operation that is saved for any other chain may be a secret of an unrelated ledger.
        let saved = self.saved_operation(keystore, self.rules.chain(), id)?;
        let inherited = match self.predecessor().await? {
            Some(chain) => self.saved_operation(keystore, &chain, id)?,
            None => None,
        };

        let mut candidates = Vec::new();
        for operation in saved.iter().cloned().chain(inherited).chain(guesses) {
            if !candidates.contains(&operation) {
                candidates.push(operation);
            }
        }
        if candidates.is_empty() {
            // A wrong guess still shows whether the ledger remembers the id.
            let read = kv::Operation::Get { key: b"probe" }.to_bytes();
            candidates.push(read.map_err(invalid)?.into());
        }

        let own = self.secret.public();
        let mut refuted = 0;
        for operation in &candidates {
            match self.probe(&own, id, operation.clone()).await? {
                Recalled::Same(outcome) => {
                    return Ok(Trace::found(own, operation.clone(), Some(*outcome)));
                }
                Recalled::Other => refuted += 1,
                Recalled::Unknown => {}
            }
        }
        if refuted > 0 {
            let are_guesses_refuted = refuted == candidates.len();
            return Ok(Trace::Taken {
                are_guesses_refuted,
            });
        }

        match self.attempt_of_former_key(id, Instant::now()).await {
            Ok(Some(former)) => Ok(Trace::proved(former)),
            Ok(None) => Ok(match saved {
                Some(operation) => Trace::found(own, operation, None),
                None if self.is_late_retry(keystore, id) => Trace::Forgotten,
                None => Trace::Unused,
            }),
            Err(error) if is_taken(&error) => self.guess_for_former_keys(id, candidates).await,
            Err(error) => Err(error),
        }
    }

    /// Returns the chain of the ledger from which this one was restored, if there is one.
    pub async fn predecessor(&self) -> Result<Option<Digest>, ClientError> {
        let rules = &self.rules;
        let predecessor_in =
            |genesis: &Genesis| genesis.successor_of.map(|predecessor| predecessor.chain);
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

    /// Returns the operation that this key has signed with `id` for `chain`.
    pub fn saved_operation(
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
    async fn proved_attempt(&self, id: &str) -> Option<ProvedAttempt> {
        let members = self.known_members();
        let prover = members.prover.short();
        let signer = self.secret.public();
        let prove = |member, limit| prover.attempt(member, signer, id, limit);

        let found = members.hedge.first(self.options.limit, prove).await;
        found.ok().map(|(_, proved)| proved)
    }

    /// Looks among `guesses` for the operation that a former key has executed with `id`.
    async fn guess_for_former_keys(
        self: &Arc<Self>,
        id: &str,
        guesses: Vec<Bytes>,
    ) -> Result<Trace, ClientError> {
        let mut are_guesses_refuted = true;
        for operation in guesses {
            match self.recall_of_former_key(id, &operation).await? {
                Some((signer, Recalled::Same(outcome))) => {
                    return Ok(Trace::found(signer, operation, Some(*outcome)));
                }
                Some((_, Recalled::Other)) => {}
                Some((_, Recalled::Unknown)) | None => are_guesses_refuted = false,
            }
        }
        Ok(Trace::Taken {
            are_guesses_refuted,
        })
    }
}
