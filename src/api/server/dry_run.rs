//! `POST /v1/dry-run` tells whether a write would pass now, without submitting it, and
//! `POST /v1/dry-runs` does so for several independent writes.
//!
//! The request needs no signature, because it changes nothing. A caller could use it to test
//! guesses without leaving a trace, so the caller must be allowed to read every key on which the
//! result depends.

use axum::extract::Request;
use axum::{Extension, Json};
use consortium_blocks::json;
use serde::de::DeserializeOwned;

use super::access::Pass;
use super::extract::{Ask, NoQuery, read_body};
use super::state::Member;
use crate::{BATCH_MAX, DryRun, DryRunRequest, Problem};

/// The room for the signer and the names of the fields, in addition to the operation.
const FRAME_BYTES: usize = 1024;

pub(super) async fn dry_run(
    member: Member,
    Extension(pass): Extension<Pass>,
    _: Ask<NoQuery>,
    request: Request,
) -> Result<Json<DryRun>, Problem> {
    let request = read_request(&member, &pass, request).await?;
    if let Some(problem) = member.host.plain_text_problem(&request) {
        return Err(problem);
    }

    let tried = member.host.dry_runs(vec![request]);
    let tried = member.state.read(tried).await?.pop();
    let tried = tried.expect("a host must return one result for each request")?;
    require_readable(&pass, tried).map(Json)
}

pub(super) async fn dry_runs(
    member: Member,
    Extension(pass): Extension<Pass>,
    _: Ask<NoQuery>,
    request: Request,
) -> Result<Json<Vec<DryRun>>, Problem> {
    let requests: Vec<DryRunRequest> = read_request(&member, &pass, request).await?;
    if requests.len() > BATCH_MAX {
        let message = format!("a request has at most {BATCH_MAX} dry runs");
        return Err(Problem::malformed(message));
    }
    pass.charge(requests.len())?;

    for (index, request) in requests.iter().enumerate() {
        if let Some(problem) = member.host.plain_text_problem(request) {
            return Err(of_item(index, problem));
        }
    }

    let all_tried = member.state.read(member.host.dry_runs(requests)).await?;
    let mut results = Vec::new();
    for (index, tried) in all_tried.into_iter().enumerate() {
        let tried = tried.map_err(Problem::from);
        let shown = tried.and_then(|tried| require_readable(&pass, tried));
        results.push(shown.map_err(|problem| of_item(index, problem))?);
    }
    Ok(Json(results))
}

fn of_item(index: usize, mut problem: Problem) -> Problem {
    problem.message = format!("the dry run at index {index}: {}", problem.message);
    problem
}

async fn read_request<T: DeserializeOwned>(
    member: &Member,
    pass: &Pass,
    request: Request,
) -> Result<T, Problem> {
    // Hex doubles the size of the operation.
    let bytes_max = 2 * member.host.about().bounds.group_bytes_max() + FRAME_BYTES;
    let body = read_body(&member.state, pass, request, bytes_max).await?;
    json::parse(&body)
        .map_err(|why| Problem::malformed(format!("not a request for a dry run: {why}")))
}

fn require_readable(pass: &Pass, tried: DryRun) -> Result<DryRun, Problem> {
    let may_read = |key: &bytes::Bytes| pass.limited().is_none_or(|scopes| scopes.reads(key));
    let needed = "the scope read, or read:PREFIX for the keys that the operation names and that \
                  their rules read";
    pass.require_that(tried.keys.iter().all(may_read), needed)?;

    Ok(tried)
}
