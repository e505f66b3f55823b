//! Old names.

pub use crate::{HttpTransport as Doors, TrustRoot as Rules};

/// An old code.
pub const NEAR_MISS_CODE: &str = "near_miss";
