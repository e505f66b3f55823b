//! Counts how much memory and disk space each account uses.
//!
//! Each retained version is charged to the account that signed it, and each key with a value to the
//! account that wrote that value. The counters are in no row and no digest. They follow from the
//! rows, so a member recounts them when it restores a snapshot, and it keeps them in every format.
//! A ledger that is upgraded to format 3 therefore has nothing to convert.
//!
//! Results depend on these charges, so they must not change.

use std::collections::{BTreeMap, BTreeSet};

use consortium_application::map::VALUE_BYTES_MAX;
use consortium_crypto::{Digest, Domain, Hasher};

pub(crate) use super::tally::Tally;
use crate::encoding::forgettable::{STAND_IN_BYTES, digest_in};
use crate::encoding::rows::{Head, Version};
use crate::encoding::size_class::SizeClass;

/// Identifies the way of counting in a saved state. If the charges or the counting ever change,
/// this must change too, or members that reopen their state would disagree with those that recount.
pub(crate) const COUNTING_VERSION: u8 = 1;
/// The charge for a key's place in the map and in the ordered tree, in addition to its length.
const KEY_BYTES: u64 = 128;
/// The charge for a version's metadata, in addition to its key and value.
const VERSION_BYTES: u64 = 128;
/// The charge for a forgettable value until it is erased. The ledger sees only the value's digest,
/// so it must assume the maximum size, unless the writer has declared a size class.
const FORGETTABLE_BYTES: u64 = VALUE_BYTES_MAX as u64;

/// Returns the charge in `key_bytes` for a key that has a value.
pub(crate) fn key_charge(key: &[u8]) -> u64 {
    key.len() as u64 + KEY_BYTES
}

/// Returns the charge in `stored_bytes` for a new version with this value.
pub(crate) fn version_charge(key: &[u8], value: Option<&[u8]>) -> u64 {
    let elsewhere = u64::from(value.is_some_and(is_stand_in)) * FORGETTABLE_BYTES;
    (key.len() + value.map_or(0, <[u8]>::len)) as u64 + VERSION_BYTES + elsewhere
}

/// Returns by how much `class` lowers the charge for a forgettable value.
pub(crate) fn class_refund(class: SizeClass) -> u64 {
    FORGETTABLE_BYTES - class.bytes()
}

/// Returns the name under which `Counters::unerased` counts an account's values of one class. No
/// account has a `/` in its name.
fn with_class(account: &str, class: SizeClass) -> String {
    format!("{account}/{}", class.name())
}

pub(crate) fn is_stand_in(value: &[u8]) -> bool {
    value.len() == STAND_IN_BYTES && digest_in(value).is_some()
}

/// Returns whether `version` is charged for a forgettable value that the members still keep.
fn is_kept_elsewhere(version: &Version) -> bool {
    !version.is_voted()
        && !version.is_forgotten
        && version.value.as_deref().is_some_and(is_stand_in)
}

fn stored_charge(key: &[u8], version: &Version) -> u64 {
    let value = version.value.as_deref();
    if version.is_voted() {
        0
    } else if version.is_forgotten && value.is_some_and(is_stand_in) {
        version_charge(key, value) - FORGETTABLE_BYTES
    } else {
        version_charge(key, value)
    }
}

fn short_name(key: &[u8]) -> Digest {
    Digest::of(Domain::Operation, key)
}

/// Where a version is in its key's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    Newest,
    Earlier,
}

/// The accounts' use of memory and disk space.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) key_bytes: Tally,
    pub(crate) stored_bytes: Tally,
    /// For each key, the accounts of its earlier versions whose forgettable values are still kept,
    /// with their numbers. With this, `forget` releases them without reading the key's history.
    /// Keys are replaced by their [`short_name`], because format 2 does not bound their total size.
    /// Values with a size class are counted separately, under the name from [`with_class`].
    unerased: BTreeMap<Digest, Vec<(Box<str>, u64)>>,
    /// The keys whose entries in `unerased` have changed, if the member saves images.
    changed: Option<BTreeSet<Digest>>,
}

#[cfg(test)]
impl PartialEq for Counters {
    fn eq(&self, other: &Self) -> bool {
        self.key_bytes == other.key_bytes
            && self.stored_bytes == other.stored_bytes
            && self.unerased == other.unerased
    }
}

impl Counters {
    /// Returns the short names of the keys whose [`Counters::unerased_of`] has changed since the
    /// previous call, or of all keys that have any if `is_whole` is set.
    pub(crate) fn take_unerased_keys(&mut self, is_whole: bool) -> BTreeSet<Digest> {
        let changed = self.changed.replace(BTreeSet::new());
        if is_whole {
            self.unerased.keys().copied().collect()
        } else {
            changed.unwrap_or_default()
        }
    }

