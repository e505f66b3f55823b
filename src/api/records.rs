//! The read routes of the `records` application: `/v1/record`, `/v1/list`, `/v1/history`,
//! `/v1/diff` and `/v1/spaces`.
//!
//! The server interprets only the parameters `certified` and `state`, and passes all others to the
//! application. Each response is one page of a query on a certified state.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use consortium_blocks::WithChance;
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::extract::{Ask, switch};
use super::problem::Problem;
use super::reads::{level, within};
use super::routes::Door;

/// A query of the `records` application, as it appears in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordsQuery {
    /// The kind of query, which is the last segment of the path, for example `list`.
    pub name: &'static str,
    /// The application's parameters, such as `prefix` and `at`.
    pub parameters: BTreeMap<String, String>,
    /// The height of the state to read, so that all pages of a query see the same state. `None`
    /// selects the newest certified state.
    pub state: Option<Height>,
    /// Whether to include a proof in the response.
    pub is_certified: bool,
}

/// One page of a query's result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Records {
    /// The height of the certified state that was read.
    pub height: Height,
    /// The time of the block at that height.
    pub time: String,
    /// The sequence number of the first event after the state that was read. To see later changes,
    /// stream events from this number.
    pub sequence: u64,
    /// The items, and the start of the next page.
    #[serde(flatten)]
    pub page: Map<String, Value>,
    /// The offline proof of the page, if it was requested.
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

/// Replaces the generic advice for an invalid request with advice for queries.
fn advised(mut problem: Problem) -> Problem {
    if problem.status == 422 {
        problem.help =
            "Check the application in GET /v1/genesis and the height in GET /v1/status.".into();
    }
    problem
}
