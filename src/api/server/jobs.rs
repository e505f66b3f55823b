//! The handler for `POST /v1/jobs`.

use axum::extract::Request;
use axum::{Extension, Json};
use serde_json::{Value, json};

use super::access::Pass;
use super::extract::{Ask, NoQuery, read_body};
use super::state::Member;
use crate::Problem;

/// A report usually has about 600 bytes.
const REPORT_BYTES_MAX: usize = 8192;

pub(super) async fn report(
    member: Member,
    Extension(pass): Extension<Pass>,
    _: Ask<NoQuery>,
    request: Request,
) -> Result<Json<Value>, Problem> {
    let body = read_body(&member.state, &pass, request, REPORT_BYTES_MAX).await?;
    let signed = serde_json::from_slice(&body).map_err(Problem::malformed)?;
    member.state.read(member.host.report_job(signed)).await?;
    Ok(Json(json!({})))
}
