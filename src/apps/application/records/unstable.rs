//! Helpers for this project's own crates. They can change or disappear in any release.

pub use super::encoding::declarations::{Admission, DECLARATIONS};
pub use super::encoding::erasure_counts::{erasure_count_key, is_erasure_count, stated_erasures};
pub use super::encoding::rejection::{Cause, Rejection};
pub use super::encoding::totals::{Measure, TOTALS_MAX, Total, ZERO_TOTAL, is_total_key};
