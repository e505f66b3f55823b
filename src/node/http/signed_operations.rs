//! Signs JSON operations on behalf of HTTP callers that have no key of their own.
//!
//! Invariants:
//! - The transaction's sequence number is derived from the caller's `id` and the signing
//!   key. If several members share that key, a caller can retry at any of them without executing
//!   the operation twice.
//! - A value that must stay erasable (a forgettable value) never gets into a block, because an
//!   operation that contains such a value is not signed.
//! - Nothing that only a reader of a confidential space may sign is signed for a caller.

use consortium_api::{self as api, Refusal};
use consortium_application::Service;
use consortium_application::records::needs_reader;
use consortium_application::records::wanted::{forgettable_space, plain_keys};
use consortium_blocks::{SignedGroup, Signer, Transaction};
use consortium_committee::Height;
use consortium_crypto::{Domain, Hasher, PublicKey, SecretKey};

use crate::handle::Parts;
use crate::keys;

/// The most blocks for which an operation signed here stays valid.
const EXPIRY_BLOCKS: u64 = 5_000;
/// The number of steps into which the validity period is divided. Expiry heights are rounded down
/// to a multiple of one step.
const EXPIRY_STEPS: u64 = 5;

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
    let signed = is_registered.then(|| sign_with(parts, secret, operation));
    signed.transpose()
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
    check_forgettable(parts, &bytes)?;
    let rules = parts.shared_status.register().1.rules_in_effect();
    if application.offers(Service::ConfidentialSpaces) && needs_reader(rules, &bytes) {
        let reason = "a member does not sign values under _private/, reading keys or changes of \
                      readers for a caller. Use consortium submit or a client library, which \
                      encrypt and sign with the caller's own key";
        let reason = reason.into();
        return Err(Refusal::Invalid { reason });
    }
    let sequence = sequence(&secret.public(), operation.id.as_deref())?;
    let ahead = u64::from(parts.who.genesis.parameters.expiry_blocks_max);
    let ahead = EXPIRY_BLOCKS.min(ahead - ahead / 10).max(1);
    let transaction = Transaction {
        sequence,
        expiry: expiry(parts.shared_status.tip().header.height, ahead),
        operation: bytes.into(),
    };
    let chain = parts.who.genesis.chain();
    Ok(SignedGroup::sign(&chain, secret, &[transaction]))
}

/// Rejects an operation that would write an erasable (forgettable) value into a block. Such an
/// operation must contain only the value's salted digest. The ledger would reject the operation
/// too, but by then the value would be in a block permanently.
fn check_forgettable(parts: &Parts, operation: &[u8]) -> Result<(), Refusal> {
    if parts.forgettable.is_none() {
        return Ok(());
    }
    let (state, keys) = (parts.latest.get(), plain_keys(operation));
    let Some(prefix) = keys.iter().find_map(|key| forgettable_space(&*state, key)) else {
        return Ok(());
    };
    let (prefix, _) = api::Encoding::write(prefix);
    let reason = format!(
        "space {prefix} is forgettable, so its values must not appear in a transaction. Use \
         consortium submit, or put a stand-in (the value's salted digest) in the transaction and \
         upload the value with PUT /v1/forgettable"
    );
    Err(Refusal::Invalid { reason })
}

/// Returns the expiry height for an operation that is signed at `height` and may wait for up to
/// `ahead` blocks.
///
/// The expiry is rounded down, so that members whose heights differ by a few blocks usually choose
/// the same expiry. If a caller sends the same request to several members, they then sign identical
/// bytes, and the copies are recognised as one submission.
fn expiry(height: Height, ahead: u64) -> Height {
    let step = (ahead / EXPIRY_STEPS).max(1);
    let last = height.plus(ahead).0;
    Height(last - last % step)
}

/// Derives the sequence number from the client key and the request id, or else picks it at random.
fn sequence(client: &PublicKey, id: Option<&str>) -> Result<u64, Refusal> {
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
    let [a, b, c, d, e, f, g, h, ..] = bytes;
    Ok(u64::from_le_bytes([a, b, c, d, e, f, g, h]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_a_few_blocks_apart_sign_the_same_bytes() {
        for (ahead, step) in [(5_000, 1_000), (14, 2), (1, 1)] {
            for height in [0, 1, 999, 1_000, 123_456] {
                let last = expiry(Height(height), ahead);
                let waits = last.0 - height;
                assert!(
                    (ahead - step + 1..=ahead).contains(&waits),
                    "{ahead}: {waits}"
                );
                assert!(expiry(Height(height + 1), ahead).0 - last.0 <= step);
            }
        }
        assert_eq!(expiry(Height(7), 5_000), expiry(Height(900), 5_000));
    }
}
