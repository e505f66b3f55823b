//! Handlers for the basic read routes, such as blocks, values and members.
//!
//! Each handler passes its request to the member, and responds with 504 if that takes too long.

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use bytes::Bytes;
use consortium_application::map::MapProof;
use consortium_blocks::WithChance;
use consortium_blocks::proof::Proof;
use consortium_committee::{Height, ViewId};
use consortium_crypto::{Digest, PublicKey};
use serde::{Deserialize, Serialize};

use super::access::{Need, Pass};
use super::current::{self, CurrentRead, WithAttestations};
use super::errors::respond;
use super::extract::{Ask, Named, NoQuery, on, parameter, read_body, switch};
use super::host::Proving;
use super::proofs::{ABSENCE, CLOSED_FOR_PREFIX, OTHER_APPLICATION, check_for_prefix, record_map};
use super::rejected::respond_with_result;
use super::slots::Caller;
use super::state::Member;
use crate::{
    Block, Checkpoints, Encoding, Faults, Membership, PAGE_SEGMENTS_MAX, PAGE_TRANSACTIONS_MAX,
    PAGE_VIEWS_MAX, Page, Problem, ProblemCode, Signers, Snapshot, Value, Views,
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PageQuery {
    #[serde(default)]
    first: u32,
    limit: Option<u32>,
}

impl PageQuery {
    /// Returns the requested page, which has `limit_max` items unless the request asks for fewer.
    fn page(&self, limit_max: u32) -> Result<Page, Problem> {
        let limit = self.limit.unwrap_or(limit_max);
        if limit > limit_max {
            let message = format!("limit must be at most {limit_max}");
            return Err(Problem::malformed(message));
        }

        let first = self.first;
        Ok(Page { first, limit })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ViewsQuery {
    from: Option<u64>,
    limit: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProofQuery {
    #[serde(default, deserialize_with = "switch")]
    proof: bool,
    #[serde(default = "on", deserialize_with = "switch")]
    views: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ValueQuery {
    /// The key to read. Clients use this parameter if the key cannot be written in a URL path.
    key: Option<String>,
    #[serde(default, deserialize_with = "switch")]
    certified: bool,
    #[serde(default = "on", deserialize_with = "switch")]
    views: bool,
    #[serde(default)]
    encoding: Encoding,
    #[serde(default, deserialize_with = "switch")]
    current: bool,
    nonce: Option<Digest>,
    #[serde(default, deserialize_with = "switch")]
    relay: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MembershipQuery {
    #[serde(default, deserialize_with = "switch")]
    history: bool,
}

/// The response for a key that does not exist. It is a 404 error, but it also has the fields of a
/// value so that it can carry a proof of absence.
#[derive(Serialize)]
struct Absent<'a> {
    #[serde(flatten)]
    problem: &'a Problem,
    #[serde(flatten)]
    value: &'a Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    record_map: Option<String>,
}

pub(super) async fn block(
    member: Member,
    Extension(pass): Extension<Pass>,
    Named(height): Named<u64>,
    Ask(query): Ask<PageQuery>,
) -> Result<Json<WithChance<Block>>, Problem> {
    let page = query.page(PAGE_TRANSACTIONS_MAX)?;
    // With `limit=0`, the response is only the header.
    if page.limit > 0 {
        pass.require(Need::Read)?;
    }

    let block = member.host.block(Height(height), page);
    member.read_with_chance(block).await
}

pub(super) async fn transaction(
    member: Member,
    Extension(pass): Extension<Pass>,
    Named((client, sequence)): Named<(String, u64)>,
    Ask(query): Ask<ProofQuery>,
) -> Result<Response, Problem> {
    let client: PublicKey = parameter("client", &client)?;

    // Only the proof contains the operation, which decides whether a limited caller may see it.
    let needs_operation = pass.limited().is_some() && !pass.has_submitted(client, sequence);
    let with_proof = query.proof || needs_operation;
    let ask = |with_proof| {
        let proving = Proving::of(with_proof, query.proof && query.views);
        let found = member.host.transaction(client, sequence, proving);
        member.state.read(found)
    };

    let found = ask(with_proof).await;

    // A proof is not found until the transaction is durable. To a caller that asked for no proof,
    // 404 would wrongly mean that the transaction has not executed.
    if needs_operation && !query.proof && matches!(&found, Err(problem) if problem.status == 404) {
        ask(false).await?;
        return Err(Problem::not_certified_yet());
    }

    let found = found?;
    if with_proof {
        let needed = "the scope read, or read:PREFIX for all keys that were signed together with \
                      this transaction";
        pass.require_that(may_see_group(&member, &pass, found.proof.as_ref()), needed)?;
    }

    // The proof of a rejection is what its caller has asked for, and verifying it gives the result.
    if query.proof {
        return Ok(Json(member.with_chance(found)).into_response());
    }
    Ok(respond_with_result(&member, found.submitted))
}

/// Returns whether the caller has submitted or may read every transaction in `proof`.
fn may_see_group(member: &Member, pass: &Pass, proof: Option<&Proof>) -> bool {
    let Some(scopes) = pass.limited() else {
        return true;
    };
    let Some(Proof::Transaction(proof)) = proof else {
        return false;
    };
    if pass.has_submitted_group(&member.host.about().chain, &proof.group) {
        return true;
    }

    let Ok(transactions) = proof.group.transactions(&member.host.about().bounds) else {
        return false;
    };
    transactions.iter().all(|transaction| {
        member.shows(scopes, &transaction.operation, proof.outcome.code != 0)
            || pass.has_submitted(proof.group.client, transaction.sequence)
    })
}

pub(super) async fn value_of_path(
    member: Member,
    Extension(caller): Extension<Caller>,
    Extension(pass): Extension<Pass>,
    Named(key): Named<String>,
    Ask(query): Ask<ValueQuery>,
) -> Result<Response, Problem> {
    match query.key {
        Some(_) => Err(Problem::malformed(
            "give the key in the path or in the query, but not in both",
        )),
        None => value(&member, caller, &pass, &key, &query).await,
    }
}

pub(super) async fn value_of_query(
    member: Member,
    Extension(caller): Extension<Caller>,
    Extension(pass): Extension<Pass>,
    Ask(query): Ask<ValueQuery>,
) -> Result<Response, Problem> {
    match &query.key {
        Some(key) => value(&member, caller, &pass, key, &query).await,
        None => Err(Problem::malformed(
            "the key is missing; use /v1/kv/KEY or /v1/kv?key=KEY",
        )),
    }
}

async fn value(
    member: &Member,
    caller: Caller,
    pass: &Pass,
    key: &str,
    query: &ValueQuery,
) -> Result<Response, Problem> {
    let read = CurrentRead::of(query.current, query.nonce, query.relay)?;
    let key = query.encoding.read(key).map(Bytes::from);
    let key = key.ok_or_else(|| Problem::malformed("the key is not valid hex"))?;
    pass.require_key(&key)?;
    let is_limited_proof = query.certified && pass.limited().is_some();
    if is_limited_proof && !member.serves_prefix_tokens() {
        return Err(Problem::proof_withheld(OTHER_APPLICATION));
    }

    let attestations = current::wait(member, caller, pass, read).await?;
    let proving = Proving::of(query.certified, query.views);
    let value = member.host.value(key.clone(), proving);
    let value = match member.read_key(&key, value).await {
        Err(problem) if problem.code == ProblemCode::Closed && pass.limited().is_some() => {
            return Err(problem.with_help(CLOSED_FOR_PREFIX));
        }
        value => value?,
    };
    let proof = match &value.proof {
        Some(Proof::State(proof)) => Some(proof),
        Some(Proof::Transaction(_)) | None => None,
    };

    if value.value.is_some() {
        if is_limited_proof && let Some(proof) = proof {
            check_for_prefix(&proof.header.state.unwrap_or_default(), &key, &proof.map)?;
        }
        let found = WithAttestations {
            fields: member.with_chance(value),
            attestations,
        };
        return Ok(Json(found).into_response());
    }

    if is_limited_proof {
        return Err(Problem::proof_withheld(ABSENCE));
    }
    let is_from_map = proof.is_some_and(|proof| MapProof::from_bytes(&proof.map).is_ok());
    let record_map = if is_from_map && query.nonce.is_some() {
        record_map(member, &key, value.height).await
    } else {
        None
    };

    let help = "The key was never written, or it was deleted.";
    let problem = Problem::new(404, ProblemCode::Absent, "this key is absent", help);
    let absent = Absent {
        problem: &problem,
        value: &value,
        record_map,
    };
    let absent = WithAttestations {
        fields: member.with_chance(absent),
        attestations,
    };
    Ok(respond(&problem, &absent))
}

pub(super) async fn membership(
    member: Member,
    Ask(query): Ask<MembershipQuery>,
) -> Result<Json<Membership>, Problem> {
    member
        .read_json(member.host.membership(query.history))
        .await
}

pub(super) async fn ballots(
    member: Member,
    Ask(query): Ask<MembershipQuery>,
) -> Result<Json<crate::Ballots>, Problem> {
    member.read_json(member.host.ballots(query.history)).await
}

pub(super) async fn views(
    member: Member,
    Ask(query): Ask<ViewsQuery>,
) -> Result<Json<Views>, Problem> {
    let limit = query.limit.unwrap_or(PAGE_VIEWS_MAX);
    if limit == 0 || limit > PAGE_VIEWS_MAX {
        let message = format!("limit must be between 1 and {PAGE_VIEWS_MAX}");
        return Err(Problem::malformed(message));
    }

    let views = member.host.views(ViewId(query.from.unwrap_or(1)), limit);
    member.read_json(views).await
}

pub(super) async fn faults(
    member: Member,
    Ask(query): Ask<PageQuery>,
) -> Result<Json<Faults>, Problem> {
    let limit = query.limit.unwrap_or(PAGE_TRANSACTIONS_MAX);
    let first = query.first;
    member
        .read_json(member.host.faults(Page { first, limit }))
        .await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SignersQuery {
    keys: Option<String>,
    names: Option<String>,
}

pub(super) async fn signers(
    member: Member,
    Ask(query): Ask<SignersQuery>,
) -> Result<Json<Signers>, Problem> {
    for key in query.keys.iter().flat_map(|keys| keys.split(',')) {
        parameter::<PublicKey>("keys", key)?;
    }

    let lists = query.keys.iter().chain(&query.names);
    let wanted = Vec::from_iter(lists.flat_map(|list| list.split(',')).map(str::to_owned));
    let among = (!wanted.is_empty()).then_some(wanted);
    member.read_json(member.host.signers(among)).await
}

pub(super) async fn former_keys(
    member: Member,
    Named(client): Named<String>,
    _: Ask<NoQuery>,
) -> Result<Json<crate::FormerKeys>, Problem> {
    let client: PublicKey = parameter("client", &client)?;
    member.read_json(member.host.former_keys(client)).await
}

pub(super) async fn used_ids(
    member: Member,
    Extension(pass): Extension<Pass>,
    _: Ask<NoQuery>,
    request: Request,
) -> Result<Json<Vec<bool>>, Problem> {
    /// The room for one entry, which has a key in hex and a number.
    const ENTRY_BYTES: usize = 128;
    const COUNT_MAX: usize = crate::IdOfKey::COUNT_MAX;

    let body = read_body(&member.state, &pass, request, COUNT_MAX * ENTRY_BYTES).await?;
    let ids: Vec<crate::IdOfKey> = consortium_blocks::json::parse(&body)
        .map_err(|why| Problem::malformed(format!("not a list of ids: {why}")))?;
    if ids.len() > COUNT_MAX {
        let message = format!("a request has at most {COUNT_MAX} ids");
        return Err(Problem::malformed(message));
    }

    member.read_json(member.host.used_ids(ids)).await
}

pub(super) async fn upgrade(
    member: Member,
    _: Ask<NoQuery>,
) -> Result<Json<crate::UpgradeStatus>, Problem> {
    member.read_json(member.host.upgrade()).await
}

pub(super) async fn usage(member: Member, _: Ask<NoQuery>) -> Json<crate::Usage> {
    Json(member.host.usage())
}

pub(super) async fn replication(
    member: Member,
    _: Ask<NoQuery>,
) -> Result<Json<crate::Replication>, Problem> {
    member.read_json(member.host.replication()).await
}

pub(super) async fn checkpoints(
    member: Member,
    _: Ask<NoQuery>,
) -> Result<Json<Checkpoints>, Problem> {
    member.read_json(member.host.checkpoints()).await
}

pub(super) async fn checkpoint(
    member: Member,
    Named(height): Named<u64>,
    Ask(query): Ask<PageQuery>,
) -> Result<Json<Snapshot>, Problem> {
    let page = query.page(PAGE_SEGMENTS_MAX)?;
    let snapshot = member.host.checkpoint(Height(height), page);
    member.read_json(snapshot).await
}
