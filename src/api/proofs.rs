//! `GET /v1/proofs`: proves the values of many keys with one certificate.
//!
//! A response has one Merkle path per key, in the order of the request. If not all paths fit, the
//! response omits the keys at the end of the request. It always proves at least the first key.

use axum::Json;
use axum::extract::State;
use bytes::Bytes;
use consortium_blocks::proof::StateProof;
use consortium_blocks::{Header, Step, WithChance};
use consortium_committee::Certificate;
use serde::{Deserialize, Serialize};

use super::extract::Ask;
use super::problem::Problem;
use super::reads::within;
use super::routes::Door;

/// The maximum number of keys in one request.
pub const PROOFS_KEYS_MAX: usize = 256;

/// Proofs of several keys in the same state. The proofs share one block header, its certificate,
/// and the committee history with which a client verifies that certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateProofs {
    /// The header that commits to the state.
    pub header: Header,
    /// The certificate of that header.
    pub certificate: Certificate,
    /// The committee changes from the genesis file to the committee that signed `certificate`, as
    /// in [`StateProof`].
    pub views: Vec<Step>,
    /// The Merkle path ([`StateProof::map`]) of each key that the response covers.
    maps: Vec<Hex>,
}

/// Bytes that are written as hex in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct Hex(#[serde(with = "consortium_blocks::text")] pub Bytes);

impl StateProofs {
    /// Combines the full proof of the first key with the Merkle paths of further keys in the same
    /// state.
    pub fn new(first: StateProof, later: impl IntoIterator<Item = Bytes>) -> Self {
        Self {
            header: first.header,
            certificate: first.certificate,
            views: first.views,
            maps: [first.map].into_iter().chain(later).map(Hex).collect(),
        }
    }

    /// Returns a standalone proof for each key that the response covers. `keys` must be the
    /// requested keys, in the same order.
    pub fn each<'a>(&'a self, keys: &'a [Bytes]) -> impl Iterator<Item = StateProof> + 'a {
        let proof = |(key, Hex(map)): (&Bytes, &Hex)| StateProof {
            header: self.header.clone(),
            certificate: self.certificate.clone(),
            views: self.views.clone(),
            key: key.clone(),
            map: map.clone(),
        };
        keys.iter().zip(&self.maps).map(proof)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeysQuery {
    keys: String,
}

pub(super) async fn proofs(
    State(door): State<Door>,
    Ask(query): Ask<KeysQuery>,
) -> Result<Json<WithChance<StateProofs>>, Problem> {
    let keys = query.keys.split(',');
    let keys = keys.map(|key| hex::decode(key).map(Bytes::from));
    let keys = keys.collect::<Result<Vec<_>, _>>().ok();
    let keys = keys.filter(|keys| keys.len() <= PROOFS_KEYS_MAX);
    let keys = keys.ok_or_else(|| {
        let message = format!("keys must be 1 to {PROOFS_KEYS_MAX} comma-separated keys in hex");
        Problem::malformed(message)
    })?;
    let proofs = within(door.limits.read, door.host.proofs(keys)).await?;
    Ok(Json(door.with_chance(proofs)))
}
