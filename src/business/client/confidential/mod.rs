//! Confidential spaces, whose values every member certifies but only the readers can decrypt.
//!
//! With the feature `confidential`, a `Keyring` creates such spaces and changes their readers, and
//! [`entries`](crate::entries) encrypts and decrypts. Without it, the crate can still verify a
//! [`DisclosureFile`], and a [`Client`] still refuses to send a plain value under [`PRIVATE`].
//!
//! `docs/use/confidential.md` is the guide, and `docs/reference/confidential.md` specifies the
//! encryption and the duties of a client.
//!
//! [`Client`]: crate::Client

#[cfg(feature = "confidential")]
mod agreements;
mod disclosure;
#[cfg(feature = "confidential")]
mod erasable;
// Without the feature, `entries` still needs this module and the three others with this attribute,
// to recognise confidential keys and to keep hidden names out of its requests.
#[cfg_attr(not(feature = "confidential"), allow(dead_code, unreachable_pub))]
mod error;
#[cfg(feature = "confidential")]
mod field_spaces;
#[cfg_attr(not(feature = "confidential"), allow(dead_code, unreachable_pub))]
mod forms;
#[cfg(feature = "confidential")]
mod keyring;
#[cfg(feature = "confidential")]
mod memory;
#[cfg_attr(not(feature = "confidential"), allow(dead_code, unreachable_pub))]
mod opener;
#[cfg_attr(not(feature = "confidential"), allow(dead_code, unreachable_pub))]
mod opening;
#[cfg(feature = "confidential")]
mod pins;
mod place;
#[cfg(feature = "confidential")]
mod prepared;
#[cfg(feature = "confidential")]
mod readers;
#[cfg(feature = "confidential")]
pub(crate) mod record_proof;
#[cfg(feature = "confidential")]
mod repair;
#[cfg(feature = "confidential")]
mod rulebook;
#[cfg(feature = "confidential")]
mod sealing;
#[cfg(feature = "confidential")]
mod signatures;

use bytes::Bytes;
#[doc(inline)]
pub use consortium_confidential::{Header, Names, Opened, PRIVATE, Sealed};

pub use self::disclosure::{Disclosed, DisclosureFile};
pub use self::error::ConfidentialError;
#[cfg(feature = "confidential")]
pub(crate) use self::forms::is_private_write;
pub(crate) use self::forms::{Form, join, split};
pub(crate) use self::opening::Name;
pub(crate) use self::place::Place;
#[cfg(feature = "confidential")]
pub use self::prepared::PreparedWrite;
#[cfg(feature = "confidential")]
pub(crate) use self::prepared::Storage;
#[cfg(feature = "confidential")]
pub use self::record_proof::{CheckedRule, ProvedRecord, RecordFile, ShownPart, ShownRecord};
#[cfg(feature = "confidential")]
pub(crate) use self::sealing::{Earlier, Sealing};
#[cfg(feature = "confidential")]
pub use self::{
    error::Unreadable, keyring::Keyring, opening::OpenedAnswer, readers::Change, sealing::Sealer,
    signatures::fingerprint,
};
#[cfg(not(feature = "confidential"))]
pub(crate) use self::{
    forms::private_keys,
    opener::{Fetched, Opener, Pages, Verified},
};
#[cfg(feature = "confidential")]
pub use self::{
    forms::private_keys,
    opener::{Fetched, Opener, Pages, Verified},
    rulebook::PreparedReaders,
    signatures::first_announcement,
};

pub use crate::private_prefix::is_possible;
pub use crate::private_prefix::is_private;

/// Shortens `prefix` to `_private/MEMBER/` or `_private/` if the rest of it may be a hidden name.
pub fn public_part(prefix: Bytes) -> Bytes {
    if !is_private(&prefix) {
        return prefix;
    }

    let end = memchr::memchr_iter(b'/', &prefix).nth(1);
    prefix.slice(..end.map_or(PRIVATE.len(), |end| end + 1))
}
