//! Makes a write with an idempotency id execute once, even if it is signed more than once.
//!
//! A transaction that is signed alone with a rounded expiry is *marked* as having an id, and from
//! format 7 the ledger remembers it for good. Formats 4 to 6 do so for 24 hours. Writes without an
//! id must avoid that mark.
//!
//! Earlier formats remember a transaction until the latest expiry with which it was ordered.
//! A retry from another machine is signed again, and may expire later than the first attempt. If a
//! faulty member kept such a retry to itself, it could submit it after the ledger has forgotten the
//! first attempt. Three rules prevent that:
//!
//! - The signed bytes are saved, so processes that share a keystore sign only once.
//! - The expiry depends only on the height, and rises in large steps. Most retries therefore have
//!   the same bytes anyway, and an earlier attempt that a member kept does not outlive a later one.
//! - If the attempt that executed expires before ours, ours must reach f + 1 members (see
//!   `result_quorum`). One of them is correct and has it ordered, which extends the expiry.
//!
//! It would not be enough to look the id up and sign only if it is unknown, because a faulty member
//! can hold back the first attempt until it has the second. `docs/use/clients.md` states the
//! guarantee and its limits.

use std::sync::Arc;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_blocks::{Feature, SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain, sha256};
use futures_util::future::try_join;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::late::too_late;
use super::queue::{Job, JobId};
use super::retry::decision::is_taken;
use super::route::denied_too_late;
use crate::connect::denial::is_denial;
use crate::{Client, ClientError, ID_BYTES_MAX, Kept, Keystore, Shared, sequence_of};

/// The number of blocks to which an expiry is rounded up. It makes members remember a transaction
/// for a tenth longer on average.
const EXPIRY_STEP_BLOCKS: u64 = 1_000;

/// How many blocks the ledger keeps an id after its 24 hours, so that retries can expire.
const GRACE_BLOCKS: u64 = 10_000;

/// The result code of a confidential write that a new epoch has overtaken.
pub const STALE_EPOCH_CODE: u16 = 18;

/// How often a confidential write is sealed if new epochs keep overtaking it.
pub const ATTEMPTS_MAX: u32 = 3;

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
    pub(super) fn expiry_with_id(&self) -> Height {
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

    /// Updates the height for a write with an id that began at `began_at`.
    ///
    /// Earlier formats remember an id only until its expiry, so they need a height that is not
    /// lower than the one that another machine's attempt has used.
    pub(super) async fn height_for_id(
        self: &Arc<Self>,
        began_at: Instant,
    ) -> Result<(), ClientError> {
        let genesis = self.rules.genesis();
        if genesis.is_some_and(|genesis| genesis.rules().has(Feature::LastingIds)) {
            return self.refresh_height().await;
        }
        self.share_survey(Some(began_at)).await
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

impl Client {
    /// Sends the transaction that is saved under `id`, after signing and saving it if necessary.
    pub(super) async fn send_with_id(
        &self,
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

        let shared = &self.shared;
        let find_saved = || keystore.kept(shared.rules.chain(), &self.public(), id);
        let saved = find_saved()?;
        let is_repeated = saved.is_some();
        if !is_repeated && shared.is_late_retry(keystore, id) {
            // Signing such an old id again could execute it twice.
            return Box::pin(shared.recalled_or(too_late(), id, operation)).await;
        }

        let height = async {
            if is_repeated {
                return Ok(());
            }
            shared.height_for_id(start).await
        };
        let former = shared.result_of_former_key(id, &operation, start);
        match try_join(height, former).await {
            Ok(((), Some(first))) => return Ok(first),
            Ok(((), None)) => {}
            Err(ClientError::Refused { problem }) if is_repeated && is_denial(&problem) => {
                return Err(denied_too_late(start.elapsed(), &problem));
            }
            Err(error) => return Err(error),
        }

        let send = |saved: Option<Kept>| {
            let id = JobId {
                id: id.to_owned(),
                keystore: keystore.clone(),
                saved,
                start,
            };
            self.run_with_id(id, operation.clone(), wait, is_repeated)
        };
        let refusal = match send(saved).await {
            Err(error) if error == ClientError::Conflict => error,
            Err(error) if is_taken(&error) => error,
            result => return result,
        };

        let Some(saved) = find_saved()? else {
            return Err(refusal);
        };
        if saved.operation != Digest::of(Domain::Operation, &operation) {
            let recalled = shared.recalled_or(ClientError::Conflict, id, operation.clone());
            return Box::pin(recalled).await;
        }
        if refusal == ClientError::Conflict {
            return Err(refusal);
        }

        // These rare steps have large futures.
        let twin = shared.answer_twin(id, &operation, refusal, start);
        if let Some(first) = Box::pin(twin).await? {
            return Ok(first);
        }

        // This expiry confirms that the id is new. It is not saved, so that a retry looks again.
        let confirmed = shared.sign_with_id(id, operation.clone(), saved.expiry.minus(1));
        send(Some(confirmed)).await
    }

    /// Has the session sign, save and send `operation`, or send what `id` has as saved.
    async fn run_with_id(
        &self,
        id: JobId,
        operation: Bytes,
        wait: Wait,
        is_repeated: bool,
    ) -> Result<Submitted, ClientError> {
        let start = id.start;
        let (reply, result) = oneshot::channel();
        let job = Job {
            operation,
            check: None,
            wait,
            keeps_order: false,
            id: Some(Box::new(id)),
            reply,
        };
        match self.queue.run(job, result).await {
            Err(ClientError::Refused { problem }) if is_repeated && is_denial(&problem) => {
                Err(denied_too_late(start.elapsed(), &problem))
            }
            result => Ok(*result?),
        }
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
