//! The response to `GET /v1/status`, which extends [`Status`] with clock skew and warnings.

use serde::{Deserialize, Serialize};

use super::data::Status;

/// How a member's wall clock compares with the clocks of the members that it is connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clocks {
    /// How far this member's clock is ahead of the median of the others, in milliseconds. The value
    /// is negative if the clock is behind.
    pub ahead_ms: i64,
    /// The difference between the earliest and the latest of all clocks, in milliseconds.
    pub apart_ms: u64,
    /// The number of other members in the comparison.
    pub members: u32,
}

/// The status of a running member. The fields of [`Status`] are flattened, so a client that knows
/// only that type can still parse the response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Now {
    #[serde(flatten)]
    pub(super) status: Status,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) clocks: Option<Clocks>,
    /// Problems that the operator should fix, even if the member still takes part in consensus.
    #[serde(default)]
    pub(super) warnings: Vec<String>,
}
