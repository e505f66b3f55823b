//! Handlers for the routes that prove several items at once: keys, events and pages of records.

use std::collections::BTreeMap;

use axum::{Extension, Json};
use bytes::Bytes;
use consortium_application::map::MapProof;
use consortium_application::queries::{Outline, Reveals, language};
use consortium_blocks::proof::Proof;
use consortium_blocks::{SignedGroup, WithChance};
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey, Signature};
use serde::Deserialize;

use super::access::{Need, Pass};
use super::current::{self, CurrentRead, WithAttestations};
use super::extract::{Ask, on, switch};
use super::slots::Caller;
use super::state::Member;
use crate::{
    BATCH_MAX, EventProof, PROOFS_KEYS_MAX, Problem, RECEIPTS_MAX, Records, RecordsQuery,
    StateProofs,
};

/// A proof of absence shows other entries' keys or their unsalted digests, so a caller could
/// collect those of the whole state.
pub(super) const ABSENCE: &str = "a proof that this key is absent";
pub(super) const OTHER_APPLICATION: &str = "a proof from this ledger's application";

/// The help for a closed key that a credential for a prefix has requested.
pub(super) const CLOSED_FOR_PREFIX: &str = "A credential for a prefix gets no proof of a closed \
    key, so a client needs the same value from f + 1 members (2 of 4) that have the book. \
    Otherwise use the scope read, or read one of those archives with --archive URL.";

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

    if is_limited {
        let root = proofs.header.state.unwrap_or_default();
        let check = |at: usize, map: &Bytes| check_for_prefix(&root, &keys[at], map);
        proofs.keep_while_ok(check)?;
    }

    Ok(Json(WithAttestations {
        fields: member.with_chance(proofs),
        attestations,
    }))
}

/// Checks that the proof `map` shows a value of `key` and nothing about any other key, so that a
/// caller with a prefix may have it.
pub(super) fn check_for_prefix(root: &Digest, key: &[u8], map: &Bytes) -> Result<(), Problem> {
    if let Ok(proof) = MapProof::from_bytes(map) {
        return match proof.verify(root, key) {
            Ok(Some(_)) => Ok(()),
            Ok(None) | Err(_) => Err(Problem::proof_withheld(ABSENCE)),
        };
    }

    match language().and_then(|language| language.verify(root, map).ok()) {
        Some(query) if query.shows_only_value => Ok(()),
        // Only a prefix that was closed before format 7 still has pages that are hashed whole.
        Some(query) if query.value.is_some() => {
            let message = "this key is closed, and its proof would show other keys";
            Err(Problem::closed(message.into()).with_help(CLOSED_FOR_PREFIX))
        }
        Some(_) | None => Err(Problem::proof_withheld(ABSENCE)),
    }
}

pub(super) async fn queries(
    member: Member,
    Extension(caller): Extension<Caller>,
    Extension(pass): Extension<Pass>,
    Ask(asked): Ask<QueriesQuery>,
) -> Result<Json<WithAttestations<WithChance<StateProofs>>>, Problem> {
    let read = CurrentRead::of(asked.current, asked.nonce, asked.relay)?;
    // Without a language, the host refuses every query.
    let is_query = |bytes: &Bytes| language().is_none_or(|language| language.is_query(bytes));
    let decode = |digits: &str| hex::decode(digits).ok().map(Bytes::from).filter(is_query);
    let queries: Option<Vec<Bytes>> = asked.queries.split(',').map(decode).collect();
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

/// Parses the query called `name`. A program without a language assumes that it reveals anything.
fn outline(name: &str, parameters: &BTreeMap<String, String>) -> Result<Outline, Problem> {
    let Some(language) = language() else {
        return Ok(Outline {
            reveals: Reveals::Anything,
            first_key: Bytes::new(),
        });
    };

    let outline = language.outline(name, parameters);
    outline.map_err(Problem::malformed)
}

/// Checks that a caller that may not read everything may run the query with `outline`.
fn check_query(pass: &Pass, outline: &Outline, parameters: &Parameters) -> Result<(), Problem> {
    match &outline.reveals {
        Reveals::Nothing => {}
        Reveals::Prefix(prefix) => pass.require_key(prefix)?,
        Reveals::Anything => pass.require(Need::Read)?,
    }

    // The proof can show the keys next to the result, and up to format 6 also their values.
    if parameters.certified {
        return Err(Problem::proof_withheld("the proof of this query"));
    }
    Ok(())
}

/// Returns one page of the application's query called `name`.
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

    let outline = outline(name, &parameters.others);
    if pass.limited().is_some() {
        check_query(&pass, &outline.clone()?, &parameters)?;
    }

    let attestations = current::wait(&member, caller, &pass, read).await?;
    let key = outline.map(|outline| outline.first_key).unwrap_or_default();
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
/// if there is one. A client needs it to confirm an absence from the map.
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
