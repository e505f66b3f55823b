//! Computes a page of a query's result from its proof.

use bytes::Bytes;
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_engine_client::unstable::unproved;
use consortium_records::{Answer, Query, Range, check_answer};

use crate::{ClientError, TrustRoot};

/// One page of a query's result, with the proof that it was computed from.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The query that this page answers.
    pub query: Query,
    /// The items, and the start of the next page.
    pub answer: Answer,
    /// The height of the certified state that was read.
    pub height: Height,
    /// The time of the block at that height, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The sequence number of the first event after the state that was read. To keep a listing up
    /// to date, follow the events from the first page's `sequence`.
    pub sequence: u64,
    /// The proof, which anyone who has the genesis file can verify offline, unless
    /// [short proofs](TrustRoot::with_short_proofs) were asked for.
    pub proof: Proof,
}

impl Page {
    /// Computes the page that `proof` proves. The certificate is verified only if `rules` has a
    /// genesis file.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unproved`] if the proof is invalid or is not the proof of a query.
    pub fn of(proof: Proof, rules: &TrustRoot) -> Result<Self, ClientError> {
        let state = match &proof {
            Proof::State(state) if state.key.is_empty() => state,
            Proof::State(_) | Proof::Transaction(_) => {
                return Err(unproved("the response is not the proof of a query"));
            }
        };

        let header = &state.header;
        let root = if rules.is_checked() {
            rules.anchor_root(state)?
        } else {
            header.state.unwrap_or_default()
        };
        let (query, answer) = answer_at(&root, &state.map, header.height)?;

        Ok(Self {
            query,
            answer,
            height: header.height,
            time_us: header.timestamp_us,
            sequence: header.receipts.size,
            proof,
        })
    }
}

/// Computes a query and its answer from `proof`, for the state that has `root` at `height`.
pub(super) fn answer_at(
    root: &Digest,
    proof: &Bytes,
    height: Height,
) -> Result<(Query, Answer), ClientError> {
    let (query, answer) = check_answer(root, proof).map_err(unproved)?;
    if query.height() > Some(height.0) {
        return Err(unproved(
            "the query's height is above the proved state's height",
        ));
    }
    Ok((query, answer))
}

/// Returns the key of a query that is about a single key.
pub(crate) fn key_of(query: &Query) -> Option<&Bytes> {
    let (Query::Get(key, _) | Query::History { key, .. } | Query::Provenance { key, .. }) = query
    else {
        return None;
    };
    Some(key)
}

/// Returns the range of a query that lists entries.
pub(crate) fn range_of(query: &Query) -> Option<&Range> {
    let (Query::List(range, _) | Query::Diff(range, ..) | Query::Histories { range, .. }) = query
    else {
        return None;
    };
    Some(range)
}
