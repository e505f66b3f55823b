//! Helpers for our own crates. They are not part of the public API, and can change in any release.

pub use consortium_engine_client::unstable::{IdStore, lock, name_in_store, with_id_store};

pub use crate::entries::acceptance::Acceptance;
pub use crate::entries::entry::has_erasable_value;
pub use crate::entries::erasure_counts::erasure_condition;
pub use crate::entries::figures::view_of;
pub use crate::entries::follow::follower_of;
pub use crate::entries::followed::FollowedRecords;
pub use crate::entries::in_flight::{InFlight, WriteKind};
pub use crate::entries::opened_change::step_opened;
pub use crate::entries::preview::{DerivedRecord, derived_records};
pub use crate::entries::queued::{Dependencies, QueuedError, QueuedWrite, check_queued_acceptance};
pub use crate::entries::retry::rounds::has_lost_race;
pub use crate::feed::meaning::{Meaning, News, Reload, meaning};
pub use crate::feed::position::{amid_removal, is_amid_removal};
pub use crate::write::failed_key::rejection_of;
