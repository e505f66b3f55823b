//! Handlers for the routes that prove several items at once: keys, events and pages of records.

use std::collections::BTreeMap;

use axum::Json;
use bytes::Bytes;
use consortium_blocks::WithChance;
use consortium_committee::Height;
use serde::Deserialize;

use super::extract::{Ask, switch};
use super::state::Member;
use crate::{
    EventProof, PROOFS_KEYS_MAX, Problem, RECEIPTS_MAX, Records, RecordsQuery, StateProofs,
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeysQuery {
    keys: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SequencesQuery {
    sequences: String,
}

#[derive(Deserialize)]
pub(super) struct Parameters {
    #[serde(default, deserialize_with = "switch")]
    certified: bool,
    state: Option<u64>,
    #[serde(flatten)]
    others: BTreeMap<String, String>,
}

pub(super) async fn keys(
    member: Member,
    Ask(query): Ask<KeysQuery>,
) -> Result<Json<WithChance<StateProofs>>, Problem> {
    let keys = query.keys.split(',');
    let keys = keys.map(|key| hex::decode(key).map(Bytes::from));
    let keys = keys.collect::<Result<Vec<_>, _>>().ok();
    let keys = keys.filter(|keys| keys.len() <= PROOFS_KEYS_MAX);
    let keys = keys.ok_or_else(|| {
        let message = format!("keys must be 1 to {PROOFS_KEYS_MAX} comma-separated keys in hex");
        Problem::malformed(message)
    })?;
    member.read_with_chance(member.host.proofs(keys)).await
}

pub(super) async fn receipts(
    member: Member,
    Ask(query): Ask<SequencesQuery>,
) -> Result<Json<WithChance<EventProof>>, Problem> {
    let sequences = parse_sequences(&query.sequences).ok_or_else(|| {
        Problem::malformed(format!(
            "sequences must be 1 to {RECEIPTS_MAX} ascending numbers, for example 5-9,12"
        ))
    })?;
    let proof = member.host.event_proof(sequences);
    member.read_with_chance(proof).await
}

/// Returns one page of the `records` query called `name`.
pub(super) async fn records(
    name: &'static str,
    member: Member,
    Ask(parameters): Ask<Parameters>,
) -> Result<Json<WithChance<Records>>, Problem> {
    if !parameters.certified && parameters.state.is_none() {
        member.catch_up().await?;
    }
    let page = member.host.records(RecordsQuery {
        name,
        parameters: parameters.others,
        state: parameters.state.map(Height),
        is_certified: parameters.certified,
    });
    let help = "Check the application in GET /v1/genesis and the height in GET /v1/status.";
    let page = member.read_with_chance(page).await;
    page.map_err(|problem| match problem.status {
        422 => problem.with_help(help),
        _ => problem,
    })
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
