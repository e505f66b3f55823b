//! `GET /v1/overlay` and `/v1/overlay/events`: what a member's overlay knows, and user events.
//!
//! Source: `src/api/openapi.json`. In: a request, an order. Out: [`OverlayStatus`], [`UserEvents`].
//! Holds: all of it is one member's word and proves nothing, but for the accusations; no secret
//! passes here. Elsewhere: who may order an event (`node`), the overlays (`membership`).

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Request, State};
use serde::{Deserialize, Serialize};

use super::extract::{Ask, read_body};
use super::problem::Problem;
use super::reads::{NoQuery, within};
use super::routes::Door;
use crate::committee::MemberId;
use crate::crypto::Signature;

/// Bytes of an order, at most: the largest event with every character escaped.
const ORDER_BYTES_MAX: usize = 4096;

/// What one member's overlay knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OverlayStatus {
    /// Who says so.
    pub member: MemberId,
    /// The overlay's name.
    pub name: String,
    /// Of `failure_detection`, `peer_sampling`, `broadcast`, `observers` and `datagrams`.
    pub offers: Vec<String>,
    /// The keyring that is in use; the first key encrypts.
    pub keys: Vec<KeyEntry>,
    /// The member itself and everybody whom it speaks with, by ascending id.
    pub members: Vec<OverlayMember>,
}

/// A key of the keyring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyEntry {
    /// 16 hex digits that name it.
    pub id: String,
    /// Datagrams that it encrypted since it was installed, or since the start.
    pub encrypted: u64,
    /// Those that it decrypted.
    pub decrypted: u64,
}

/// A member or an observer, as an overlay sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OverlayMember {
    /// Its id.
    pub id: MemberId,
    /// Its name, for people.
    pub name: String,
    /// `unknown`, `alive`, `suspect`, `dead` or `left`.
    pub state: String,
    /// The way of small messages to it: `datagrams`, `link`, `down`, `other_overlay` or `self`.
    pub route: String,
    /// Whether the overlay talks to it by choice.
    pub neighbour: bool,
    /// The newest incarnation that it signed.
    pub incarnation: Option<u64>,
    /// The last round trip to it, in microseconds.
    pub round_trip_us: Option<u64>,
    /// What it says of itself.
    pub tags: BTreeMap<String, String>,
    /// The ids of its keyring, where it takes datagrams and has told them.
    pub keys: Option<Vec<String>>,
    /// Who has signed that it does not answer.
    pub accusations: Vec<AccusationEntry>,
}

/// A member's signed word that another did not answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccusationEntry {
    /// Who says so.
    pub accuser: MemberId,
    /// The incarnation of the accused.
    pub incarnation: u64,
    /// Of the accuser's identity key.
    pub signature: Signature,
}

/// The newest user events that a member has heard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UserEvents {
    /// In the order in which they came there.
    pub events: Vec<UserEventEntry>,
    /// The number that the next will have.
    pub next: u64,
}

/// A user event that came.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UserEventEntry {
    /// Counts from 0 at each start of the member that is asked.
    pub number: u64,
    /// Who sent it.
    pub member: MemberId,
    /// Its name, for people.
    pub member_name: String,
    /// When, by its word, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// What it is called.
    pub name: String,
    /// What goes with it.
    pub text: String,
}

/// An operator's order to a member to send a user event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserEventOrder {
    /// Now, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// What the event is called.
    pub name: String,
    /// What goes with it.
    pub text: String,
    /// Of that member's identity key.
    pub signature: Signature,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventsQuery {
    #[serde(default)]
    from: u64,
}

pub(super) async fn status(
    State(door): State<Door>,
    Ask(NoQuery {}): Ask<NoQuery>,
) -> Result<Json<OverlayStatus>, Problem> {
    Ok(Json(within(door.limits.read, door.host.overlay()).await?))
}

pub(super) async fn events(
    State(door): State<Door>,
    Ask(query): Ask<EventsQuery>,
) -> Result<Json<UserEvents>, Problem> {
    Ok(Json(door.host.user_events(query.from)))
}

pub(super) async fn send(
    State(door): State<Door>,
    Ask(NoQuery {}): Ask<NoQuery>,
    request: Request,
) -> Result<Json<UserEventOrder>, Problem> {
    let (parts, body) = request.into_parts();
    let sent = async {
        let body = read_body(&parts.headers, body, ORDER_BYTES_MAX, door.limits.body_read).await?;
        let order = serde_json::from_slice(&body);
        let order = order.map_err(|why| Problem::malformed(why.to_string()))?;
        door.host.send_user_event(&order)?;
        Ok(Json(order))
    };
    sent.await
        .map_err(|problem: Problem| match problem.passes() {
            true => problem,
            false => Problem {
                help:
                    "Nothing was sent. consortium event send signs an order with the identity key \
                   of the member that is asked: docs/operate/overlay.md."
                        .into(),
                ..problem
            },
        })
}