    /// Hashes who pays for earlier forgettable values.
    pub(crate) fn hash_unerased(&self, hasher: &mut Hasher) {
        for (name, accounts) in &self.unerased {
            for (account, count) in accounts {
                hasher.update(name.as_bytes()).update(&count.to_le_bytes());
                hasher.update(account.as_bytes()).update(&[0]);
            }
        }
    }

    /// Returns how many earlier forgettable values of a key each account pays for.
    pub(crate) fn unerased_of(&self, name: &Digest) -> impl Iterator<Item = (&str, u64)> {
        let accounts = self.unerased.get(name).into_iter().flatten();
        accounts.map(|(account, count)| (&**account, *count))
    }

    /// Records that `account` pays for `count` more earlier forgettable values of a key.
    pub(crate) fn add_unerased(&mut self, name: Digest, account: &str, count: u64) {
        self.note_change(name);
        let accounts = self.unerased.entry(name).or_default();
        match accounts.binary_search_by(|(other, _)| (**other).cmp(account)) {
            Ok(index) => accounts[index].1 += count,
            Err(index) => accounts.insert(index, (account.into(), count)),
        }
    }

    fn note_change(&mut self, name: Digest) {
        if let Some(changed) = &mut self.changed {
            changed.insert(name);
        }
    }

    /// Counts `version` as the newest version of `key`.
    pub(crate) fn add_newest(&mut self, key: &[u8], version: &Version) {
        let account = version.account();
        self.stored_bytes.add(account, stored_charge(key, version));
        if version.value.is_some() && !version.is_voted() {
            self.key_bytes.add(account, key_charge(key));
        }
    }

    /// Reverses [`Counters::add_newest`].
    pub(crate) fn remove_newest(&mut self, key: &[u8], version: &Version) {
        let account = version.account();
        self.stored_bytes
            .subtract(account, stored_charge(key, version));
        if version.value.is_some() && !version.is_voted() {
            self.key_bytes.subtract(account, key_charge(key));
        }
    }

    /// Counts `version` as an earlier version of `key`.
    pub(crate) fn add_earlier(&mut self, key: &[u8], version: &Version) {
        let account = version.account();
        self.stored_bytes.add(account, stored_charge(key, version));
        if is_kept_elsewhere(version) {
            self.add_unerased(short_name(key), account, 1);
        }
    }

    /// Reverses [`Counters::add_earlier`].
    pub(crate) fn remove_earlier(&mut self, key: &[u8], version: &Version) {
        let account = version.account();
        self.stored_bytes
            .subtract(account, stored_charge(key, version));
        if is_kept_elsewhere(version) {
            self.remove_unerased(short_name(key), account);
        }
    }

    fn remove_unerased(&mut self, name: Digest, account: &str) {
        let Some(accounts) = self.unerased.get_mut(&name) else {
            return;
        };

        accounts.retain_mut(|(other, count)| {
            *count -= u64::from(**other == *account);
            *count > 0
        });
        if accounts.is_empty() {
            self.unerased.remove(&name);
        }
        self.note_change(name);
    }

    /// Lowers the charge for a `version` that has been counted to that of its size class.
    pub(super) fn apply_class(
        &mut self,
        key: &[u8],
        version: &Version,
        class: SizeClass,
        position: Position,
    ) {
        if !is_kept_elsewhere(version) {
            return;
        }

        let account = version.account();
        self.stored_bytes.subtract(account, class_refund(class));
        if position == Position::Earlier {
            self.remove_unerased(short_name(key), account);
            self.add_unerased(short_name(key), &with_class(account, class), 1);
        }
    }

    /// Reverses [`Counters::apply_class`].
    pub(super) fn revert_class(
        &mut self,
        key: &[u8],
        version: &Version,
        class: SizeClass,
        position: Position,
    ) {
        if !is_kept_elsewhere(version) {
            return;
        }

        let account = version.account();
        self.stored_bytes.add(account, class_refund(class));
        if position == Position::Earlier {
            self.remove_unerased(short_name(key), &with_class(account, class));
            self.add_unerased(short_name(key), account, 1);
        }
    }

    /// Releases the forgettable values of all versions of `key`. `head` is its state before that.
    pub(crate) fn forget(&mut self, key: &[u8], head: &Head) {
        if is_kept_elsewhere(&head.version) {
            self.stored_bytes
                .subtract(head.version.account(), FORGETTABLE_BYTES);
        }

        self.note_change(short_name(key));
        for (payer, count) in self.unerased.remove(&short_name(key)).unwrap_or_default() {
            let (account, class) = payer.split_once('/').unwrap_or((&payer, ""));
            let class = SizeClass::parse(class.as_bytes());
            let bytes = class.map_or(FORGETTABLE_BYTES, SizeClass::bytes);
            self.stored_bytes.subtract(account, count * bytes);
        }
    }
}
