//! `GET /v1/record`, `/v1/list`, `/v1/history`, `/v1/diff`, `/v1/spaces`: reads of `records`.
//!
//! Source: `src/api/openapi.json`. In: a request. Out: [`Records`], one page of a certified state.
//! Holds: the server reads `certified` and `state`; every other parameter is the application's.
//! Elsewhere: queries and their pages (`application::records`), which states are held (`node`).

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::extract::{Ask, switch};
use super::problem::Problem;
use super::reads::{level, within};
use super::routes::Door;
use crate::blocks::WithChance;
use crate::blocks::proof::Proof;
use crate::committee::Height;

/// A read of `records`, as its request has it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordsQuery {
    /// The last part of the path.
    pub name: &'static str,
    /// What says which keys and moments.
    pub parameters: BTreeMap<String, String>,
    /// The height of the state that an earlier page was of; none for the newest certified one.
    pub state: Option<Height>,
    /// Whether the answer has its proof.
    pub is_certified: bool,
}

/// One page, and the certified state that it is of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Records {
    /// The height of that state.
    pub height: Height,
    /// The time of its block.
    pub time: String,
    /// The sequence of the first event after it.
    pub sequence: u64,
    /// The items, and where the next page begins.
    #[serde(flatten)]
    pub page: Map<String, Value>,
    /// Proves the page offline, where that was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<Proof>,
}

#[derive(Deserialize)]
pub(super) struct Parameters {
    #[serde(default, deserialize_with = "switch")]
    certified: bool,
    state: Option<u64>,
    #[serde(flatten)]
    others: BTreeMap<String, String>,
}

pub(super) async fn read(
    name: &'static str,
    State(door): State<Door>,
    Ask(parameters): Ask<Parameters>,
) -> Result<Json<WithChance<Records>>, Problem> {
    if !parameters.certified && parameters.state.is_none() {
        level(&door).await?;
    }
    let page = door.host.records(RecordsQuery {
        name,
        parameters: parameters.others,
        state: parameters.state.map(Height),
        is_certified: parameters.certified,
    });
    let page = within(door.limits.read, page).await.map_err(advised)?;
    Ok(Json(door.with_chance(page)))
}

/// The usual advice of a refusal is about transactions.
fn advised(mut problem: Problem) -> Problem {
    if problem.status == 422 {
        problem.help = "GET /v1/genesis names the application, GET /v1/status the height.".into();
    }
    problem
}
