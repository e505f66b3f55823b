//! The routes with which holders of the ledger's keys find and authenticate the members.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::{Extension, Json};
use consortium_crypto::Digest;
use serde::Deserialize;

use super::access::{Need, Pass};
use super::extract::{Ask, NoQuery, read_body};
use super::state::{AppState, Member};
use crate::Problem;
use crate::statements::{ClientGrant, Directory, SignedGreeting, Statement};

/// The grants per second that use up a company's whole rate. Each makes the member rebuild its list
/// of keys, which costs far more than an ordinary request.
const GRANTS_PER_SECOND: u32 = 50;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Challenge {
    nonce: Digest,
}

pub(super) async fn identity(
    State(state): State<Arc<AppState>>,
    Ask(Challenge { nonce }): Ask<Challenge>,
) -> Result<Json<SignedGreeting>, Problem> {
    let greeting = state.switch.gate.greet(nonce)?;
    Ok(Json(SignedGreeting { greeting }))
}

pub(super) async fn list(
    member: Member,
    Extension(pass): Extension<Pass>,
    _: Ask<NoQuery>,
) -> Result<Json<Directory>, Problem> {
    let mut directory = member.state.read(member.host.directory()).await?;
    // Other clients' scopes contain prefixes that the caller may not be allowed to know.
    if pass.require(Need::Monitor).is_err() {
        directory.clients.clear();
    }
    Ok(Json(directory))
}

pub(super) async fn grant(
    member: Member,
    Extension(pass): Extension<Pass>,
    query: Ask<NoQuery>,
    request: Request,
) -> Result<Json<Directory>, Problem> {
    let state = &member.state;
    pass.charge_fraction(GRANTS_PER_SECOND)?;
    let body = read_body(state, &pass, request, ClientGrant::BYTES_MAX).await?;
    let text = String::from_utf8_lossy(body.trim_ascii()).into_owned();

    state.read(member.host.add_grant(text)).await?;
    state.switch.gate.log_write(&pass, "a client's scopes");

    list(member, Extension(pass), query).await
}
