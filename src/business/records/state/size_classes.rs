//! Stores the size classes of forgettable values, and lowers their charges accordingly.
//!
//! Older clients must be able to decode every version, so a class has a row of its own. A version
//! is first counted like any other, at the maximum size, and its class then refunds the difference.
//!
//! Invariants:
//! - A class row exists only as long as its version does. Tested by
//!   `a_size_class_is_removed_with_its_version`.

use bytes::Bytes;

use super::counters::{Counters, Position, is_stand_in};
use super::draft::Draft;
use crate::encoding::rows::{self, ENTRY, Head, SIZE_CLASSES, Version};
use crate::encoding::size_class::SizeClass;
use crate::merkle::tree::Tree;

impl Draft {
    /// Returns the size class of a version of `key`, if it has one.
    pub(super) fn class_of(&self, key: &[u8], version: &Version) -> Option<SizeClass> {
        if !version.value.as_deref().is_some_and(is_stand_in) {
            return None;
        }

        SizeClass::parse(&self.row(&rows::size_class(key, version.number))?)
    }

    /// Returns the class that the current operation has declared for `value`.
    pub(crate) fn declared_class_of(&self, value: Option<&[u8]>) -> Option<SizeClass> {
        if value.is_some_and(is_stand_in) {
            self.declared_class
        } else {
            None
        }
    }

    /// Gives the declared class to a new version, which has just been counted.
    pub(super) fn add_class(&mut self, key: &[u8], version: &Version) {
        if let Some(class) = self.declared_class_of(version.value.as_deref()) {
            self.counters
                .apply_class(key, version, class, Position::Newest);
            let row = rows::size_class(key, version.number);
            self.set(row, Some(Bytes::from(class.name())));
        }
    }

    /// Removes the class of a version. Call it just before the version leaves the counters.
    pub(crate) fn remove_class(&mut self, key: &[u8], version: &Version, position: Position) {
        if let Some(class) = self.class_of(key, version) {
            self.counters.revert_class(key, version, class, position);
            self.set(rows::size_class(key, version.number), None);
        }
    }
}

/// Applies all size classes to `counters`, which have counted the versions in `tree`.
pub(super) fn recount(tree: &Tree, counters: &mut Counters) {
    let mut count = |row: &[u8], body: &[u8]| {
        let (key, number) = rows::read_size_class(row)?;
        let class = SizeClass::parse(body)?;
        let head = Head::from_body(&tree.get(&rows::row(ENTRY, key))?).ok()?;

        if number == head.version.number {
            counters.apply_class(key, &head.version, class, Position::Newest);
        } else {
            let body = tree.get(&rows::earlier(key, number))?;
            let version = Version::read(&body, head.forgotten).ok()?;
            counters.apply_class(key, &version, class, Position::Earlier);
        }
        Some(())
    };

    tree.scan(SIZE_CLASSES, |row, body| {
        count(&row, &body);
        true
    });
}
