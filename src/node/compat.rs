//! The old names of public items, which keep existing programs compiling.

/// The old name of [`crate::PredecessorState`].
#[deprecated(note = "renamed to `PredecessorState`")]
pub type Carried = crate::PredecessorState;
/// The old name of [`crate::PredecessorStateError`].
#[deprecated(note = "renamed to `PredecessorStateError`")]
pub type CarriedError = crate::PredecessorStateError;
