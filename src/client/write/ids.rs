//! Makes a write with an idempotency id execute once, even if it is signed more than once.
//!
//! A transaction that is signed alone with a rounded expiry is *marked* as having an id, and from
//! format 4 the ledger remembers it for 24 hours. Writes without an id must avoid that mark.
//!
//! Earlier formats remember a transaction until the latest expiry with which it was ordered.
//! A retry from another machine is signed again, and may expire later than the first attempt. If a
//! faulty member kept such a retry to itself, it could submit it after the ledger has forgotten the
//! first attempt. Three rules prevent that:
//!
//! - The signed bytes are saved, so processes that share a keystore sign only once.
//! - The expiry depends only on the height, and rises in large steps. Most retries therefore have
//!   the same bytes anyway, and an earlier attempt that a member kept does not outlive a later one.
//!   The Python and JavaScript clients must compute the same expiry.
//! - If the attempt that executed expires before ours, ours must reach f + 1 members (see
//!   `result_quorum`). One of them is correct and has it ordered, which extends the expiry.
//!
//! It would not be enough to look the id up and sign only if it is unknown, because a faulty member
//! can hold back the first attempt until it has the second. `docs/use/clients.md` states the
//! guarantee and its limits.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{ProblemCode, Submitted, Wait};
use consortium_blocks::{SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain, sha256};
use futures_util::future::try_join;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use super::preparation::{height_needed_since, withdraw_announcement};
use super::probe::Recalled;
use super::route::denied_too_late;
use crate::connect::denial::is_denial;
use crate::error::timed_out;
use crate::{ClientError, ID_BYTES_MAX, Kept, Keystore, Shared, lock, sequence_of};

/// The number of blocks to which an expiry is rounded up. It makes members remember a transaction
/// for a tenth longer on average.
const EXPIRY_STEP_BLOCKS: u64 = 1_000;

/// How many blocks the ledger keeps an id after its 24 hours, so that retries can expire.
const GRACE_BLOCKS: u64 = 10_000;

/// The result code of a confidential write that a new epoch has overtaken.
pub const STALE_EPOCH_CODE: u16 = 18;

/// How often a confidential write is sealed if new epochs keep overtaking it.
pub const ATTEMPTS_MAX: u32 = 3;

/// The most writes with an id that a client has in flight. One that is not in a bundle occupies a
/// connection until it commits, and a member serves 256 connections for all of its clients.
pub(crate) const IN_FLIGHT_MAX: usize = 64;

/// Makes writes with an id wait, in the order of their arrival, while too many are in flight.
pub(crate) struct Turns {
    permits: Semaphore,
    /// When the members last answered such a write.
    answered_at: Mutex<Instant>,
}

impl Turns {
    pub(super) fn new() -> Self {
        Self {
            permits: Semaphore::new(IN_FLIGHT_MAX),
            answered_at: Mutex::new(Instant::now()),
        }
    }

    /// Waits for a turn, and returns it with the time from which the write's timeout counts.
    ///
    /// The timeout restarts whenever an earlier write is answered. A long queue is therefore no
    /// error, but all of it fails within one `limit` if the members stop answering.
    pub(super) async fn wait(
        &self,
        start: Instant,
        limit: Duration,
    ) -> Result<(SemaphorePermit<'_>, Instant), ClientError> {
        if let Ok(permit) = self.permits.try_acquire() {
            return Ok((permit, start));
        }

        withdraw_announcement();
        let mut acquire = pin!(self.permits.acquire());
        loop {
            let left = limit.saturating_sub(self.restarted(start).elapsed());
            if left.is_zero() {
                let reason = "earlier writes with an id got no response, so this one was not sent";
                return Err(timed_out(limit, reason));
            }
            if let Ok(permit) = timeout(left, acquire.as_mut()).await {
                let permit = permit.map_err(|_| ClientError::Closed)?;
                return Ok((permit, self.restarted(start)));
            }
        }
    }

    /// Records how a write has ended. Call it before the write gives up its turn.
    pub(super) fn note(&self, result: &Result<Submitted, ClientError>) {
        let is_unanswered = matches!(
            result,
            Err(ClientError::TimedOut { .. } | ClientError::Unreachable { .. })
        );
        if !is_unanswered {
            *lock(&self.answered_at) = Instant::now();
        }
    }

    fn restarted(&self, start: Instant) -> Instant {
        start.max(*lock(&self.answered_at))
    }
}

/// Returns the step of expiries on a ledger. It takes at most half of the margin of 10% that a
/// transaction's lifetime leaves below the ledger's maximum. The ledger computes the same step.
pub(crate) fn expiry_step_blocks(expiry_blocks_max: u64) -> u64 {
    (expiry_blocks_max / 20).clamp(1, EXPIRY_STEP_BLOCKS)
}

impl Shared {
    /// Returns the expiry for new transactions without an id, which is never a marked one.
    pub(crate) fn expiry_without_id(&self) -> Height {
        let expiry = self.known_height().plus(self.expiry_blocks());
        let step = self.expiry_step_blocks;
        expiry.plus(u64::from(step > 1 && expiry.0.is_multiple_of(step)))
    }

    /// Returns the expiry for a new transaction with an id. A lifetime below one step is a deadline
    /// that rounding would more than double, so it stays unmarked.
    fn expiry_with_id(&self) -> Height {
        let blocks = self.options.expiry_blocks;
        let step = self.expiry_step_blocks;
        let earliest = self.known_height().plus(blocks);
        if step == 1 || blocks < step {
            self.warn("with such a short expiry, an id protects a retry only until it expires");
            return earliest;
        }
        if blocks + step > GRACE_BLOCKS {
            self.warn(
                "with an expiry above 9,000 blocks, a faulty member could hold back a retry until \
                 the ledger has forgotten its id",
            );
        }

        let rounded = earliest.0.checked_next_multiple_of(step);
        rounded.map_or(earliest, Height)
    }

