//! Lists the keys that have had a signer's name, and looks an id up under them.
//!
//! The ledger remembers an id under the key that signed it. Whoever signs with a key that has just
//! replaced another one must therefore look each id up under the old key too. Clients get the list
//! from `GET /v1/former-keys/{client}`. A key is listed only while it may have ids, because those
//! lookups slow down the client's writes.

use consortium_api::{
    self as api, Answers, FormerKey, FormerKeys, Problem, ProblemCode, Refusal, Wait,
};
use consortium_blocks::{SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::{PublicKey, SecretKey};
use consortium_datadir::store::proofs::LookupError;
use consortium_replica::{Completed, Verdict};

use super::block_readers::TRANSACTIONS;
use super::host::promise;
use super::readiness::refuse_if_removed;
use super::{admission, answers, late_retries, retention, signed_operations};
use crate::handle::{Handle, Parts};

/// How long a key is listed at least, in block time. It may have used ids after it lost its name.
const LISTED_US: u64 = 25 * 3_600 * 1_000_000;

/// Returns the keys that have had the name that `key` has now.
pub(super) async fn of(handle: &Handle, key: PublicKey) -> Result<FormerKeys, Refusal> {
    // The name is read first, because clients cache the list of a named key.
    let (height, register) = handle.parts.shared_status.register();
    let mut found = FormerKeys::default();
    found.name = register.signer(&key, height.next()).name();

    let earlier = handle
        .ask_ledger(move |ledger| ledger.earlier_keys(&key))
        .await?;
    if earlier.is_empty() {
        return Ok(found);
    }

    let read = move |parts: &Parts| {
        let missing = |error| retention::missing(parts, "a former key", height, error);
        // The keys are sorted from the newest, so none is recent after the first that is not.
        let mut is_listed = true;
        for former in earlier.into_iter().take(FormerKeys::KEYS_MAX) {
            if is_listed && !former.may_have_ids {
                is_listed = is_recent(parts, former.until).map_err(missing)?;
            }
            if is_listed || former.may_have_ids {
                found.keys.push(FormerKey::new(former.key, former.until));
            }
        }
        Ok(found)
    };
    handle.read(read).await
}

/// Returns for each of `ids` whether the ledger remembers its transaction.
pub(super) async fn used(handle: &Handle, ids: Vec<api::IdOfKey>) -> Result<Vec<bool>, Refusal> {
    let used = handle.ask_ledger(move |ledger| {
        let names = ids.iter().map(|id| (id.client, id.sequence));
        names.map(|name| ledger.remembers(&name)).collect()
    });
    Ok(used.await?)
}

/// Returns whether the block at `height` may be younger than [`LISTED_US`].
fn is_recent(parts: &Parts, height: Height) -> Result<bool, LookupError> {
    let tip = parts.shared_status.tip().header;
    if height >= tip.height {
        return Ok(true);
    }

    // A pruned block is at least as old as the oldest one that is retained.
    let time_us = match parts.index.block_at(height)? {
        Some(block) => Some(block.header.timestamp_us),
        None => retention::first_time_us(parts),
    };
    Ok(time_us.is_none_or(|time_us| tip.timestamp_us.saturating_sub(time_us) < LISTED_US))
}

/// Returns the error for [`Verdict::PossibleRetry`]. Its status is not 409, because Rust clients
/// take that for a conflict, after which a caller would choose a new id.
pub(super) fn possible_retry() -> Problem {
    let message = "another key with this signer's name has executed the same operation, perhaps \
                   with this id, so nothing more was written";
    let help = "If this is a retry, the write has succeeded. If it is a second write, submit it \
                with the same id from a client that holds the key, or else without an id.";
    Problem::new(410, ProblemCode::IdInUse, message, help)
}

/// Submits what this member has signed for a caller, unless a former key has executed `id`. With
/// the signer's `key`, it also confirms a write that the ledger cannot tell from a retry.
pub(super) async fn submit(
    handle: &Handle,
    key: Option<&SecretKey>,
    group: SignedGroup,
    id: Option<String>,
    wait: Wait,
) -> Result<Answers, Refusal> {
    refuse_if_removed(&handle.parts)?;
    let Some(id) = id else {
        return submit_without_proof(handle, group, wait).await;
    };
    if let Some(first) = earlier_answer(handle, &group, &id).await? {
        return Ok(first);
    }

    let answers = submit_without_proof(handle, group.clone(), wait).await?;
    let is_possible_retry = matches!(
        &answers.transactions[..],
        [api::Settled::Refused(refused)] if refused.error.code == ProblemCode::IdInUse
    );
    if !is_possible_retry {
        return Ok(answers);
    }

    // The name may have changed hands since the first lookup.
    if let Some(first) = earlier_answer(handle, &group, &id).await? {
        return Ok(first);
    }

    let genesis = &handle.parts.who.genesis;
    let bounds = genesis.parameters.bounds();
    let refused = group.transactions(&bounds).into_iter().flatten().next();
    if let Some(key) = key
        && let Some(mut transaction) = refused
    {
        transaction.expiry = transaction.expiry.minus(1);
        let confirmed = SignedGroup::sign(&genesis.chain(), key, &[transaction]);
        return submit_without_proof(handle, confirmed, wait).await;
    }
    Ok(answers)
}

/// Submits `group`. The response to an operation in JSON has no proof of the result.
async fn submit_without_proof(
    handle: &Handle,
    group: SignedGroup,
    wait: Wait,
) -> Result<Answers, Refusal> {
    if let Some(answers) = admission::refuse(handle, &group).await? {
        return Ok(answers);
    }

    let mut settlement = handle.submit(group, promise(wait)).await?;
    if answers::has_repeats(&settlement) {
        let read = move |parts: &Parts| {
            late_retries::add_first_results(parts, &mut settlement);
            Ok(answers::answers(parts, settlement, wait))
        };
        return handle.read_in_turn(&TRANSACTIONS, read).await;
    }
    Ok(answers::answers(&handle.parts, settlement, wait))
}

/// Answers `group`, which this member has signed for a caller, if a former key of the signer's
/// name has executed `id`. The group must then not be submitted.
async fn earlier_answer(
    handle: &Handle,
    group: &SignedGroup,
    id: &str,
) -> Result<Option<Answers>, Refusal> {
    let signer = group.client;
    let earlier = handle
        .ask_ledger(move |ledger| ledger.earlier_keys(&signer))
        .await?;
    if earlier.is_empty() {
        return Ok(None);
    }

    let bounds = handle.parts.who.genesis.parameters.bounds();
    let Some(retry) = group.transactions(&bounds).into_iter().flatten().next() else {
        return Ok(None);
    };
    if handle.judge_id(signer, retry.clone()).await?.is_some() {
        return Ok(None);
    }

    let mut ids = Vec::new();
    for former in &earlier {
        let sequence = signed_operations::sequence(&former.key, Some(id))?;
        ids.push(api::IdOfKey::new(former.key, sequence));
    }
    let are_used = used(handle, ids).await?;

    let may_lack_keys = earlier.len() >= FormerKeys::KEYS_MAX;
    for (former, is_used) in earlier.into_iter().zip(are_used) {
        if !is_used {
            continue;
        }

        let sequence = signed_operations::sequence(&former.key, Some(id))?;
        let attempt = Transaction {
            sequence,
            ..retry.clone()
        };

        let first = match handle.judge_id(former.key, attempt).await? {
            None => continue,
            Some(Verdict::Completed(first)) => first,
            Some(_) => return Err(Refusal::Conflict),
        };

        // A key that had lost the name was probably rejected for just that reason.
        if first.code != 0 && first.height > Height(0) && first.height >= former.until {
            continue;
        }

        let read = move |parts: &Parts| {
            let answer = first_answer(parts, former.key, sequence, first)?;
            Ok(Some(answers::unproved(vec![answer])))
        };
        return handle.read_in_turn(&TRANSACTIONS, read).await;
    }

    let too_many = || answers::refused(signer, retry.sequence, FormerKeys::too_many());
    Ok(may_lack_keys.then(|| answers::unproved(vec![too_many()])))
}

/// Returns the result of the `first` attempt, or only whether it succeeded if its block is gone.
fn first_answer(
    parts: &Parts,
    client: PublicKey,
    sequence: u64,
    first: Completed,
) -> Result<api::Settled, Refusal> {
    let Ok(executed) = late_retries::first_result(parts, &(client, sequence), first.height) else {
        let error = late_retries::without_result(first);
        return Ok(answers::refused(client, sequence, error));
    };

    if executed.operation != first.operation {
        return Err(Refusal::Conflict);
    }
    let found = answers::transaction(parts, client, sequence, &executed, false)?;
    Ok(api::Settled::Done(Box::new(found.submitted)))
}
