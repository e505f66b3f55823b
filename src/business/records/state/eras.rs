//! The declarations of all rulebooks so far, each with the block in which it took effect.
//!
//! Members cannot read a part, but the rulebook at its time says which fields it can have. The
//! state retains every version of the declarations, so this is only an index of those rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::read::{ReadError, unknown};

use crate::encoding::declarations::{DECLARATIONS, Declarations};
use crate::encoding::protections::Protection;
use crate::encoding::rows::{self, ENTRY, Head, Version};
use crate::merkle::tree::Tree;

/// The time and the height of a block. The time comes first, because heights start again on a
/// successor ledger.
pub(crate) type When = (u64, u64);

pub(crate) fn when(version: &Version) -> When {
    (version.time_us, version.height)
}

/// The declarations from the oldest to the newest. Cloning it takes constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Eras {
    all: Arc<Vec<(When, Declarations)>>,
    /// The spaces whose private fields have ever been changed. Writes to others need no look back.
    regrouped: Arc<BTreeSet<Bytes>>,
}

impl Eras {
    pub(super) fn load(tree: &Tree) -> Result<Self, ReadError> {
        let key = DECLARATIONS.as_bytes();
        let Some(body) = tree.get(&rows::row(ENTRY, key)) else {
            return Ok(Self::default());
        };
        let head = Head::from_body(&body)?;

        let mut versions = Vec::new();
        for number in head.oldest..head.version.number {
            if let Some(body) = tree.get(&rows::earlier(key, number)) {
                versions.push(Version::read(&body, 0)?);
            }
        }
        versions.push(head.version);

        let mut eras = Self::default();
        for version in versions {
            let value = version.value.as_deref().unwrap_or_default();
            let (declarations, _) =
                Declarations::from_value(value).or(Err(unknown("row", ENTRY)))?;
            eras.push(when(&version), declarations);
        }
        Ok(eras)
    }

    pub(crate) fn push(&mut self, adopted: When, declarations: Declarations) {
        if self.newest() == Some(&declarations) {
            return;
        }

        for prefix in declarations.prefixes() {
            let before = self.protections_of(prefix).next_back();
            if let (Some(before), Some(now)) = (before, declarations.protection_of(prefix))
                && !before.groups.is_empty()
                && before.groups != now.groups
            {
                Arc::make_mut(&mut self.regrouped).insert(prefix.clone());
            }
        }
        Arc::make_mut(&mut self.all).push((adopted, declarations));
    }

    pub(crate) fn newest(&self) -> Option<&Declarations> {
        self.all.last().map(|(_, declarations)| declarations)
    }

    /// Returns whether a rulebook has changed the private fields of the space of `key`.
    pub(crate) fn is_regrouped(&self, key: &[u8]) -> bool {
        self.regrouped.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Returns the last declarations that have the space of `key`, which may be retired.
    pub(crate) fn last_with(&self, key: &[u8]) -> Option<&Declarations> {
        let mut all = self.all.iter().rev().map(|(_, declarations)| declarations);
        all.find(|declarations| declarations.fields_of(key).is_some())
    }

    /// Returns the declarations under which `key` was written at `written`. If they have no
    /// protections, the first later ones that do stand in for them.
    pub(crate) fn at(&self, key: &[u8], written: When) -> Option<&Declarations> {
        let later = self.all.partition_point(|(adopted, _)| *adopted < written);
        let from_then = self.all[later.saturating_sub(1)..].iter();
        from_then
            .map(|(_, declarations)| declarations)
            .find(|declarations| declarations.protection_of(key).is_some())
    }

    /// Returns whether a vote on the data of a company must leave `key` as it is. `is_owner` says
    /// whether that company alone owns its space.
    pub(crate) fn spares(&self, key: &[u8], is_owner: bool) -> bool {
        let Some(last) = self.last_with(key) else {
            return false;
        };

        // Others may still hold records from a time when the space was shared.
        let is_own = last.protection_of(key).is_some()
            && self.protections_of(key).all(|protection| protection.is_own);
        !(is_own && is_owner)
    }

    fn protections_of(&self, key: &[u8]) -> impl DoubleEndedIterator<Item = &Protection> {
        let all = self.all.iter();
        all.filter_map(move |(_, declarations)| declarations.protection_of(key))
    }
}
