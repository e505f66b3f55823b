//! `GET /v1/receipts`: proves that a batch of events is in the receipt log, the Merkle tree of all
//! executed transactions.
//!
//! An event stream carries no proofs, because it sends an event before the event's block is
//! certified. A client therefore collects events from the stream and requests one proof for all of
//! them here. The events then share one certificate and most of a Merkle path.

use axum::Json;
use axum::extract::State;
use bytes::Bytes;
use consortium_blocks::{Header, WithChance};
use consortium_committee::Certificate;
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

use super::extract::Ask;
use super::problem::Problem;
use super::proofs::Hex;
use super::reads::within;
use super::routes::Door;

/// The maximum number of events that one request may ask to have proved.
#[doc(hidden)]
pub const RECEIPTS_MAX: usize = 1024;

/// A Merkle proof that links events to a certified header. It proves the first requested event and
/// possibly more, in order. The events at the end of the request may be left out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EventProof {
    /// Consecutive block headers, ending with the certified header. The list starts with the parent
    /// of the block that contains the first event, unless that parent was pruned.
    pub headers: Vec<Header>,
    /// The certificate of the last header.
    pub certificate: Certificate,
    /// The encoded receipts, by ascending sequence.
    #[doc(hidden)]
    pub receipts: Vec<Hex>,
    /// One Merkle path that proves all the receipts. See
    /// [`verify_several`](consortium_blocks::receipts::verify_several).
    pub path: Vec<Digest>,
    /// The signed transactions that the receipts refer to, as their clients encoded them. They
    /// contain the operations.
    #[doc(hidden)]
    pub groups: Vec<Hex>,
}

impl EventProof {
    /// Assembles a proof from encoded receipts and from the signed transactions that they refer to.
    pub fn new(
        headers: Vec<Header>,
        certificate: Certificate,
        receipts: impl IntoIterator<Item = Bytes>,
        path: Vec<Digest>,
        groups: impl IntoIterator<Item = Bytes>,
    ) -> Self {
        Self {
            headers,
            certificate,
            receipts: receipts.into_iter().map(Hex).collect(),
            path,
            groups: groups.into_iter().map(Hex).collect(),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SequencesQuery {
    sequences: String,
}

pub(super) async fn receipts(
    State(door): State<Door>,
    Ask(query): Ask<SequencesQuery>,
) -> Result<Json<WithChance<EventProof>>, Problem> {
    let sequences = parse_sequences(&query.sequences).ok_or_else(|| {
        Problem::malformed(format!(
            "sequences must be 1 to {RECEIPTS_MAX} ascending numbers, for example 5-9,12"
        ))
    })?;
    let proof = within(door.limits.read, door.host.event_proof(sequences)).await?;
    Ok(Json(door.with_chance(proof)))
}

/// Expands ascending, inclusive ranges such as `5-9,12`.
fn parse_sequences(text: &str) -> Option<Vec<u64>> {
    let mut sequences: Vec<u64> = Vec::new();
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
        let room = (RECEIPTS_MAX - sequences.len()) as u64;
        if last.checked_sub(first)? >= room || sequences.last() >= Some(&first) {
            return None;
        }
        sequences.extend(first..=last);
    }
    Some(sequences)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_must_ascend_and_are_bounded() {
        assert_eq!(parse_sequences("0"), Some(vec![0]));
        assert_eq!(parse_sequences("5-7,12"), Some(vec![5, 6, 7, 12]));
        assert_eq!(parse_sequences("1-1024").map(|all| all.len()), Some(1024));
        let huge = "0-18446744073709551615";
        for wrong in [
            "",
            "a",
            "7-5",
            "5,5",
            "5-9,8",
            "0-1024",
            "1-1024,2000",
            huge,
        ] {
            assert_eq!(parse_sequences(wrong), None, "{wrong}");
        }
    }
}
