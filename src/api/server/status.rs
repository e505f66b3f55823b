//! Handlers for the status, health and metrics routes. Most work while the member starts.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use consortium_blocks::{WithChance, time};
use serde::{Deserialize, Serialize};

use super::access::{Need, Pass};
use super::errors::respond;
use super::extract::{Ask, NoQuery, switch};
use super::state::{AppState, Member, Phase};
use crate::{Clocks, Finding, Health, Problem, ProblemCode, ReadyCheck, Status};

/// The content type of the OpenMetrics text format.
const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The response of a health check that passes. It is sent as plain text.
const OK: &str = "ok\n";

/// The status of a running member.
#[derive(Serialize)]
struct FullStatus {
    #[serde(flatten)]
    status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    clocks: Option<Clocks>,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_block_time: Option<String>,
    /// Problems that the operator should fix, even if the member still takes part in consensus.
    warnings: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReadyQuery {
    #[serde(default, deserialize_with = "switch")]
    verbose: bool,
}

/// The response to `/readyz?verbose`.
#[derive(Serialize)]
struct Readiness<'a> {
    ready: bool,
    checks: &'a [ReadyCheck],
    /// All problems, including those that leave the member ready.
    findings: &'a [Finding],
    #[serde(flatten)]
    problem: Option<&'a Problem>,
}

pub(super) async fn status(
    State(state): State<Arc<AppState>>,
    Extension(pass): Extension<Pass>,
    _: Ask<NoQuery>,
) -> Result<Response, Problem> {
    let host = match state.switch.phase() {
        Phase::Starting(startup) => return Ok(Json(startup.starting()).into_response()),
        Phase::Running(host) => host,
    };

    let warnings = if pass.require(Need::Monitor).is_ok() {
        host.warnings()
    } else {
        Vec::new()
    };
    let status = FullStatus {
        status: state.read(host.status()).await?,
        clocks: host.clocks(),
        first_block_time: host.first_block_time_us().map(time::write),
        warnings,
    };
    Ok(Json(WithChance::new(status, host.chance())).into_response())
}

pub(super) async fn health(member: Member, _: Ask<NoQuery>) -> Result<Json<Health>, Problem> {
    member.read_json(member.host.health()).await
}

pub(super) async fn live() -> &'static str {
    OK
}

pub(super) async fn ready(
    State(state): State<Arc<AppState>>,
    Ask(query): Ask<ReadyQuery>,
) -> Result<Response, Problem> {
    let checks = &match state.switch.phase() {
        Phase::Starting(startup) => vec![ReadyCheck {
            name: "bootstrap".into(),
            ok: false,
            detail: startup.starting().bootstrap.brief(),
        }],
        Phase::Running(host) => state.read(host.ready()).await?,
    };

    let failed: Vec<_> = checks.iter().filter(|check| !check.ok).collect();
    let ready = failed.is_empty();
    if ready && !query.verbose {
        return Ok(OK.into_response());
    }

    let names: Vec<_> = failed.iter().map(|check| check.name.as_str()).collect();
    let message = format!("not ready: {}", names.join(", "));
    let help = "Retry later, or check GET /readyz?verbose and the member's log output.";
    let problem = Problem::new(503, ProblemCode::NotReady, message, help).retry_after(1_000);

    // Only the verbose form needs credentials, so the plain one must stay cheap.
    let health = match state.switch.phase() {
        Phase::Running(host) if query.verbose => state.read(host.health()).await.ok(),
        Phase::Running(_) | Phase::Starting(_) => None,
    };
    let findings = &health.map(|health| health.findings).unwrap_or_default();

    let readiness = |problem| Readiness {
        ready,
        checks,
        findings,
        problem,
    };
    match (ready, query.verbose) {
        (true, _) => Ok(Json(readiness(None)).into_response()),
        (false, true) => Ok(respond(&problem, &readiness(Some(&problem)))),
        (false, false) => Err(problem),
    }
}

pub(super) async fn metrics(State(state): State<Arc<AppState>>) -> Response {
    let mut text = match state.switch.phase() {
        Phase::Starting(startup) => startup.metrics(),
        Phase::Running(host) => host.metrics(),
    };
    text.insert_str(0, &state.switch.gate.expiry_metrics());
    ([(CONTENT_TYPE, METRICS_TYPE)], text).into_response()
}
