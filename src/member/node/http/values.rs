//! Reads values from the application's state, either the latest one or a certified one.
//!
//! A value is reported as certified only after its proof has been checked against a certified state
//! root. If there is no such root yet, for example on a new ledger, the member submits a
//! transaction that has no effect so that a block is certified.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{self as api, Refusal};
use consortium_blocks::proof::Proof;
use consortium_blocks::{SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::store::proofs::{self, Certified};
use consortium_membership::register::Operation;
use tokio::time::timeout;

use super::responses;
use crate::handle::{Handle, Parts};
use crate::intake::pending_replies::Promise;

/// How long to wait for our no-op transaction to be certified. It is shorter than the HTTP server's
/// timeout for reads.
const BLOCK_LIMIT: Duration = Duration::from_secs(5);
/// The number of blocks for which the no-op transaction stays valid.
const EXPIRY_BLOCKS: u64 = 64;

/// Once the Merkle paths in a response exceed this size, the remaining keys are left out of it.
const PATHS_BYTES: usize = 1 << 20;

/// Returns the value of `key` in the newest executed state, without a proof.
pub(crate) fn present_value(parts: &Parts, key: &[u8]) -> Result<api::Value, Refusal> {
    let reader = parts.latest.get();
    let closed = || {
        let (services, member) = parts.services()?;
        services.value(member, key)
    };
    let value =
        responses::lookup(&*reader, key).or_else(|refusal| closed().unwrap_or(Err(refusal)))?;
    Ok(responses::value(
        key,
        value.as_deref(),
        Height(reader.height()),
    ))
}

/// Runs the closure `read`, which needs a certified state. If no state is certified yet, submits a
/// no-op transaction to get a block certified, and then runs the closure again.
pub(super) async fn certified<T: Send + 'static>(
    handle: &Handle,
    read: impl Fn(&Parts) -> Result<T, Refusal> + Send + Sync + 'static,
) -> Result<T, Refusal> {
    let read = Arc::new(read);
    let prove = || {
        let read = Arc::clone(&read);
        handle.read(move |parts| read(parts))
    };

    let shared_status = &handle.parts.shared_status;
    let before = shared_status.newest_certified();
    let found = prove().await;
    if !matches!(found, Err(Refusal::NotFound { .. })) {
        return found;
    }

    let after = shared_status.newest_certified();
    let height = |at: &Option<Certified>| at.as_ref().map(|held| held.header.height);
    // A newer state was certified during the read, which released the older one. Try again with the
    // newer state.
    if height(&before) != height(&after) {
        return prove().await;
    }

    // If a certified header has no state root, the application does not compute one, so another
    // block would not help.
    if after.is_some_and(|held| held.header.state.is_none()) {
        return found;
    }

    match timeout(
        BLOCK_LIMIT,
        handle.submit(nothing(handle), Promise::Durable),
    )
    .await
    {
        Ok(Ok(_)) => prove().await,
        // The committee may only just have started, so the refusal must not be final.
        Ok(Err(_)) | Err(_) => Err(Refusal::NotReady {
            state: "waiting for a quorum to certify its state".into(),
        }),
    }
}

/// Returns a no-op transaction whose only purpose is to produce a certified block. Concurrent
/// readers at the same height build the same transaction, so one block serves all of them.
fn nothing(handle: &Handle) -> SignedGroup {
    let who = &handle.parts.who;
    let height = handle.parts.shared_status.tip().header.height;
    // A successor rejects the sequence numbers that this identity used on the earlier ledger, so
    // they depend on the chain. Other transactions use random ones, so a collision is unlikely.
    let first = u64::from_le_bytes(who.chain.0.as_chunks().0[0]);

    let transaction = Transaction {
        sequence: first.wrapping_add(height.0),
        expiry: height.plus(EXPIRY_BLOCKS.min(who.genesis.parameters.expiry_blocks_max.into())),
        // The ledger always rejects this operation, because no block has the zero digest. The
        // transaction therefore produces a block but changes no state.
        operation: Operation::CaughtUp(Height(0), Digest::ZERO)
            .to_bytes()
            .into(),
    };
    SignedGroup::sign(&who.chain, &who.identity, &[transaction])
}

/// Returns the error for a read of `key`, if that key has left the state for an archive.
pub(super) fn closed_problem(parts: &Parts, key: &[u8]) -> Option<api::Problem> {
    let (services, member) = parts.services()?;
    services.problem(member, key)
}

/// Returns proofs for `keys`, in order, against the newest certified state. Stops early once the
/// proofs exceed [`PATHS_BYTES`].
pub(super) fn proved_keys(parts: &Parts, keys: &[Bytes]) -> Result<api::StateProofs, Refusal> {
    let (newest, root) = parts.provable()?;
    let reader = parts.latest.get();
    let (first, later) = keys.split_first().ok_or_else(|| Refusal::Malformed {
        reason: "no key was given".into(),
    })?;

    let path = reader.prove(first, &root)?;
    let mut bytes = path.len();
    let mut paths = Vec::new();
    for key in later {
        if bytes > PATHS_BYTES {
            break;
        }
        let path = match reader.prove(key, &root) {
            Err(_) if closed_problem(parts, key).is_some() => break,
            path => path?,
        };
        bytes += path.len();
        paths.push(path.into());
    }

    let first = proofs::state(&newest, first, path);
    Ok(api::StateProofs::new(first, paths))
}

/// Returns the value of `key` in the newest certified state, with a proof.
pub(super) fn proved_value(parts: &Parts, key: &[u8]) -> Result<api::Value, Refusal> {
    let (newest, root) = parts.provable()?;
    let path = parts.latest.get().prove(key, &root)?;
    let value = parts.application.verify(&root, key, &path);
    let value = value.map_err(|error| Refusal::Failed {
        reason: error.to_string(),
    })?;

    let proof = proofs::state(&newest, key, path);
    Ok(api::Value {
        state_root: Some(root),
        certified: true,
        proof: Some(Proof::State(proof)),
        ..responses::value(key, value.as_deref(), newest.header.height)
    })
}
