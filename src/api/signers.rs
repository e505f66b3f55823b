//! `GET /v1/signers`: the keys that have a name before the application.
//!
//! Source: `src/api/openapi.json`. In: a request. Out: [`Signers`], as one member has them.
//! Holds: the list is bounded as the register is. Elsewhere: who lists keys (`membership`).

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};

use super::extract::Ask;
use super::problem::Problem;
use super::reads::{NoQuery, within};
use super::routes::Door;
use crate::committee::Height;
use crate::crypto::PublicKey;

/// The members who have a vote, and the clients that they list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signers {
    /// The height after which it holds.
    pub height: Height,
    /// By member, each before its clients.
    pub signers: Vec<SignerEntry>,
}

/// A key that has a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignerEntry {
    /// `alice` or `alice/billing`.
    pub name: String,
    /// The member that answers for it.
    pub member: String,
    /// What the member calls it; none for its identity key.
    pub client: Option<String>,
    /// The key.
    pub key: PublicKey,
    /// The first block in which it could sign so.
    pub since: Height,
}

pub(super) async fn signers(
    State(door): State<Door>,
    Ask(NoQuery {}): Ask<NoQuery>,
) -> Result<Json<Signers>, Problem> {
    Ok(Json(within(door.limits.read, door.host.signers()).await?))
}