    /// Sends the transaction that is saved under `id`, after signing and saving it if necessary.
    pub(crate) async fn send_with_id(
        self: &Arc<Self>,
        keystore: &Keystore,
        id: &str,
        operation: Bytes,
        wait: Wait,
        start: Instant,
    ) -> Result<Submitted, ClientError> {
        if id.is_empty() || id.len() > ID_BYTES_MAX {
            return Err(ClientError::TooLong {
                what: "an id",
                bytes: id.len(),
                most: ID_BYTES_MAX,
            });
        }

        let chain = self.rules.chain();
        let client = self.secret.public();
        let digest = Digest::of(Domain::Operation, &operation);
        let earlier = keystore.kept(chain, &client, id)?;
        let is_repeated = earlier.is_some();

        let height = async {
            if is_repeated {
                return Ok(());
            }
            self.height_for_id(height_needed_since()).await
        };
        let former = self.result_of_former_key(id, &operation, start);
        if let ((), Some(first)) = try_join(height, former).await? {
            return Ok(first);
        }

        let kept = match earlier {
            Some(kept) => kept,
            None => {
                let fresh = self.sign_with_id(id, operation.clone(), self.expiry_with_id());
                let height = self.known_height();
                keystore.save(chain, &client, fresh, height).await?
            }
        };
        if kept.operation != digest || kept.group.client != client {
            return self.recalled_or(ClientError::Conflict, id, operation).await;
        }

        withdraw_announcement();
        let expiry = kept.expiry;
        let alone = Box::pin(self.send_signed(kept.clone(), is_repeated, wait, start));
        let sent = if is_repeated || wait != Wait::Durable {
            alone.await
        } else {
            self.send_in_bundle(&kept, start, alone).await
        };
        let refusal = match sent {
            Err(error) if error.has_code(ProblemCode::IdInUse) => error,
            result => return result,
        };

        // A former key has executed the same operation, and the ledger cannot see with which id.
        // These rare steps have large futures.
        let is_complete = Box::pin(self.refresh_former_keys(start)).await?;
        if let Some(first) = Box::pin(self.result_of_former_key(id, &operation, start)).await? {
            return Ok(first);
        }
        if !is_complete {
            return Err(refusal);
        }

        // This expiry confirms that the id is new. It is not saved, so that a retry looks again.
        let confirmed = self.sign_with_id(id, operation, expiry.minus(1));
        Box::pin(self.send_signed(confirmed, is_repeated, wait, start)).await
    }

    /// Returns the answer to a write whose id a former key has used.
    async fn result_of_former_key(
        self: &Arc<Self>,
        id: &str,
        operation: &Bytes,
        start: Instant,
    ) -> Result<Option<Submitted>, ClientError> {
        let error = match self.attempt_of_former_key(id, start).await {
            Ok(None) => return Ok(None),
            Ok(Some(former)) if former.operation == *operation => {
                return Ok(Some(former.submitted));
            }
            Ok(Some(_)) => ClientError::Conflict,
            Err(error) if error.has_code(ProblemCode::IdInUse) => error,
            Err(error) => return Err(error),
        };
        let first = self.recalled_or(error, id, operation.clone()).await?;
        Ok(Some(first))
    }

    async fn send_signed(
        self: &Arc<Self>,
        kept: Kept,
        is_repeated: bool,
        wait: Wait,
        start: Instant,
    ) -> Result<Submitted, ClientError> {
        let mut submission = self.submission(kept.group, wait, start);
        submission.id_expiry = Some(kept.expiry);
        let mut results = self.send(&submission, [kept.sequence]).await;
        match results.pop().ok_or(ClientError::Closed)? {
            Err(ClientError::Refused { problem }) if is_repeated && is_denial(&problem) => {
                Err(denied_too_late(start.elapsed(), &problem))
            }
            result => Ok(*result?),
        }
    }

    /// Answers a write that must not be signed, because its id is already in the keystore or under
    /// a former key. Fails with `error` if the members do not say what has executed with the id.
    async fn recalled_or(
        self: &Arc<Self>,
        error: ClientError,
        id: &str,
        operation: Bytes,
    ) -> Result<Submitted, ClientError> {
        match Box::pin(self.recall(id, operation)).await? {
            Recalled::Same(outcome) => *outcome,
            Recalled::Other => Err(ClientError::Conflict),
            Recalled::Unknown => Err(error),
        }
    }

    fn sign_with_id(&self, id: &str, operation: Bytes, expiry: Height) -> Kept {
        let transaction = Transaction {
            sequence: sequence_of(&self.secret.public(), id),
            expiry,
            operation,
        };

        let transactions = std::slice::from_ref(&transaction);
        let group = SignedGroup::sign(self.rules.chain(), &self.secret, transactions);
        Kept::new(id, &transaction, group)
    }
}

/// Returns the id of an attempt of a confidential write. An attempt that a new epoch has overtaken
/// has used up its id, so the write is sealed again under another one.
pub fn id_of_attempt(id: &str, attempt: u32) -> String {
    if attempt == 1 {
        id.to_owned()
    } else {
        format!("resealed-{attempt}-{}", sha256(&[id.as_bytes()]))
    }
}
