//! Operations that this member signs for its callers.
//!
//! Source: `src/api/openapi.json`. In: operations as JSON. Out: signed groups.
//! Holds: one id has one sequence under one key, at every member that signs with that key; no
//! value for a forgettable space is signed.
//! Elsewhere: who may ask for it (`api::submit`), which members share a key (`init`).

use std::path::Path;

use crate::api::{self, Refusal};
use crate::application::records::wanted::{forgettable_space, plain_keys};
use crate::blocks::{SignedGroup, Transaction};
use crate::committee::Height;
use crate::crypto::{Domain, Hasher, PublicKey, SecretKey};
use crate::node::handle::Parts;
use crate::node::keys::{self, KeyError};

/// Blocks that an operation signed here may wait, at most.
const EXPIRY_BLOCKS: u64 = 5_000;
/// The expiry moves on in steps of this part of it.
const EXPIRY_STEPS: u64 = 5;

/// Signs `operation` with the member's client key.
pub(crate) fn sign(parts: &Parts, operation: &api::Operation) -> Result<SignedGroup, Refusal> {
    let secret = parts.who.client.as_ref().ok_or_else(|| Refusal::Invalid {
        reason: "this member signs for nobody".into(),
    })?;
    let application = &parts.application;
    let bytes = application.operation_from_json(&operation.operation);
    let bytes = bytes.map_err(|error| Refusal::Invalid {
        reason: error.reason,
    })?;
    check_forgettable(parts, &bytes)?;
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

/// Refuses a value for a forgettable space: the ledger would refuse it too, in a block for ever.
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
        "space {prefix} is forgettable, so its values must not be signed: use consortium submit, \
         or put a stand-in and send the bytes with PUT /v1/forgettable"
    );
    Err(Refusal::Invalid { reason })
}

/// The last height of what is signed at `height` and may wait for `ahead` blocks.
///
/// Members that stand a few blocks apart sign the same bytes for one id, so that a submission that
/// is sent to several of them is one group everywhere, not one for each.
fn expiry(height: Height, ahead: u64) -> Height {
    let step = (ahead / EXPIRY_STEPS).max(1);
    let last = height.plus(ahead).0;
    Height(last - last % step)
}

/// The sequence that stands for `id`, the same at every member that signs as `client`; without an
/// id one that nobody else draws.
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

/// The client key with which the member in `dir` signs for its callers: the one that it shares with
/// others, or else one of its own.
///
/// Errors: [`KeyError`].
pub(crate) fn client_key(dir: &Path, identity: &SecretKey) -> Result<SecretKey, KeyError> {
    if let Some(shared) = keys::client(dir)? {
        return Ok(shared);
    }
    // Drawn from the identity, so that it is the same after every start and one file is enough.
    let mut hasher = Hasher::new(Domain::Operation);
    hasher.update(b"client of member\0").update(identity.seed());
    Ok(SecretKey::from_seed(hasher.finish().0))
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
