//! `GET /v1/signers`: the keys that applications know by name, such as `alice/billing`.

use axum::Json;
use axum::extract::State;
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use serde::{Deserialize, Serialize};

use super::extract::Ask;
use super::problem::Problem;
use super::reads::{NoQuery, within};
use super::routes::Door;

/// The voting members, and the client keys that they have registered under a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signers {
    /// The height of the state that was read.
    pub height: Height,
    /// The keys, grouped by member. Each member's identity key comes before its clients.
    pub signers: Vec<SignerEntry>,
}

/// A named key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignerEntry {
    /// The full name, for example `alice` or `alice/billing`.
    pub name: String,
    /// The name of the member that is responsible for the key.
    pub member: String,
    /// The name that the member gave the client, or `None` for the member's identity key.
    pub client: Option<String>,
    /// The public key.
    pub key: PublicKey,
    /// The first height at which the key could sign under this name.
    pub since: Height,
}

pub(super) async fn signers(
    State(door): State<Door>,
    Ask(NoQuery {}): Ask<NoQuery>,
) -> Result<Json<Signers>, Problem> {
    Ok(Json(within(door.limits.read, door.host.signers()).await?))
}
