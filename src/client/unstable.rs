//! Helpers for our own crates. They are not part of the public API, and can change in any release.

#[cfg(feature = "confidential")]
pub use crate::entries::erasure::groups_of_all_rulebooks;
pub use crate::entries::erasure_counts::erasure_condition;
#[cfg(feature = "confidential")]
pub use crate::entries::queued::{Dependencies, QueuedError, QueuedWrite, check_queued_acceptance};
#[cfg(feature = "confidential")]
pub use crate::entries::read_ahead::read_ahead;
pub use crate::entries::retries::unless_attempted;
pub use crate::feed::meaning::{Meaning, News, Reload, meaning};
pub use crate::keystore::{IdStore, with_id_store};
pub use crate::write::failed_key::rejection_of;
