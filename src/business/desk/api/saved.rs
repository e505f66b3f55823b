//! The types that describe saved views and layouts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Saved views or layouts, in the order of their names.
#[derive(Serialize, JsonSchema)]
pub(crate) struct SavedItems {
    pub(crate) items: Vec<SavedItem>,
}

/// A saved view or layout.
#[derive(Serialize, JsonSchema)]
pub(crate) struct SavedItem {
    pub(crate) name: String,
    pub(crate) text: String,
}

/// The content of a saved view or layout.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedText {
    /// At most 16 KiB. The desk deletes the item if it quotes a value that may have been erased.
    pub(crate) text: String,
}
