//! The routes for an application's queries, such as `/v1/list` and `/v1/history`.
//!
//! The server interprets only the parameters that select the state and its proof, and passes all
//! others to the application. Each response is one page of a query on a certified state.

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::scopes::Scopes;

/// A query of the application, as it appears in a request.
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
    /// Whether the proof must contain the view chain.
    pub with_views: bool,
    /// The scopes of a caller that may not read everything. The host must leave out the spaces and
    /// agreements that it may not see.
    pub scopes: Option<Arc<Scopes>>,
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
