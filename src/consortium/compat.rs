//! The old names of public items, which keep existing programs compiling.

use consortium_blocks::CheckedBatch;
use consortium_crypto::{Digest, Verified};

/// The old name of [`crate::FrameChecker`].
#[deprecated(note = "renamed to `FrameChecker`")]
pub type Ears = crate::FrameChecker;
/// The old name of [`crate::PrefetchedBlocks`].
#[deprecated(note = "renamed to `PrefetchedBlocks`")]
pub type Deferred = crate::PrefetchedBlocks;
/// The old name of [`crate::PREFETCHED_BYTES_MAX`].
#[deprecated(note = "renamed to `PREFETCHED_BYTES_MAX`")]
pub const DEFERRED_BYTES_MAX: usize = crate::PREFETCHED_BYTES_MAX;
/// The old name of [`crate::LostSeats`].
#[deprecated(note = "renamed to `LostSeats`")]
pub type Losses = crate::LostSeats;

impl crate::Pool {
    /// The old name of [`Self::add_inline_batch`].
    #[deprecated(note = "renamed to `add_inline_batch`")]
    pub fn ride(&mut self, batch: Verified<CheckedBatch>) {
        self.add_inline_batch(batch);
    }

    /// The old name of [`Self::inline_batch`].
    #[deprecated(note = "renamed to `inline_batch`")]
    pub fn rider(&self, digest: &Digest) -> Option<&Verified<CheckedBatch>> {
        self.inline_batch(digest)
    }
}

impl crate::Consortium {
    /// The old name of [`Self::frame_checker`].
    #[deprecated(note = "renamed to `frame_checker`")]
    pub fn ears(&self) -> crate::FrameChecker {
        self.frame_checker()
    }
}
