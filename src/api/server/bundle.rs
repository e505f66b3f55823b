//! Reads a *bundle*: several transactions in one request, each with a signature of its own.
//!
//! The proof of a transaction contains everything that was signed together with it. A bundle lets a
//! client share the request and the response's proof between unrelated writes, without those writes
//! appearing in each other's proofs. It exists only in the request, so the ledger never sees it.

use bytes::Bytes;
use consortium_blocks::{Bounds, GROUP_TRANSACTIONS_MAX, SignedGroup};

use super::extract::{GROUP_FRAME_BYTES, read_group};
use crate::Problem;

/// The most transactions of all bundles that a member works on at once. Further bundles wait, so
/// that most of the queue for verifying signatures remains free for other submissions.
pub(super) const BUNDLED_MAX: usize = 8 * GROUP_TRANSACTIONS_MAX;

/// Splits a body into the signed groups that follow each other in it. There is at least one.
pub(super) fn read_groups(body: &Bytes) -> Result<Vec<SignedGroup>, Problem> {
    let (mut rest, mut groups) = (body.clone(), Vec::new());
    loop {
        // If the length is wrong, `read_group` says so.
        let size = first_group_bytes(&rest).unwrap_or(usize::MAX);
        groups.push(read_group(&rest.split_to(size.min(rest.len())))?);
        if rest.is_empty() {
            return Ok(groups);
        }
        if groups.len() == GROUP_TRANSACTIONS_MAX {
            let message = format!("a bundle has at most {GROUP_TRANSACTIONS_MAX} transactions");
            return Err(Problem::malformed(message));
        }
    }
}

fn first_group_bytes(body: &[u8]) -> Option<usize> {
    let length = u64::from_le_bytes(body.get(32..40)?.try_into().ok()?);
    usize::try_from(length).ok()?.checked_add(GROUP_FRAME_BYTES)
}

/// Checks that several groups form a bundle, and returns the sequence numbers of its transactions.
/// A single group is no bundle, so it is not checked and has none.
pub(super) fn sequences(groups: &[SignedGroup], bounds: &Bounds) -> Result<Vec<u64>, Problem> {
    let bad = |why: &str| Problem::malformed(format!("invalid bundle: {why}"));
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
