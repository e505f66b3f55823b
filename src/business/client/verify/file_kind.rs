//! Tells the kinds of proof files apart.

use serde::Deserialize;

/// Returns whether the field `proof` of the JSON object `text` is `kind`. It may still be invalid.
pub(crate) fn is_of_kind(text: &str, kind: &str) -> bool {
    #[derive(Deserialize)]
    struct Named {
        proof: String,
    }

    serde_json::from_str(text).is_ok_and(|Named { proof }| proof == kind)
}
