//! Confidential spaces, whose values every member certifies but only the readers can decrypt.
//!
//! A [`Keyring`] creates such spaces and changes their readers, and [`entries`](crate::entries)
//! encrypts and decrypts. A [`Client`] refuses to send a plain value under [`PRIVATE`].
//!
//! `docs/use/confidential.md` is the guide, and `docs/reference/confidential.md` specifies the
//! encryption and the duties of a client.
//!
//! [`Client`]: crate::Client

mod agreements;
mod disclosure;
mod erasable;
mod error;
mod field_spaces;
mod forms;
mod keyring;
mod marks;
mod memory;
mod opener;
mod opening;
mod pins;
mod place;
mod prepared;
mod readers;
pub(crate) mod record_proof;
mod repair;
mod restored;
mod rulebook;
mod sealing;
mod signatures;

use bytes::Bytes;
#[doc(inline)]
pub use consortium_confidential::{Header, Names, Opened, PRIVATE, Sealed};

pub use self::disclosure::{Disclosed, DisclosureFile};
pub use self::error::{ConfidentialError, Unreadable};
pub use self::forms::private_keys;
pub(crate) use self::forms::{Form, is_private_write, join, split};
pub use self::keyring::Keyring;
pub use self::opener::{Fetched, Opener, Pages, Verified};
pub(crate) use self::opening::Name;
pub use self::opening::OpenedAnswer;
pub(crate) use self::place::Place;
pub use self::prepared::PreparedWrite;
pub use self::readers::Change;
pub use self::record_proof::{CheckedRule, ProvedRecord, RecordFile, ShownPart, ShownRecord};
pub use self::restored::Repeated;
pub use self::rulebook::PreparedReaders;
pub use self::sealing::Sealer;
pub(crate) use self::sealing::{Earlier, NEVER, Sealing};
pub use self::signatures::{fingerprint, first_announcement, is_signed};
pub use crate::private_prefix::{is_possible, is_private};

/// Shortens `prefix` to `_private/MEMBER/` or `_private/` if the rest of it may be a hidden name.
pub fn public_part(prefix: Bytes) -> Bytes {
    if !is_private(&prefix) {
        return prefix;
    }

    let end = memchr::memchr_iter(b'/', &prefix).nth(1);
    prefix.slice(..end.map_or(PRIVATE.len(), |end| end + 1))
}
