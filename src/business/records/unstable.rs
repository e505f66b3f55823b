//! Helpers for this project's own crates. They can change or disappear in any release.

pub use super::encoding::cells::{
    ALL_YEARS, CELL_FIELDS_MAX, CELL_SEPARATOR, CELL_VALUE_CHARS_MAX, CELL_YEARS, Cells,
    TOTAL_LINES_MAX,
};
pub use super::encoding::declarations::is_held_by_others;
pub use super::encoding::declarations::{
    Admission, DECLARATIONS, DERIVED_MARK, Placement, is_for_programs,
};
pub use super::encoding::erasure_counts::{erasure_count_key, is_erasure_count, stated_erasures};
pub use super::encoding::finished::FinishedWhen;
pub use super::encoding::guards::guarded_acceptance;
pub use super::encoding::numbers::{numbered_keys, split_open_key};
pub use super::encoding::protections::{DeclaredGroup, Protection};
pub use super::encoding::reader_operations::successor_name;
pub use super::encoding::references::Reference;
pub use super::encoding::rejection::{Cause, Rejection};
pub use super::encoding::total_keys::TOTALS;
pub use super::encoding::totals::{
    INCOMPLETE_TOTALS, Measure, TOTALS_MAX, Total, ZERO_TOTAL, incomplete_key_of, is_total_key,
};
