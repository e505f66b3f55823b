//! The closings that wait for the company's consent.

use consortium_crypto::Digest;
use schemars::JsonSchema;
use serde::Serialize;
use serde_with::skip_serializing_none;

/// A request to freeze records for ever, and to move them to the archives.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Closing {
    #[schemars(with = "String")]
    pub(crate) id: Digest,
    pub(crate) space: String,
    /// The start of the records' keys, without the space's prefix.
    pub(crate) prefix: String,
    /// It is missing if the members have voted for the closing.
    pub(crate) asked_by: Option<String>,
    /// The colleagues who have approved it so far.
    pub(crate) approved_by: Vec<String>,
    /// Whether the caller can approve it now.
    pub(crate) may_decide: bool,
    pub(crate) may_decline: bool,
}

/// What a closing would do now.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct ClosingEffect {
    pub(crate) records: u64,
    /// Those of the caller's spaces whose rules may read the records.
    pub(crate) reading_spaces: Vec<String>,
    /// The number of open agreements that may no longer execute.
    pub(crate) agreements: usize,
    /// Whether everything could be examined in time.
    pub(crate) is_complete: bool,
    /// Why the desk would not consent.
    pub(crate) obstacle: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ClosingDecided {
    /// The number of colleagues who must still approve. If it is 0, the desk has signed.
    pub(crate) approvals_missing: usize,
}
