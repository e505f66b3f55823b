//! Handlers for `/v1/overlay` and `/v1/overlay/events`.

use axum::extract::Request;
use axum::{Extension, Json};
use serde::Deserialize;

use super::access::Pass;
use super::extract::{Ask, NoQuery, read_body};
use super::state::Member;
use crate::{OverlayStatus, Problem, UserEventOrder, UserEvents};

/// The maximum size of a request to broadcast a user event. The largest allowed event fits even if
/// JSON escapes every character.
const ORDER_BYTES_MAX: usize = 4096;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventsQuery {
    #[serde(default)]
    from: u64,
}

pub(super) async fn status(
    member: Member,
    _: Ask<NoQuery>,
) -> Result<Json<OverlayStatus>, Problem> {
    member.read_json(member.host.overlay()).await
}

pub(super) async fn events(member: Member, Ask(query): Ask<EventsQuery>) -> Json<UserEvents> {
    Json(member.host.user_events(query.from))
}

pub(super) async fn send(
    member: Member,
    Extension(pass): Extension<Pass>,
    _: Ask<NoQuery>,
    request: Request,
) -> Result<Json<UserEventOrder>, Problem> {
    let sent = async {
        let body = read_body(&member.state, &pass, request, ORDER_BYTES_MAX).await?;
        let order = serde_json::from_slice(&body).map_err(Problem::malformed)?;

        member.host.send_user_event(&order)?;
        let gate = &member.state.switch.gate;
        gate.log_write(&pass, "sent a user event");
        Ok(Json(order))
    };

    let help = "Nothing was sent. Use `consortium event send NAME TEXT --dir MEMBER_DIR`, which \
                signs the request with the member's identity key.";
    sent.await.map_err(|problem: Problem| {
        if problem.passes() {
            problem
        } else {
            problem.with_help(help)
        }
    })
}
