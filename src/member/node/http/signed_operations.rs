//! Signs JSON operations on behalf of HTTP callers that have no key of their own.
//!
//! Invariants:
//! - The transaction's sequence number is derived from the caller's `id` and the signing key. If
//!   several members share that key, a caller can retry at any of them without executing the
//!   operation twice. Tested by `the_same_key_and_id_give_the_same_sequence_number`.
//! - The expiry marks the transaction as having an id exactly if the caller gave one. Tested by
//!   `only_an_id_gets_a_rounded_expiry`.
//! - Nothing is signed that the [`Admission`](crate::services::Admission) of the application
//!   refuses. Enforced by `sign_with`.

use consortium_api::{self as api, Refusal};
use consortium_blocks::{Parameters, SignedGroup, Signer, Transaction};
use consortium_committee::Height;
use consortium_crypto::{Domain, Hasher, PublicKey, SecretKey};
use consortium_datadir::keys;
use consortium_replica::ledger::id_step_blocks;

use crate::handle::Parts;

/// The most blocks for which an operation signed here stays valid.
const EXPIRY_BLOCKS: u64 = 5_000;

/// Signs `operation` with the member's client key.
pub(crate) fn sign(parts: &Parts, operation: &api::Operation) -> Result<SignedGroup, Refusal> {
    let secret = parts.who.client.as_ref().ok_or_else(|| Refusal::Invalid {
        reason:
            "this member does not sign operations for callers; submit a signed transaction instead"
                .into(),
    })?;
    sign_with(parts, secret, operation)
}

/// Signs `operation` with `secret`, unless that key is not this member's client `name` now. A key
/// can have only one name, so this never signs with an identity key.
pub(crate) fn sign_as(
    parts: &Parts,
    name: &str,
    secret: &SecretKey,
    operation: &api::Operation,
) -> Result<Option<SignedGroup>, Refusal> {
    let (height, register) = parts.shared_status.register();
    let signer = |key: &SecretKey| register.signer(&key.public(), height.plus(1));
    let me = signer(&parts.who.identity);
    let is_registered = matches!(
        signer(secret),
        Signer::Client { member, name: known, .. }
            if Some(&*member) == me.member() && *known == *name
    );
    if !is_registered {
        return Ok(None);
    }

    sign_with(parts, secret, operation).map(Some)
}

fn sign_with(
    parts: &Parts,
    secret: &SecretKey,
    operation: &api::Operation,
) -> Result<SignedGroup, Refusal> {
    let application = &parts.application;
    let bytes = application.operation_from_json(&operation.operation);
    let bytes = bytes.map_err(|error| Refusal::Invalid {
        reason: error.reason,
    })?;

    if let Some((services, member)) = parts.services() {
        services.check_signing(member, &bytes)?;
    }

    let sequence = sequence(&secret.public(), operation.id.as_deref())?;
    let height = parts.shared_status.tip().header.height;
    let transaction = Transaction {
        sequence,
        expiry: expiry(
            height,
            &parts.who.genesis.parameters,
            operation.id.is_some(),
        ),
        operation: bytes.into(),
    };
    let chain = parts.who.chain;
    Ok(SignedGroup::sign(&chain, secret, &[transaction]))
}

/// Returns the expiry height for an operation that is signed at `height`.
///
/// With an id, the expiry is rounded down, which tells the ledger to remember the id. Members whose
/// heights differ by a few blocks then usually sign identical bytes, so copies of a request that a
/// caller sends to several members are recognised as one submission.
fn expiry(height: Height, parameters: &Parameters, has_id: bool) -> Height {
    let most = u64::from(parameters.expiry_blocks_max);
    let step = id_step_blocks(parameters);
    let last = height.plus(EXPIRY_BLOCKS.min(most - most / 10).max(1)).0;

    Height(if has_id {
        last - last % step
    } else {
        last - u64::from(step > 1 && last.is_multiple_of(step))
    })
}

/// Derives the sequence number from the client key and the request id, or else picks it at random.
pub(super) fn sequence(client: &PublicKey, id: Option<&str>) -> Result<u64, Refusal> {
    let bytes = match id {
        Some(id) => {
            let mut hasher = Hasher::new(Domain::Operation);
            hasher.update(b"id\0").update(client.as_bytes());
            hasher.update(id.as_bytes()).finish().0
        }
        None => keys::entropy().map_err(|error| Refusal::Failed {
            reason: error.to_string(),
        })?,
    };

    Ok(u64::from_le_bytes(bytes.as_chunks().0[0]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_key_and_id_give_the_same_sequence_number() {
        let number = |seed, id| {
            let key = SecretKey::from_seed([seed; 32]).public();
            sequence(&key, Some(id)).expect("an id needs no randomness")
        };

        assert_eq!(number(1, "a"), number(1, "a"));
        assert_ne!(number(1, "a"), number(1, "b"));
        assert_ne!(number(1, "a"), number(2, "a"));
    }

    #[test]
    fn only_an_id_gets_a_rounded_expiry() {
        for (expiry_blocks_max, height, with_id, without) in [
            (100_000, 0, 5_000, 4_999),
            (100_000, 999, 5_000, 5_999),
            (100_000, 1_000, 6_000, 5_999),
            (60, 4, 57, 58),
            (60, 6, 60, 59),
            (16, 7, 22, 22),
        ] {
            let parameters = Parameters {
                expiry_blocks_max,
                ..Parameters::default()
            };
            let got = [true, false].map(|has_id| expiry(Height(height), &parameters, has_id).0);
            assert_eq!(got, [with_id, without], "{expiry_blocks_max} at {height}");
        }
    }
}
