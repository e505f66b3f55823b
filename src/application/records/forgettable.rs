//! Values that can be forgotten: the ledger holds a salted digest, and the bytes travel beside it.
//!
//! Source: `docs/reference/records.md`. In: a key, a salt, a value. Out: what stands in the ledger.
//! Holds: the digest binds the key, so no other space can keep the bytes alive; without the salt
//! it tells nothing of them. Elsewhere: who keeps and erases the bytes (`node`).

use bytes::Bytes;

use crate::crypto::{Digest, Domain, Hasher};

/// What a value of a forgettable space begins with; 64 lower-case hex digits follow.
const MARK: &str = "forgettable:";

/// What stands in the ledger for `value` under `key`; `salt` is secret and drawn at random.
pub fn stand_in(key: &[u8], salt: &[u8; 32], value: &[u8]) -> Bytes {
    let mut hasher = Hasher::new(Domain::Map);
    hasher
        .update(&[8])
        .update(&(key.len() as u32).to_le_bytes());
    let digest = hasher.update(key).update(salt).update(value).finish();
    format!("{MARK}{digest}").into()
}

/// The salted digest that `value` is, if it has the form of a [`stand_in`].
pub fn digest_in(value: &[u8]) -> Option<Digest> {
    let digits = str::from_utf8(value).ok()?.strip_prefix(MARK)?;
    let is_lower = !digits.contains(|c: char| c.is_ascii_uppercase());
    digits.parse().ok().filter(|_| is_lower)
}
