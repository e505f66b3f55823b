//! The old names of public items, which keep existing programs compiling.

/// The old name of [`crate::snapshot_source`].
#[deprecated(note = "renamed to `snapshot_source`")]
pub mod shelf {
    pub use crate::snapshot_source::{
        ANSWER_SEGMENTS_BYTES, SnapshotSource as Shelf, anchor, answer,
    };
}
