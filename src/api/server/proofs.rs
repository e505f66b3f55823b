//! Handlers for the routes that prove several items at once: keys, events and pages of records.

use std::collections::BTreeMap;

use axum::{Extension, Json};
use bytes::Bytes;
use consortium_application::map::MapProof;
use consortium_blocks::proof::Proof;
use consortium_blocks::{SignedGroup, WithChance};
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey, Signature};
use consortium_records::Query;
use serde::Deserialize;

use super::access::{Need, Pass};
use super::current::{self, CurrentRead, WithAttestations};
use super::extract::{Ask, on, switch};
use super::slots::Caller;
use super::state::Member;
use crate::{
    BATCH_MAX, EventProof, PROOFS_KEYS_MAX, Problem, RECEIPTS_MAX, Records, RecordsQuery,
    StateProofs, first_key,
};

/// A proof of absence opens the entry at which the search for the key ends. It shows the unsalted
/// digests of that entry's key and value, so a caller could collect those of the whole state.
pub(super) const ABSENCE: &str = "a proof that this key is absent";
pub(super) const OTHER_APPLICATION: &str = "a proof from this ledger's application";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeysQuery {
    keys: String,
    #[serde(default = "on", deserialize_with = "switch")]
    views: bool,
    #[serde(default, deserialize_with = "switch")]
    current: bool,
    nonce: Option<Digest>,
    #[serde(default, deserialize_with = "switch")]
    relay: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct QueriesQuery {
    queries: String,
    #[serde(default = "on", deserialize_with = "switch")]
    views: bool,
    #[serde(default, deserialize_with = "switch")]
    current: bool,
    nonce: Option<Digest>,
    #[serde(default, deserialize_with = "switch")]
    relay: bool,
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
    #[serde(default = "on", deserialize_with = "switch")]
    views: bool,
    state: Option<u64>,
    #[serde(default, deserialize_with = "switch")]
    current: bool,
    nonce: Option<Digest>,
    #[serde(default, deserialize_with = "switch")]
    relay: bool,
    #[serde(flatten)]
    others: BTreeMap<String, String>,
}

pub(super) async fn keys(
    member: Member,
    Extension(caller): Extension<Caller>,
    Extension(pass): Extension<Pass>,
    Ask(query): Ask<KeysQuery>,
) -> Result<Json<WithAttestations<WithChance<StateProofs>>>, Problem> {
    let read = CurrentRead::of(query.current, query.nonce, query.relay)?;
    let keys = query.keys.split(',');
    let keys = keys.map(|key| hex::decode(key).map(Bytes::from));
    let keys = match keys.collect::<Result<Vec<_>, _>>() {
        Ok(keys) if keys.len() <= PROOFS_KEYS_MAX => keys,
        Ok(_) | Err(_) => {
            let message =
                format!("keys must be 1 to {PROOFS_KEYS_MAX} comma-separated keys in hex");
            return Err(Problem::malformed(message));
        }
    };

    let is_limited = pass.limited().is_some();
    if is_limited {
        for key in &keys {
            pass.require_key(key)?;
        }
        if !member.serves_prefix_tokens() {
            return Err(Problem::proof_withheld(OTHER_APPLICATION));
        }
    }

    let attestations = current::wait(&member, caller, &pass, read).await?;
    let proofs = member.host.proofs(keys.clone(), query.views);
    let first = keys.first().cloned().unwrap_or_default();
    let mut proofs = member.read_key(&first, proofs).await?;

    let root = proofs.header.state.unwrap_or_default();
    let is_present = |at: usize, map: &[u8]| {
        let proof = MapProof::from_bytes(map);
        proof.is_ok_and(|proof| matches!(proof.verify(&root, &keys[at]), Ok(Some(_))))
    };
    if is_limited && proofs.keep_while(is_present) == 0 {
        return Err(Problem::proof_withheld(ABSENCE));
    }

    Ok(Json(WithAttestations {
        fields: member.with_chance(proofs),
        attestations,
    }))
}

pub(super) async fn queries(
    member: Member,
    Extension(caller): Extension<Caller>,
    Extension(pass): Extension<Pass>,
    Ask(asked): Ask<QueriesQuery>,
) -> Result<Json<WithAttestations<WithChance<StateProofs>>>, Problem> {
    let read = CurrentRead::of(asked.current, asked.nonce, asked.relay)?;
    let decode = |digits: &str| Query::from_bytes(&hex::decode(digits).ok()?).ok();
    let queries: Option<Vec<Query>> = asked.queries.split(',').map(decode).collect();
    let Some(queries) = queries.filter(|queries| queries.len() <= BATCH_MAX) else {
        let message = format!("queries must be 1 to {BATCH_MAX} comma-separated queries in hex");
        return Err(Problem::malformed(message));
    };
    pass.charge(queries.len())?;

    let attestations = current::wait(&member, caller, &pass, read).await?;
    let proofs = member.host.queries(queries, asked.views);
    Ok(Json(WithAttestations {
        fields: member.with_chance(member.state.read(proofs).await?),
        attestations,
    }))
}

pub(super) async fn receipts(
    member: Member,
    Extension(pass): Extension<Pass>,
    Ask(query): Ask<SequencesQuery>,
) -> Result<Json<WithChance<EventProof>>, Problem> {
    let sequences = parse_sequences(&query.sequences).ok_or_else(|| {
        Problem::malformed(format!(
            "sequences must be 1 to {RECEIPTS_MAX} ascending numbers, for example 5-9,12"
        ))
    })?;
    let proof = member
        .state
        .read(member.host.event_proof(sequences))
        .await?;

    if let Some(scopes) = pass.limited() {
        let bounds = member.host.about().bounds;
        let is_visible = |bytes: &Bytes| {
            // Only the transactions are decoded, so the key and the signature do not matter.
            let group = SignedGroup {
                client: PublicKey(Digest::ZERO),
                bytes: bytes.clone(),
                signature: Signature([0; 64]),
            };
            let Ok(transactions) = group.transactions(&bounds) else {
                return false;
            };

            // A receipt contains only the digest of a result.
            transactions
                .iter()
                .all(|transaction| member.shows(scopes, &transaction.operation, false))
        };

        if !member.serves_prefix_tokens() || !proof.groups.iter().all(|group| is_visible(&group.0))
        {
            return Err(Problem::proof_withheld("the proof of these events"));
        }
    }

    Ok(Json(member.with_chance(proof)))
}

/// Checks that a caller that may not read everything may run the `records` query `name`.
fn check_query(pass: &Pass, name: &str, parameters: &Parameters) -> Result<(), Problem> {
    // The host uses the same parser, so both agree on the key whatever its encoding is.
    match Query::from_parameters(name, parameters.others.clone()) {
        Ok(
            Query::Get(key, _)
            | Query::History { key, .. }
            | Query::Rules(key, _)
            | Query::Confidential { key, .. }
            | Query::Provenance { key, .. },
        ) => pass.require_key(&key)?,
        Ok(Query::List(range, _) | Query::Diff(range, ..) | Query::Histories { range, .. }) => {
            pass.require_key(&range.prefix)?
        }
        // The host leaves out the spaces and agreements that the caller may not see.
        Ok(
            Query::Spaces(_)
            | Query::Agreement(_)
            | Query::AgreementTerms(_)
            | Query::Agreements { .. },
        ) => {}
        // These say nothing about any key or value.
        Ok(Query::ReadingKeys(_) | Query::Signatures(_)) => {}
        Ok(_) => pass.require(Need::Read)?,
        Err(why) => return Err(Problem::malformed(why.to_string())),
    }

    // The proof consists of whole pages of the B+ tree, with the neighbouring entries.
    if parameters.certified {
        return Err(Problem::proof_withheld("the proof of this query"));
    }
    Ok(())
}

/// Returns one page of the `records` query called `name`.
pub(super) async fn records(
    name: &'static str,
    member: Member,
    Extension(caller): Extension<Caller>,
    Extension(pass): Extension<Pass>,
    Ask(parameters): Ask<Parameters>,
) -> Result<Json<WithAttestations<WithChance<Records>>>, Problem> {
    let read = CurrentRead::of(parameters.current, parameters.nonce, parameters.relay)?;
    if parameters.current && parameters.state.is_some() {
        let message = "current=true reads the newest state, so it cannot be combined with state";
        return Err(Problem::malformed(message));
    }

    if pass.limited().is_some() {
        check_query(&pass, name, &parameters)?;
    }

    let attestations = current::wait(&member, caller, &pass, read).await?;
    let key = key_of(name, &parameters.others);
    let page = member.host.records(RecordsQuery {
        name,
        parameters: parameters.others,
        state: parameters.state.map(Height),
        is_certified: parameters.certified,
        with_views: parameters.views,
        scopes: pass.limited().cloned(),
    });

    let help = "Check the application in GET /v1/genesis and the height in GET /v1/status. \
                A number is read as a block height, so write a date as 2026-12-30.";
    match member.read_key(&key, page).await {
        Ok(page) => Ok(Json(WithAttestations {
            fields: member.with_chance(page),
            attestations,
        })),
        Err(problem) if problem.status == 422 => Err(problem.with_help(help)),
        Err(problem) => Err(problem),
    }
}

/// Returns the field `map` of the proof that `/v1/record` gives for `key` in the state at `height`,
/// if there is one. A client needs it to confirm an absence. It shows the neighbouring entries.
pub(super) async fn record_map(member: &Member, key: &[u8], height: Height) -> Option<String> {
    let page = member.host.records(RecordsQuery {
        name: "record",
        parameters: BTreeMap::from([
            ("key".into(), hex::encode(key)),
            ("encoding".into(), "hex".into()),
        ]),
        state: Some(height),
        is_certified: true,
        with_views: false,
        scopes: None,
    });

    match member.state.read(page).await.ok()?.proof? {
        Proof::State(proof) => Some(hex::encode(&proof.map)),
        Proof::Transaction(_) => None,
    }
}

/// Returns the key at which the query `name` starts to read entries, or an empty one.
fn key_of(name: &str, parameters: &BTreeMap<String, String>) -> Bytes {
    if name == "book" {
        let prefix = parameters
            .get("prefix")
            .and_then(|text| hex::decode(text).ok());
        return prefix.unwrap_or_default().into();
    }

    match Query::from_parameters(name, parameters.clone()) {
        Ok(query) => first_key(&query).cloned().unwrap_or_default(),
        Err(_) => Bytes::new(),
    }
}

/// Expands ascending, inclusive ranges such as `5-9,12`.
fn parse_sequences(text: &str) -> Option<Vec<u64>> {
    let mut sequences: Vec<u64> = Vec::new();
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let first: u64 = first.parse().ok()?;
        let last: u64 = last.parse().ok()?;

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
