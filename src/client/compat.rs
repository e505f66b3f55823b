//! The old names of public items, which keep existing programs compiling.

/// The old name of [`crate::Keystore`].
#[deprecated(note = "renamed to `Keystore`")]
pub type Home = crate::Keystore;
