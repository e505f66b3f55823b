//! Confidential spaces, whose values every member certifies but only the readers can decrypt.
//!
//! With the feature `confidential`, a `Keyring` creates such spaces, encrypts what a [`Client`]
//! writes, and decrypts what it reads. Without the feature, the crate can still verify a
//! [`DisclosureFile`], and a [`Client`] still refuses to send a plain value under [`PRIVATE`].
//!
//! `docs/use/confidential.md` is the guide, and `docs/reference/confidential.md` specifies the
//! encryption and the duties of a client.
//!
//! [`Client`]: crate::Client

mod disclosure;
#[cfg(feature = "confidential")]
mod error;
#[cfg(feature = "confidential")]
mod forms;
#[cfg(feature = "confidential")]
mod keyring;
#[cfg(feature = "confidential")]
mod opener;
#[cfg(feature = "confidential")]
mod opening;
#[cfg(feature = "confidential")]
mod pins;
#[cfg(feature = "confidential")]
mod readers;
#[cfg(feature = "confidential")]
mod sealing;

use consortium_application::records::{self, plain_private_key, private_key_with_value};
use consortium_blocks::Genesis;
#[doc(inline)]
pub use consortium_confidential::{Header, Names, Opened, PRIVATE, Sealed};

pub use self::disclosure::{Disclosed, DisclosureFile};
#[cfg(feature = "confidential")]
pub use self::{
    error::{ConfidentialError, Unreadable},
    keyring::Keyring,
    opening::OpenedAnswer,
    readers::Change,
    sealing::Sealer,
};
#[cfg(feature = "confidential")]
#[doc(hidden)]
pub use self::{
    forms::private_keys,
    opener::{Opener, Pages, Verified},
};
use super::error::invalid;
use super::{ClientError, Shared};

/// Returns whether `key` lies under [`PRIVATE`].
pub fn is_private(key: &[u8]) -> bool {
    key.starts_with(PRIVATE.as_bytes())
}

/// Returns whether a ledger with this genesis file can have confidential spaces. Only the file can
/// rule that out, because a member could lie.
#[doc(hidden)]
pub fn is_possible(genesis: Option<&Genesis>) -> bool {
    genesis.is_none_or(|it| it.parameters.application_name() == records::PLUGIN.name)
}

impl Shared {
    /// Fails if `operation` has a value under [`PRIVATE`] that is not an envelope. The ledger would
    /// reject it too, but a faulty member could still put it into a block.
    pub(crate) fn refuse_unsealed(&self, operation: &[u8]) -> Result<(), ClientError> {
        self.refuse_private(operation, plain_private_key)
    }

    /// Fails if `operation` has any value under [`PRIVATE`]. This is for methods that take plain
    /// values, which can have the form of an envelope by accident.
    pub(crate) fn refuse_private_values(&self, operation: &[u8]) -> Result<(), ClientError> {
        self.refuse_private(operation, private_key_with_value)
    }

    fn refuse_private(
        &self,
        operation: &[u8],
        find: fn(&[u8]) -> Option<bytes::Bytes>,
    ) -> Result<(), ClientError> {
        // The search is much cheaper than decoding a transaction.
        let is_mentioned = memchr::memmem::find(operation, PRIVATE.as_bytes()).is_some();
        if is_mentioned && is_possible(self.rules.genesis()) && find(operation).is_some() {
            return Err(invalid(
                "the operation has a plain value under _private/, so nothing was sent; write it \
                 with a Keyring, which encrypts it",
            ));
        }
        Ok(())
    }
}
