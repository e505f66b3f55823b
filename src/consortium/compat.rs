//! The old names of public items, which keep existing programs compiling.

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

impl crate::Consortium {
    /// The old name of [`Self::frame_checker`].
    #[deprecated(note = "renamed to `frame_checker`")]
    pub fn ears(&self) -> crate::FrameChecker {
        self.frame_checker()
    }
}
