//! `POST /v1/dry-run`: tells whether a write would pass now, without submitting it.
//!
//! The request needs no signature, because it changes nothing. A caller could use it to test
//! guesses without leaving a trace, so the caller must be allowed to read every key on which the
//! result depends.

use axum::extract::Request;
use axum::{Extension, Json};
use consortium_blocks::json;

use super::access::Pass;
use super::extract::{Ask, NoQuery, read_body};
use super::state::Member;
use crate::{DryRun, DryRunRequest, Problem};

/// The room for the signer and the names of the fields, in addition to the operation.
const FRAME_BYTES: usize = 1024;

pub(super) async fn dry_run(
    member: Member,
    Extension(pass): Extension<Pass>,
    _: Ask<NoQuery>,
    request: Request,
) -> Result<Json<DryRun>, Problem> {
    // Hex doubles the size of the operation.
    let bytes_max = 2 * member.host.about().bounds.group_bytes_max() + FRAME_BYTES;
    let body = read_body(&member.state, &pass, request, bytes_max).await?;
    let request: DryRunRequest = json::parse(&body)
        .map_err(|why| Problem::malformed(format!("not a request for a dry run: {why}")))?;

    member.catch_up().await?;
    if let Some(problem) = member.host.plain_text_problem(&request) {
        return Err(problem);
    }

    let tried = member.state.read(member.host.dry_run(request)).await?;

    let may_read = |key: &bytes::Bytes| pass.limited().is_none_or(|scopes| scopes.reads(key));
    let needed = "the scope read, or read:PREFIX for the keys that the operation names and that \
                  their rules read";
    pass.require_that(tried.keys.iter().all(may_read), needed)?;

    Ok(Json(tried))
}
