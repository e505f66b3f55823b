//! Parses the binary body of a submission, which is one signed group or a bundle of them.
//!
//! The fuzz target `bundles` includes this file, so it must use nothing else from this crate. Its
//! errors are therefore plain messages.

use bytes::Bytes;
use consortium_blocks::{Bounds, GROUP_TRANSACTIONS_MAX, SignedGroup};
use consortium_crypto::{Digest, PublicKey, Signature};

/// The number of bytes that a signed group of transactions (`SignedGroup`) needs in addition to the
/// transactions. These bytes hold the client's key, a length and the signature.
pub(super) const GROUP_FRAME_BYTES: usize = 32 + 8 + 64;

/// Decodes a signed group of transactions without copying the transactions.
///
/// The layout is that of `blocks::codec`. Every field has a fixed position, so each [`SignedGroup`]
/// has only one valid encoding.
pub(super) fn read_group(body: &Bytes) -> Result<SignedGroup, String> {
    let bad = |why: &str| format!("invalid signed transactions: {why}");
    let Some(operations) = body.len().checked_sub(GROUP_FRAME_BYTES) else {
        return Err(bad(
            "the body is too short to contain a public key, a length field and a signature",
        ));
    };

    let mut client = [0; 32];
    client.copy_from_slice(&body[..32]);
    let mut length = [0; 8];
    length.copy_from_slice(&body[32..40]);
    if u64::from_le_bytes(length) != operations as u64 {
        return Err(bad("the length field does not match the size of the body"));
    }

    let mut signature = [0; 64];
    signature.copy_from_slice(&body[40 + operations..]);
    Ok(SignedGroup {
        client: PublicKey(Digest(client)),
        bytes: body.slice(40..40 + operations),
        signature: Signature(signature),
    })
}

/// Splits a body into the signed groups that follow each other in it. There is at least one.
pub(super) fn read_groups(body: &Bytes) -> Result<Vec<SignedGroup>, String> {
    let mut rest = body.clone();
    let mut groups = Vec::new();
    loop {
        // If the length is wrong, `read_group` says so.
        let size = first_group_bytes(&rest).unwrap_or(usize::MAX);
        groups.push(read_group(&rest.split_to(size.min(rest.len())))?);

        if rest.is_empty() {
            return Ok(groups);
        }
        if groups.len() == GROUP_TRANSACTIONS_MAX {
            return Err(format!(
                "a bundle has at most {GROUP_TRANSACTIONS_MAX} transactions"
            ));
        }
    }
}

fn first_group_bytes(body: &[u8]) -> Option<usize> {
    let length = u64::from_le_bytes(body.get(32..40)?.try_into().ok()?);
    usize::try_from(length).ok()?.checked_add(GROUP_FRAME_BYTES)
}

/// Checks that several groups form a bundle, and returns the sequence numbers of its transactions.
/// A single group is not a bundle, so it is not checked and the result is empty.
pub(super) fn sequences(groups: &[SignedGroup], bounds: &Bounds) -> Result<Vec<u64>, String> {
    let bad = |why: &str| format!("invalid bundle: {why}");
    let mut sequences = Vec::new();
    if groups.len() == 1 {
        return Ok(sequences);
    }

    for group in groups {
        if group.client != groups[0].client {
            return Err(bad("all of its transactions must be signed by one key"));
        }

        let transactions = group.transactions(bounds);
        let transactions = transactions.map_err(|why| bad(&why.to_string()))?;
        let [only] = transactions.as_slice() else {
            return Err(bad("each of its transactions must be signed alone"));
        };

        if sequences.contains(&only.sequence) {
            return Err(bad("two of its transactions have the same sequence number"));
        }
        sequences.push(only.sequence);
    }
    Ok(sequences)
}
