//! Fetches the offline proof of a transaction from the first member that can provide it.
//!
//! Further members are asked after a delay that doubles, so a member that hangs or sends an invalid
//! proof costs little time.

use std::time::Duration;

use consortium_api::{Outcome, Submitted, Transaction};
use consortium_application::kv;
use consortium_application::records::{Code, private_key_with_value};
use consortium_blocks::Genesis;
use consortium_blocks::proof::{Proof, Proved};
use consortium_util::Backoff;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::denial::Denials;
use super::error::{timed_out, unproved};
use super::rules::{Shown, check_proof};
use super::{Client, ClientError};

/// The initial delay before another member is asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(100);
/// The pause after a failure, which gives a member that is a block behind time to catch up.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Client {
    /// Returns the offline proof of a submitted transaction, verified if `genesis` is given.
    ///
    /// # Errors
    ///
    /// Retries until `limit` has passed. It then fails with [`ClientError::Unproved`] if the last
    /// response was an invalid proof, and with [`ClientError::TimedOut`] otherwise. If every member
    /// denies access, it fails at once with [`ClientError::Refused`].
    pub async fn prove(
        &self,
        submitted: &Submitted,
        genesis: Option<&Genesis>,
        limit: Duration,
    ) -> Result<Proof, ClientError> {
        let (shared, name) = (&self.shared, (submitted.client, submitted.sequence));
        let deadline = Instant::now() + limit;
        let (mut busy, mut last) = (Vec::new(), timed_out(limit, "no response"));
        let mut next = Instant::now();
        let mut backoff = Backoff::new(HEDGE_DELAY, limit);
        let (mut denials, listed) = (Denials::default(), shared.transport.members_count());
        let mut asks = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some((member, response)) = asks.next(), if !asks.is_empty() => {
                    // A member that denies access stays in `busy`, so that it is not asked again.
                    if !matches!(&response, Err(error) if denials.note(error)) {
                        busy.retain(|other| *other != member);
                    }
                    if let Some(mut problem) = denials.of_all(listed) {
                        let lead = "the transaction was accepted, but its proof was denied: ";
                        problem.message.insert_str(0, lead);
                        return Err(ClientError::Refused { problem });
                    }
                    match response {
                        Ok(Transaction { proof: Some(proof), .. }) => {
                            match check(&proof, genesis, submitted) {
                                Ok(()) => return Ok(proof),
                                Err(error) => last = error,
                            }
                        }
                        Ok(_) => last = timed_out(limit, "the response contains no proof"),
                        Err(error) => last = timed_out(limit, error),
                    }
                    shared.stats.member_order().pass_over(member);
                    next = next.min(Instant::now() + RETRY_PAUSE);
                }
                () = sleep_until(deadline) => return Err(last),
                () = sleep_until(next) => {
                    let now = Instant::now();
                    if let Some(member) = shared.stats.member_order().pick(now, &busy) {
                        let asked = shared.transport.transaction(member, name, deadline - now);
                        asks.push(async move { (member, asked.await) });
                        busy.push(member);
                    }
                    next = now + backoff.next_delay();
                }
            }
        }
    }
}

/// Checks that `proof` is valid for the submitted transaction. Without `genesis`, any proof passes.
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
                && submitted.result.as_ref().is_none_or(|result| {
                    *result == Outcome::new(proved.outcome.code, &proved.outcome.bytes)
                        || is_failed_cas(result, &proved)
                }) =>
        {
            Ok(())
        }
        Shown::Transaction(_) | Shown::State { .. } => Err(unproved(
            "the member's proof is for a different transaction or result",
        )),
    }
}

/// Returns whether `result` is how a keyring reports `proved`. The ledger records a confidential
/// compare-and-set as a transaction with a condition.
fn is_failed_cas(result: &Outcome, proved: &Proved) -> bool {
    result.code == kv::Code::Mismatch as u16
        && proved.outcome.code == Code::Unmet as u16
        && private_key_with_value(&proved.transaction.operation).is_some()
}
