//! `GET /v1/proofs`: what the state holds under many keys, under one certificate.
//!
//! Source: `src/api/openapi.json`. In: keys in hex. Out: [`StateProofs`].
//! Holds: paths come in the order of the keys; there may be fewer, and there is at least one.
//! Elsewhere: what a path shows (`application`), one key with its value (`reads`).

use axum::Json;
use axum::extract::State;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::extract::Ask;
use super::problem::Problem;
use super::reads::within;
use super::routes::Door;
use crate::blocks::proof::StateProof;
use crate::blocks::{Header, Step, WithChance};
use crate::committee::Certificate;

/// Keys of one request, at most.
pub const PROOFS_KEYS_MAX: usize = 256;

/// Proofs of several keys in one state, with what they share said once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateProofs {
    /// As in [`StateProof`].
    pub header: Header,
    /// As in [`StateProof`].
    pub certificate: Certificate,
    /// As in [`StateProof`].
    pub views: Vec<Step>,
    /// [`StateProof::map`] of the first keys.
    maps: Vec<Hex>,
}

/// Bytes that JSON shows as hex digits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hex(#[serde(with = "crate::blocks::text")] pub(crate) Bytes);

impl StateProofs {
    /// The proof of the first key, and the paths of later ones in the same state.
    pub fn new(first: StateProof, later: impl IntoIterator<Item = Bytes>) -> Self {
        Self {
            header: first.header,
            certificate: first.certificate,
            views: first.views,
            maps: [first.map].into_iter().chain(later).map(Hex).collect(),
        }
    }

    /// The proof of each of `keys` that has one here.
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
        let message = format!("keys are 1 to {PROOFS_KEYS_MAX} in hex, with commas between");
        Problem::malformed(message)
    })?;
    let proofs = within(door.limits.read, door.host.proofs(keys)).await?;
    Ok(Json(door.with_chance(proofs)))
}
