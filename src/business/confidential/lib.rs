//! The encryption of confidential spaces, as `docs/reference/confidential.md` specifies it.
//!
//! A [`Space`] has a series of [`Epoch`]s, each with a random secret. The owner encrypts it to
//! each reader's [`ReadingKey`] in a *grant*. A reader that has opened its grant holds the
//! [`EpochKeys`], with which it seals values into *envelopes* and opens them. A [`Disclosure`]
//! proves the content of one envelope to an outsider.
//!
//! This crate does no I/O and does not know the ledger. Its caller must take every space, epoch,
//! reading key and signer from verified state. The construction has had no independent audit.
//!
//! Invariants:
//! - An [`EpochKeys`] matches the public checks of its space and epoch. Enforced by `committed`.
//! - No input from another party can cause a panic. Tested by
//!   `an_envelope_opens_only_unchanged_at_its_own_key_and_for_its_own_signer`.
//! - `Debug` never shows a secret. Tested by `debug_output_shows_no_secret`.

mod disclosure;
mod envelope;
mod error;
#[cfg(feature = "grants")]
mod grant;
mod mac;
mod own_file;
mod reading_key;
mod space;
#[cfg(test)]
#[cfg(feature = "grants")]
mod tests;

pub use self::disclosure::Disclosure;
pub use self::envelope::{CONTENT_BYTES_MAX, Header, Opened, Sealed};
pub use self::error::Error;
#[cfg(feature = "grants")]
pub use self::grant::ReadingSecret;
pub use self::own_file::{open_own_file, seal_own_file};
pub use self::reading_key::{READING_KEY_BYTES, ReadingKey};
pub use self::space::{Epoch, EpochKeys, Names, Space};

/// The prefix of every confidential space. A client never sends a plain value for a key under it.
pub const PRIVATE: &str = "_private/";

/// The size of a grant.
pub const GRANT_BYTES: usize = 112;
