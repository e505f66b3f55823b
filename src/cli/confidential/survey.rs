//! Finds the confidential spaces that reject writes because a reader's key has lost its name.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::advice;
use crate::api::Signers;
use crate::application::records::{ConfidentialSpace, Query, Range, Who};
use crate::cli::failure::Failure;
use crate::cli::reads::scan::Scan;
use crate::cli::target::Targets;
use crate::cli::terminal;
use crate::client::confidential::PRIVATE;
use crate::crypto::PublicKey;

/// A confidential space with its owner.
pub(crate) struct Owned {
    pub(crate) owner: Who,
    pub(crate) space: ConfidentialSpace,
}

/// Returns the confidential spaces that belong to one of `members` or its clients, or else all.
pub(crate) async fn spaces(
    targets: &Targets,
    members: Option<&[&str]>,
) -> Result<Vec<Owned>, Failure> {
    let scan = Scan::start(targets).await?;
    let mut listed = Vec::new();
    let query = Query::Spaces(Range::of(PRIVATE));
    scan.each_page(query, |page| {
        listed.extend(page.answer.spaces.iter().cloned())
    })
    .await?;

    let mut found = Vec::new();
    for space in listed {
        let owner = space.owner;
        if members.is_none_or(|members| owner.accounts().any(|account| members.contains(&account)))
        {
            let readers = containing(&scan, space.prefix).await?;
            found.extend(readers.map(|space| Owned { owner, space }));
        }
    }

    Ok(found)
}

/// Returns the existing confidential space that contains the stored `key`.
pub(crate) async fn containing(
    scan: &Scan<'_>,
    key: Bytes,
) -> Result<Option<ConfidentialSpace>, Failure> {
    let query = Query::Confidential {
        key,
        reader: None,
        from: 1,
        limit: 1,
    };
    let page = scan.first(query).await?;

    let space = page.and_then(|page| page.answer.confidential);
    Ok(space.filter(|space| !space.is_removed))
}

pub(super) async fn has_reading_key(targets: &Targets, key: &PublicKey) -> Result<bool, Failure> {
    let scan = Scan::start(targets).await?;
    let page = scan.first(Query::ReadingKeys(vec![*key])).await?;
    Ok(page.is_some_and(|page| !page.answer.reading_keys.is_empty()))
}

impl Owned {
    /// Returns the readers that have lost their names, each with the key that has that name now.
    pub(crate) fn lost(&self, names: &Signers) -> BTreeMap<PublicKey, Option<PublicKey>> {
        let readers = self.space.readers.iter();
        let now = readers.map(|(key, reader)| (*key, names.key_of(&reader.who.to_string())));
        now.filter(|(key, now)| Some(*key) != *now).collect()
    }

    /// Returns whether the ledger lets `key` change the readers, as an owner that is a reader.
    pub(crate) fn is_managed_by(&self, key: &PublicKey, names: &Signers) -> bool {
        let is_its = |name: &str| names.key_of(name) == Some(*key);
        self.space.readers.contains_key(key)
            && (is_its(&self.owner.to_string()) || self.owner.accounts().any(is_its))
    }

    /// Returns whether the owner, or every joint owner, has a key that can change the readers.
    pub(super) fn is_repairable(&self, names: &Signers) -> bool {
        let readers = self.space.readers.keys();
        readers.filter(|key| self.is_managed_by(key, names)).count()
            >= self.owner.accounts().count()
    }

    /// Returns the first epoch that `key` can read, or `u32::MAX` if it can read none.
    pub(crate) fn first_epoch(&self, key: &PublicKey) -> u32 {
        let reader = self
            .space
            .readers
            .get(key)
            .filter(|reader| reader.first_epoch > 0);
        reader.map_or(u32::MAX, |reader| reader.first_epoch)
    }

    pub(crate) fn prefix(&self) -> String {
        advice::word(&self.space.prefix)
    }

    /// If the space is blocked, says why, and who must do what.
    pub(crate) fn problem(&self, names: &Signers) -> Option<String> {
        let lost = self.lost(names);
        if lost.is_empty() {
            return None;
        }

        let prefix = self.prefix();
        let lost = Vec::from_iter(
            lost.keys()
                .map(|key| self.space.readers[key].who.to_string()),
        );
        Some(terminal::line(&format!(
            "the confidential space {prefix} rejects writes, because the key of {} has lost its \
             name. {}",
            lost.join(" and of "),
            self.remedy(names)
        )))
    }

    fn remedy(&self, names: &Signers) -> String {
        let prefix = self.prefix();
        let owner = &self.owner;

        if self.is_repairable(names) {
            // Without --trust, the command shows each new key before the owner confirms it.
            return format!("Its owner {owner} must run `consortium space repair`");
        }
        if self.lost(names).len() == self.space.readers.len() {
            return format!(
                "It has no reader left. Name a revoked key again and run `consortium client \
                 replace`, or give the space up with `consortium space remove {prefix} --vote`"
            );
        }

        let has_left = owner
            .accounts()
            .any(|account| names.key_of(account).is_none());
        format!(
            "Its owner {owner} can no longer change the readers, so hand it over with `consortium \
             space change {prefix} --owner READER{}`. That reader then runs `consortium space \
             repair`",
            if has_left { " --vote" } else { "" }
        )
    }
}
