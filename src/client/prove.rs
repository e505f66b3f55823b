//! Fetches the offline proof of a transaction from the first member that can provide it.
//!
//! Further members are asked after a delay that doubles, so a member that hangs or sends an invalid
//! proof costs little time.

use std::time::Duration;

use consortium_api::{Outcome, Submitted, Transaction};
use consortium_blocks::Genesis;
use consortium_blocks::proof::Proof;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::rules::{Shown, check_proof, unproved};
use super::{AskError, Client, ClientError};

/// The initial delay before another member is asked too.
const SILENCE: Duration = Duration::from_millis(100);
/// The pause after a failure, which gives a member that is a block behind time to catch up.
const AGAIN: Duration = Duration::from_millis(50);

impl Client {
    /// Returns the offline proof of `submitted`. The proof is verified if `genesis` is given.
    ///
    /// # Errors
    ///
    /// Retries until `limit` has passed. It then fails with [`ClientError::Unproved`] if the last
    /// response was an invalid proof, and with [`ClientError::TimedOut`] otherwise.
    pub async fn prove(
        &self,
        submitted: &Submitted,
        genesis: Option<&Genesis>,
        limit: Duration,
    ) -> Result<Proof, ClientError> {
        let (shared, name) = (&self.shared, (submitted.client, submitted.sequence));
        let deadline = Instant::now() + limit;
        let after_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
        let timed_out = |last: String| ClientError::TimedOut { after_ms, last };
        let (mut busy, mut last) = (Vec::new(), timed_out("no response".into()));
        let (mut next, mut silence) = (Instant::now(), SILENCE);
        let mut asks = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some((member, told)) = asks.next(), if !asks.is_empty() => {
                    busy.retain(|other| *other != member);
                    match told {
                        Ok(Transaction { proof: Some(proof), .. }) => {
                            match check(&proof, genesis, submitted) {
                                Ok(()) => return Ok(proof),
                                Err(error) => last = error,
                            }
                        }
                        Ok(_) => last = timed_out("the response contains no proof".into()),
                        Err(error) => last = timed_out(AskError::to_string(&error)),
                    }
                    shared.known.member_order().pass_over(member);
                    next = next.min(Instant::now() + AGAIN);
                }
                () = sleep_until(deadline) => return Err(last),
                () = sleep_until(next) => {
                    let now = Instant::now();
                    if let Some(member) = shared.known.member_order().pick(now, &busy) {
                        let asked = shared.transport.transaction(member, name, deadline - now);
                        asks.push(async move { (member, asked.await) });
                        busy.push(member);
                    }
                    next = now + silence;
                    silence *= 2;
                }
            }
        }
    }
}

/// Checks that `proof` is valid and matches `submitted`. Without `genesis`, accepts any proof.
fn check(
    proof: &Proof,
    genesis: Option<&Genesis>,
    submitted: &Submitted,
) -> Result<(), ClientError> {
    let Some(genesis) = genesis else {
        return Ok(());
    };
    match check_proof(proof, genesis)? {
        Shown::Transaction(proved)
            if proved.client == submitted.client
                && proved.transaction.sequence == submitted.sequence
                && proved.height == submitted.height
                && submitted.result.as_ref().is_none_or(|told| {
                    *told == Outcome::new(proved.outcome.code, &proved.outcome.bytes)
                }) =>
        {
            Ok(())
        }
        Shown::Transaction(_) | Shown::State { .. } => Err(unproved(
            "the member's proof is for a different transaction or result",
        )),
    }
}
