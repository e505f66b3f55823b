//! Handlers for the basic read routes, such as status, blocks, values, health checks and metrics.
//!
//! Each handler passes its request to the member, and responds with 504 if that takes too long.

use std::time::Duration;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use consortium_blocks::WithChance;
use consortium_committee::{Height, ViewId};
use consortium_crypto::PublicKey;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::clocks::Now;
use super::data::{
    Encoding, Faults, Membership, PAGE_TRANSACTIONS_MAX, PAGE_VIEWS_MAX, Page, ReadyCheck,
    Transaction, Value, Views,
};
use super::detailed::DetailedBlock;
use super::extract::{Ask, Named, switch};
use super::host::Answer;
use super::problem::{Problem, respond};
use super::routes::Door;

/// The OpenAPI description of the API. A test compares it with the routes.
const OPENAPI: &str = include_str!("openapi.json");
/// The content type of the OpenMetrics text format.
const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT_TYPE: &str = "text/plain; charset=utf-8";

/// How long a read waits for the member to catch up. This avoids errors from a member that is only
/// slightly behind, for example just after it has started.
const LEVEL_WAIT: Duration = Duration::from_millis(500);
/// How often a waiting read checks whether the member has caught up.
const LEVEL_PAUSE: Duration = Duration::from_millis(20);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoQuery {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PageQuery {
    #[serde(default)]
    pub(super) first: u32,
    pub(super) limit: Option<u32>,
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
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ValueQuery {
    /// The key to read. Clients use this parameter if the key cannot be written in a URL path.
    key: Option<String>,
    #[serde(default, deserialize_with = "switch")]
    certified: bool,
    #[serde(default)]
    encoding: Encoding,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReadyQuery {
    #[serde(default, deserialize_with = "switch")]
    verbose: bool,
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
}

/// The response to `/readyz?verbose`.
#[derive(Serialize)]
struct Readiness<'a> {
    ready: bool,
    checks: &'a [ReadyCheck],
    #[serde(flatten)]
    problem: Option<&'a Problem>,
}

/// Awaits `answer`, and fails with a timeout error if it takes longer than `limit`.
pub(super) async fn within<T>(limit: Duration, answer: Answer<'_, T>) -> Result<T, Problem> {
    match timeout(limit, answer).await {
        Ok(answer) => Ok(answer?),
        Err(_) => Err(Problem::timed_out(limit.as_millis())),
    }
}

pub(super) async fn status(
    State(door): State<Door>,
    Ask(NoQuery {}): Ask<NoQuery>,
) -> Result<Json<WithChance<Now>>, Problem> {
    let status = within(door.limits.read, door.host.status()).await?;
    Ok(Json(door.with_chance(Now {
        status,
        clocks: door.host.clocks(),
        warnings: door.host.warnings(),
    })))
}

pub(super) async fn block(
    State(door): State<Door>,
    Named(height): Named<u64>,
    Ask(query): Ask<PageQuery>,
) -> Result<Json<WithChance<DetailedBlock>>, Problem> {
    let limit = query.limit.unwrap_or(PAGE_TRANSACTIONS_MAX);
    if limit > PAGE_TRANSACTIONS_MAX {
        let message = format!("limit must be at most {PAGE_TRANSACTIONS_MAX}");
        return Err(Problem::malformed(message));
    }
    let first = query.first;
    let block = door
        .host
        .detailed_block(Height(height), Page { first, limit });
    let block = within(door.limits.read, block).await?;
    Ok(Json(door.with_chance(block)))
}

pub(super) async fn transaction(
    State(door): State<Door>,
    Named((client, sequence)): Named<(String, u64)>,
    Ask(query): Ask<ProofQuery>,
) -> Result<Json<WithChance<Transaction>>, Problem> {
    let client: PublicKey = client
        .parse()
        .map_err(|why| Problem::malformed(format!("client: {why}")))?;
    let ask = || {
        let found = door.host.transaction(client, sequence, query.proof);
        within(door.limits.read, found)
    };
    let was_behind = door.host.behind().is_some();
    let mut found = ask().await;
    if was_behind && matches!(&found, Err(problem) if problem.status == 404) {
        // Catch up before responding with 404, because the transaction may be in a block that this
        // member lacks. If the member wrongly responded with 404, the client might submit the
        // operation as a new transaction, and the operation would execute twice.
        level(&door).await?;
        found = ask().await;
    }
    Ok(Json(door.with_chance(found?)))
}

pub(super) async fn value_of_path(
    State(door): State<Door>,
    Named(key): Named<String>,
    Ask(query): Ask<ValueQuery>,
) -> Result<Response, Problem> {
    match query.key {
        Some(_) => Err(Problem::malformed(
            "give the key in the path or in the query, but not in both",
        )),
        None => value(&door, &key, &query).await,
    }
}

pub(super) async fn value_of_query(
    State(door): State<Door>,
    Ask(query): Ask<ValueQuery>,
) -> Result<Response, Problem> {
    match &query.key {
        Some(key) => value(&door, key, &query).await,
        None => Err(Problem::malformed(
            "the key is missing; use /v1/kv/KEY or /v1/kv?key=KEY",
        )),
    }
}

async fn value(door: &Door, key: &str, query: &ValueQuery) -> Result<Response, Problem> {
    let key = query.encoding.read(key);
    let key = key.ok_or_else(|| Problem::malformed("the key is not valid hex"))?;
    if !query.certified {
        level(door).await?;
    }
    let value = door.host.value(Bytes::from(key), query.certified);
    let value = within(door.limits.read, value).await?;
    if value.value.is_some() {
        return Ok(Json(door.with_chance(value)).into_response());
    }
    let help = "The key was never written, or it was deleted.";
    let problem = Problem::new(404, "absent", "this key is absent", help);
    let absent = Absent {
        problem: &problem,
        value: &value,
    };
    Ok(respond(&problem, &door.with_chance(absent)))
}

/// Waits briefly for the member to catch up with the others. If it does not, fails with 503 so that
/// the client asks another member instead of reading stale state.
pub(super) async fn level(door: &Door) -> Result<(), Problem> {
    let since = Instant::now();
    while let Some(why) = door.host.behind() {
        if since.elapsed() >= LEVEL_WAIT {
            return Err(behind(&why));
        }
        sleep(LEVEL_PAUSE).await;
    }
    Ok(())
}

fn behind(why: &str) -> Problem {
    let help = "Ask another member, or retry later. GET /readyz?verbose shows the reason. To read \
                a key from this member's last certified state instead, add certified=true.";
    let message = format!("this member may be behind the others: {why}");
    Problem::new(503, "behind", message, help).retry_after(1_000)
}

pub(super) async fn membership(
    State(door): State<Door>,
    Ask(query): Ask<MembershipQuery>,
) -> Result<Json<Membership>, Problem> {
    let membership = door.host.membership(query.history);
    Ok(Json(within(door.limits.read, membership).await?))
}

pub(super) async fn views(
    State(door): State<Door>,
    Ask(query): Ask<ViewsQuery>,
) -> Result<Json<Views>, Problem> {
    let limit = query.limit.unwrap_or(PAGE_VIEWS_MAX);
    if limit == 0 || limit > PAGE_VIEWS_MAX {
        let message = format!("limit must be between 1 and {PAGE_VIEWS_MAX}");
        return Err(Problem::malformed(message));
    }
    let views = door.host.views(ViewId(query.from.unwrap_or(1)), limit);
    Ok(Json(within(door.limits.read, views).await?))
}

pub(super) async fn faults(
    State(door): State<Door>,
    Ask(query): Ask<PageQuery>,
) -> Result<Json<Faults>, Problem> {
    let limit = query.limit.unwrap_or(PAGE_TRANSACTIONS_MAX);
    let first = query.first;
    let faults = door.host.faults(Page { first, limit });
    Ok(Json(within(door.limits.read, faults).await?))
}

pub(super) async fn openapi() -> Response {
    ([(CONTENT_TYPE, "application/json")], OPENAPI).into_response()
}

pub(super) async fn live() -> Response {
    ([(CONTENT_TYPE, TEXT_TYPE)], "ok\n").into_response()
}

pub(super) async fn ready(
    State(door): State<Door>,
    Ask(query): Ask<ReadyQuery>,
) -> Result<Response, Problem> {
    let checks = within(door.limits.read, door.host.ready()).await?;
    Ok(readiness(&checks, &query))
}

/// Builds the response to `/readyz` from `checks`.
pub(super) fn readiness(checks: &[ReadyCheck], query: &ReadyQuery) -> Response {
    let failed: Vec<_> = checks.iter().filter(|check| !check.ok).collect();
    let ready = failed.is_empty();
    if ready && !query.verbose {
        return ([(CONTENT_TYPE, TEXT_TYPE)], "ok\n").into_response();
    }
    let names: Vec<_> = failed.iter().map(|check| check.name.as_str()).collect();
    let message = format!("not ready: {}", names.join(", "));
    let help = "Retry later, or check GET /readyz?verbose and the member's log output.";
    let problem = Problem::new(503, "not_ready", message, help).retry_after(1_000);
    let readiness = |problem| Readiness {
        ready,
        checks,
        problem,
    };
    match (ready, query.verbose) {
        (true, _) => Json(readiness(None)).into_response(),
        (false, true) => respond(&problem, &readiness(Some(&problem))),
        (false, false) => problem.into_response(),
    }
}

pub(super) async fn metrics(State(door): State<Door>) -> Response {
    metrics_text(door.host.metrics())
}

/// Builds the response to `/metrics`.
pub(super) fn metrics_text(text: String) -> Response {
    ([(CONTENT_TYPE, METRICS_TYPE)], text).into_response()
}

pub(super) async fn unknown_path(request: Request) -> Problem {
    Problem::unknown_path(request.uri().path())
}

pub(super) async fn unknown_method(request: Request) -> Problem {
    Problem::unknown_method(request.method().as_str(), request.uri().path())
}
