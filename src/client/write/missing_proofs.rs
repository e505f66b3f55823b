//! Fetches a separate proof for each transaction whose result came back without one.
//!
//! A response normally has one proof for all submitted transactions, but the proof may leave some
//! out, and a custom transport may drop it. Looking up a transaction submits nothing, so it
//! is safe to repeat.

use std::collections::BTreeMap;
use std::time::Duration;

use consortium_api::{Answers, Settled, Transaction};
use consortium_blocks::proof::{Proof, TransactionProof};
use consortium_crypto::PublicKey;
use futures_util::future::ready;
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep};

use crate::verify::trust_root::TrustRoot;
use crate::{AskError, Transport};

/// The number of concurrent proof requests to one member.
const CONCURRENT_MAX: usize = 8;
/// The maximum number of transactions whose proofs are fetched one by one. If more proofs are
/// missing, it is cheaper to resend the transactions to other members until f + 1 members report
/// the same results.
pub(crate) const RECALLED_MAX: usize = 8;
/// The number of retries, and the pause between them, for a member that may be a block behind.
const TRIES: u32 = 10;
const PAUSE: Duration = Duration::from_millis(20);

/// One member's response to a submission, and any proofs that were fetched separately. The proofs
/// are indexed by the transaction's position in the submission.
#[derive(Debug)]
pub(crate) struct AnswersWithProofs {
    pub(crate) answers: Answers,
    pub(crate) singles: BTreeMap<usize, TransactionProof>,
}

/// Looks up one client's transactions on one member, until a deadline.
#[derive(Clone, Copy)]
pub(crate) struct Lookup<'a> {
    pub(crate) transport: &'a dyn Transport,
    pub(crate) member: usize,
    pub(crate) client: PublicKey,
    pub(crate) deadline: Instant,
}

impl Lookup<'_> {
    async fn transaction(&self, sequence: u64) -> Result<Transaction, AskError> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        let name = (self.client, sequence);
        self.transport.transaction(self.member, name, left).await
    }

    /// Fetches the missing proofs for results that a member's response reports as certified. If the
    /// member gives no proof for a result, other members have to confirm that result.
    pub(crate) async fn complete(&self, rules: &TrustRoot, answers: Answers) -> AnswersWithProofs {
        let mut unproved = unproved(&answers);
        let can_agree = self.transport.members_count() > rules.faults();
        if !rules.is_checked() || can_agree && unproved.len() > RECALLED_MAX {
            unproved.clear();
        }

        let proofs = stream::iter(unproved).map(async |(at, sequence)| {
            let found = self.transaction(sequence).await.ok()?;
            proof_of(found).map(|proof| (at, proof))
        });
        let given = proofs.buffered(CONCURRENT_MAX);
        let given = given.take_while(|proof| ready(proof.is_some()));
        let singles = given.filter_map(ready).collect().await;
        AnswersWithProofs { answers, singles }
    }

    /// Looks up the transactions with the given sequence numbers on the member, retrying briefly.
    /// Returns `None` unless the member reports all of them as certified.
    pub(crate) async fn recall(&self, sequences: &[u64]) -> Option<AnswersWithProofs> {
        let mut found = Vec::new();
        let mut tries = 0;
        while let Some(sequence) = sequences.get(found.len()) {
            match self.transaction(*sequence).await {
                Ok(transaction) => found.push(transaction),
                Err(error @ AskError::Problem(_)) if tries < TRIES && !error.is_access_denied() => {
                    tries += 1;
                    sleep(PAUSE).await;
                }
                Err(_) => return None,
            }
        }

        let settled = found.iter().map(|found| found.submitted.clone());
        let settled = settled.map(|submitted| Settled::Done(Box::new(submitted)));
        let answers = Answers {
            certificate: None,
            transactions: settled.collect(),
            proof: None,
        };

        let proofs = found.into_iter().map(proof_of).enumerate();
        let singles = proofs.filter_map(|(at, proof)| Some((at, proof?)));
        Some(AnswersWithProofs {
            answers,
            singles: singles.collect(),
        })
    }
}

fn proof_of(found: Transaction) -> Option<TransactionProof> {
    match found.proof {
        Some(Proof::Transaction(proof)) => Some(proof),
        Some(Proof::State(_)) | None => None,
    }
}

/// Finds the results that the response reports as certified but does not prove. Returns the
/// position and sequence number of each.
fn unproved(answers: &Answers) -> Vec<(usize, u64)> {
    let others = answers.proof.as_ref().map(|proof| &proof.others[..]);
    let is_proved =
        |at: usize| others.is_some_and(|all| all.iter().all(|other| *other as usize != at));

    let mut unproved = Vec::new();
    for (at, settled) in answers.transactions.iter().enumerate() {
        if let Settled::Done(submitted) = settled
            && submitted.result.is_some()
            && (submitted.certificate.is_some() || answers.certificate.is_some())
            && !is_proved(at)
        {
            unproved.push((at, submitted.sequence));
        }
    }
    unproved
}
