//! Audiences, for which a member shares tables that only some readers can decrypt.
//!
//! The tables of the audience `deals` of `alice` are in the confidential space
//! `_private/alice/_tables/deals/`. Once decrypted, that space has the same layout as
//! `_tables/alice/`. The functions of this crate that take an *owner* therefore also accept the
//! name `alice/deals`, which no member can have.

use super::place::NAME_BYTES_MAX;

pub(super) const PRIVATE: &str = "_private/";
pub(super) const INFIX: &str = "/_tables/";

/// The name of the entry that lists the names which its operation deletes. A deletion has no
/// envelope, so readers could not otherwise tell which row a hidden name stood for.
pub const DELETED: &str = "deleted";

/// Returns whether an audience can have this name: 1 to 63 ASCII letters, digits, `_` and `-`.
pub fn is_audience_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Returns the member and the audience if `owner` has the form `MEMBER/AUDIENCE`.
pub fn split_owner(owner: &str) -> Option<(&str, &str)> {
    owner.split_once('/')
}

/// Returns `MEMBER/AUDIENCE` if `key` lies in the space of an audience, or is its prefix.
pub fn audience_of(key: &[u8]) -> Option<String> {
    let rest = key.strip_prefix(PRIVATE.as_bytes())?;
    let mut elements = rest.splitn(4, |byte| *byte == b'/');
    let mut next = || str::from_utf8(elements.next()?).ok();
    let member = next()?;
    let infix = next()?;
    let name = next()?;

    let is_audience = infix == INFIX.trim_matches('/') && is_audience_name(name);
    if !is_audience || elements.next().is_none() {
        return None;
    }
    Some([member, "/", name].concat())
}

/// Returns the name of the database schema that has the copies of the tables of `owner`, unless the
/// operator chooses another one.
pub fn schema_name(owner: &str) -> String {
    owner.replacen('/', "_for_", 1)
}
