//! Fuzzes the check that decides whether a value may become `jsonb`. The input is the value.

use crate::budget::Budget;
use crate::{Run, Target};

// The check is private to `consortium-postgres`, and uses nothing else from that crate.
#[path = "../../src/business/postgres/apply/sql/json.rs"]
mod json;

/// The fuzz target that checks the values of spaces for `apply --spaces`.
pub const JSONB: Target = Target {
    name: "jsonb",
    budget: Budget::PARSER,
    seeds: || vec![br#"{"a": [1, -0.5e10, "\u00e9\"", true], "b": null}"#.to_vec()],
    body: |input| {
        let is_accepted = json::check(input).is_ok();
        if is_accepted && let Err(error) = serde_json::from_slice::<serde_json::Value>(input) {
            // The other parser has no numbers beyond the range of a double.
            assert!(error.to_string().contains("number out of range"), "{error}");
        }
        Run::accepted_if(is_accepted)
    },
};
