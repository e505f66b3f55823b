//! The types that describe lists. A partial list shares no figure's name with a complete one, so
//! that no program can take one for the other.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use serde_with::skip_serializing_none;

use super::Record;

/// Some rows of a space, with figures for all rows that match.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Records {
    pub(crate) records: Vec<Record>,
    /// How many rows match. It is missing, and so are all sums, if a filter needs a value that is
    /// another company's, erased or in breach. Such a value meets no filter.
    pub(crate) count: Option<usize>,
    /// It is always true, because a list that is old or incomplete is an error.
    pub(crate) is_complete: bool,
    /// The exact sum of each numeric field, unless it is in `totals_left_out`.
    pub(crate) totals: BTreeMap<String, String>,
    /// The fields whose sums would lack a value, or have more than 38 digits.
    pub(crate) totals_left_out: Vec<String>,
    /// For such a field, the key of one record whose value cannot be added. A filter can skip it.
    pub(crate) totals_blocked_by: BTreeMap<String, String>,
    /// At most 200 groups. The largest come first, unless `sort` names the field of `group_by`.
    pub(crate) groups: Vec<Group>,
    pub(crate) groups_count: usize,
    /// Pass it to `/v1/changes` to learn what changes after this list. If you read several pages,
    /// use the cursor of the first.
    pub(crate) cursor: String,
}

/// The rows that have one value in a field.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Group {
    /// It is missing for the rows that have no value in the field.
    pub(crate) value: Option<String>,
    /// It can be missing like that of the list.
    pub(crate) count: Option<usize>,
    /// The exact sum of each numeric field that lacks no value.
    pub(crate) totals: BTreeMap<String, String>,
}

/// The part of a list that the desk knows, which may be old.
#[derive(Serialize, JsonSchema)]
pub(crate) struct PartialRecords {
    /// Why rows may be old or missing.
    pub(crate) gaps: Vec<Gap>,
    pub(crate) known_records: Vec<Record>,
    pub(crate) known_count: usize,
    pub(crate) known_totals: BTreeMap<String, PartialSum>,
    /// At most 200 groups. The largest come first, unless `sort` names the field of `group_by`.
    pub(crate) known_groups: Vec<PartialGroup>,
    pub(crate) known_groups_count: usize,
    /// As in a complete list.
    pub(crate) cursor: String,
}

/// The known rows that have one value in a field.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct PartialGroup {
    /// It is missing for the rows that have no value in the field.
    pub(crate) value: Option<String>,
    pub(crate) known_count: usize,
    pub(crate) known_totals: BTreeMap<String, PartialSum>,
}

/// The sum of the values that the desk has.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct PartialSum {
    /// It is missing if the desk lacks all values, or if it has more than 38 digits.
    pub(crate) known: Option<String>,
    /// Why it may not be the whole sum.
    pub(crate) lacks: Option<Lack>,
    /// One record whose value it lacks.
    pub(crate) key: Option<String>,
}

/// A reason why a list may lack rows.
#[skip_serializing_none]
#[derive(Clone, Serialize, JsonSchema)]
pub(crate) struct Gap {
    pub(crate) reason: Lack,
    /// An explanation for people. It can quote a partner's text.
    pub(crate) message: String,
    /// One of the records.
    pub(crate) key: Option<String>,
    /// The beginning of the keys that are closed.
    pub(crate) prefix: Option<String>,
}

/// Why the desk lacks a record or a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Lack {
    NotCurrent,
    Closed,
    Memory,
    Unavailable,
    Breach,
    Erased,
    Private,
    NotANumber,
}
