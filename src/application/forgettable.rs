//! Tells a member which erasable (forgettable) values it must store, and which it must erase.
//!
//! For such a value, the state has only a salted digest, called the *stand-in*. Members keep the
//! value itself outside the chain, so that they can erase it without invalidating a proof. Storing,
//! fetching and archiving the values is the member's work. Only the application can read the
//! stand-ins from its state, which it does through [`Forgettable`].
//!
//! The implementation is registered with `inventory`, and serves every application that offers
//! [`Service::ForgettableValues`]. An application that wraps another one therefore has to forward
//! only [`Application::offers`] and the queries of its [`Reader`].

use std::ops::RangeInclusive;

use bytes::Bytes;
use consortium_crypto::{Digest, Domain, Hasher};

use crate::{Application, Change, Reader, Service, Unprovided};

/// Returns the digest that the state has for `key` instead of `value`. `salt` must be random and
/// secret.
pub fn salted_digest(key: &[u8], salt: &[u8; 32], value: &[u8]) -> Digest {
    let mut hasher = Hasher::new(Domain::Map);
    hasher
        .update(&[8])
        .update(&(key.len() as u32).to_le_bytes());
    hasher.update(key).update(salt).update(value).finish()
}

/// Reads from a state which values are wanted. No method changes the state or affects a result.
///
/// A value is *proposed* if no version has it yet, but a pending decision would write it. A key is
/// *released* if it has left the state for an archive. A member then deletes its values, although
/// they do not count as erased.
pub trait Forgettable: Sync {
    /// Returns the key prefixes whose values are erasable.
    fn prefixes(&self, state: &dyn Reader) -> Box<dyn Prefixes>;

    /// Returns the versions of `key`, or `None` if it has none or its values are not erasable.
    fn stand_ins<'a>(&self, state: &'a dyn Reader, key: &'a [u8])
    -> Option<Box<dyn StandIns + 'a>>;

    /// Returns whether the values of `key` are erasable, even if it has none yet.
    fn is_erasable(&self, state: &dyn Reader, key: &[u8]) -> bool;

    /// Returns a number that rises with every erasure after which a waiting write of `key` must not
    /// succeed, even if `key` has no version yet.
    fn erasures(&self, state: &dyn Reader, key: &[u8]) -> u64;

    /// Returns the salted digests that `operation` would write or propose, whatever their keys.
    fn written(&self, operation: &[u8]) -> Vec<Written>;

    /// Returns whether `value` must not be stored for `key`, because it would have to be encrypted.
    fn is_unsealed(&self, state: &dyn Reader, key: &[u8], salt: &[u8; 32], value: &[u8]) -> bool;

    /// Returns whether `key` is released.
    fn is_released(&self, state: &dyn Reader, key: &[u8]) -> bool;

    /// Returns whether any key with erasable values is released.
    fn has_released(&self, state: &dyn Reader) -> bool;

    /// Returns whether `state` has, or has had, a prefix under which values can be proposed.
    fn admits_proposals(&self, state: &dyn Reader) -> bool;

    /// Returns whether the value with `digest` is proposed for `key`.
    fn is_proposed(&self, state: &dyn Reader, key: &[u8], digest: &Digest) -> bool;

    /// Returns one page of the values that may be proposed, from the position `from`, which is
    /// empty at first. [`Forgettable::is_proposed`] decides for each of them.
    fn proposed(&self, state: &dyn Reader, from: &[u8]) -> Vec<ProposedValue>;
}

/// The key prefixes whose values are erasable.
pub trait Prefixes: Send {
    /// Updates the prefixes from `changes`, which must be sorted by key. Returns the keys whose
    /// wanted values may have changed.
    fn touched(&mut self, changes: &[Change]) -> Vec<Bytes>;

    /// Returns the next page of the keys that have or have had erasable values, starting at the key
    /// `from`. The page is empty at the end.
    fn keys(&self, state: &dyn Reader, from: &[u8]) -> Vec<Bytes>;
}

/// The versions of one key whose values are erasable. They are numbered from 1.
pub trait StandIns {
    /// Returns the lowest version number whose value may still be needed. Every earlier version has
    /// been erased or is no longer retained. The number never decreases.
    fn floor(&self) -> u64;

    /// Returns the number of the newest version.
    fn newest(&self) -> u64;

    /// Returns the highest version number whose value has been erased on request.
    fn forgotten(&self) -> u64;

    /// Returns whether version `number` admits a value of `value_bytes`.
    fn admits(&self, number: u64, value_bytes: u64) -> bool;

    /// Returns the version number and salted digest of each retained version in the range
    /// `numbers`, newest first. Deletions are skipped.
    fn digests(&self, numbers: RangeInclusive<u64>) -> Versions<'_>;

    /// Returns the salted digest in version `number`, unless that is a deletion or is no longer
    /// retained.
    fn digest(&self, number: u64) -> Option<Digest> {
        let (_, digest) = self.digests(number..=number).next()?;
        Some(digest)
    }

    /// Returns whether an erased version has the salted digest `digest`. Digests are public, so a
    /// writer could store the same digest again. Doing so must not bring the erased value back.
    fn was_forgotten(&self, digest: &Digest) -> bool {
        let mut erased = self.digests(1..=self.forgotten());
        erased.any(|(_, found)| found == *digest)
    }
}

/// The numbers and salted digests of some versions of a key.
pub type Versions<'a> = Box<dyn Iterator<Item = (u64, Digest)> + 'a>;

/// A salted digest that an operation would write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The stored key.
    pub key: Bytes,
    /// The value's salted digest.
    pub digest: Digest,
    /// The size of the longest value that the new version would admit.
    pub value_bytes_max: u64,
}

/// A value that a pending decision would write.
#[derive(Clone, Debug)]
pub struct ProposedValue {
    /// The stored key.
    pub key: Bytes,
    /// The value's salted digest.
    pub digest: Digest,
    /// The position after this value.
    pub next: Vec<u8>,
}

/// Registers the program's [`Forgettable`], with `inventory::submit!(Registration(&VALUES))`.
pub struct Registration(pub &'static dyn Forgettable);

inventory::collect!(Registration);

/// Returns the implementation for `application`, or `None` if it has no erasable values.
///
/// # Errors
///
/// Fails if the application offers the service, but the program has no implementation or several.
pub fn of(application: &dyn Application) -> Result<Option<&'static dyn Forgettable>, Unprovided> {
    let all = inventory::iter::<Registration>().map(|Registration(values)| *values);
    Service::ForgettableValues.provider(application, all)
}
