//! Aliases for public items that have been renamed.
//!
//! Every name from an earlier version remains available at its old path, so that existing programs
//! still compile. `tests/compatibility` checks this. The crate itself does not use these aliases.

use crate::consortium::Consortium;

/// Old names in the crate root.
pub(crate) mod root {
    /// The old name of [`crate::mutants`].
    #[deprecated(note = "renamed to `mutants`")]
    pub mod plant {
        pub use crate::mutants::{Mutant as Plant, UnknownMutant as UnknownPlant};
    }
}

/// Old names in `api`.
pub(crate) mod api {
    pub use crate::api::StartupHost as Foyer;
}

/// Old names in `bootstrap`.
pub(crate) mod bootstrap {
    /// The old name of [`crate::bootstrap::snapshot_source`].
    #[deprecated(note = "renamed to `snapshot_source`")]
    pub mod shelf {
        pub use crate::bootstrap::snapshot_source::{
            ANSWER_SEGMENTS_BYTES, SnapshotSource as Shelf, anchor, answer,
        };
    }
}

/// Old names in `client`.
pub(crate) mod client {
    /// The old name of [`crate::client::Keystore`].
    #[deprecated(note = "renamed to `Keystore`")]
    pub type Home = crate::client::Keystore;
}

/// Old names in `consortium`.
pub(crate) mod consortium {
    /// The old name of [`crate::consortium::FrameChecker`].
    #[deprecated(note = "renamed to `FrameChecker`")]
    pub type Ears = crate::consortium::FrameChecker;
    /// The old name of [`crate::consortium::PrefetchedBlocks`].
    #[deprecated(note = "renamed to `PrefetchedBlocks`")]
    pub type Deferred = crate::consortium::PrefetchedBlocks;
    /// The old name of [`crate::consortium::PREFETCHED_BYTES_MAX`].
    #[deprecated(note = "renamed to `PREFETCHED_BYTES_MAX`")]
    pub const DEFERRED_BYTES_MAX: usize = crate::consortium::PREFETCHED_BYTES_MAX;
    /// The old name of [`crate::consortium::LostSeats`].
    #[deprecated(note = "renamed to `LostSeats`")]
    pub type Losses = crate::consortium::LostSeats;
}

/// Old names in `node`.
pub(crate) mod node {
    /// The old name of [`crate::node::PredecessorState`].
    #[deprecated(note = "renamed to `PredecessorState`")]
    pub type Carried = crate::node::PredecessorState;
    /// The old name of [`crate::node::PredecessorStateError`].
    #[deprecated(note = "renamed to `PredecessorStateError`")]
    pub type CarriedError = crate::node::PredecessorStateError;
}

impl Consortium {
    /// The old name of [`Consortium::frame_checker`].
    #[deprecated(note = "renamed to `frame_checker`")]
    pub fn ears(&self) -> crate::consortium::FrameChecker {
        self.frame_checker()
    }
}
