//! Decides which changes need the approval of two people.
//!
//! The settings name spaces, but the partners can rename one, even by a vote without this company.
//! The desk therefore remembers the prefixes that the names have had, until the setting changes.

use std::collections::BTreeSet;
use std::sync::MutexGuard;

use consortium_client::unstable::lock;
use consortium_crypto::{Digest, sha256};
use consortium_records::Update;

use super::case::Case;
use crate::access::caller::Caller;
use crate::config::{ALL_SPACES, Config, covers};
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::review::unknown_space;
use crate::spaces::ActiveRulebook;
use crate::store::{CENTURY, Shelf, Store};
use crate::writes::plan::terms_of;

/// The spaces that have needed two people under the present settings.
#[derive(Clone)]
pub(crate) struct Prefixes {
    for_agreements: Listed,
    for_all_changes: Listed,
}

/// The names in one setting, and the prefixes that they have had.
#[derive(Clone)]
struct Listed {
    id: Digest,
    names: BTreeSet<String>,
    prefixes: BTreeSet<Vec<u8>>,
}

pub(crate) fn remembered(store: &Store, config: &Config) -> Result<Prefixes, Problem> {
    let load = |label: &str, names: BTreeSet<String>| {
        let joined = Vec::from_iter(names.iter().map(String::as_str)).join("\0");
        let id = sha256(&[label.as_bytes(), joined.as_bytes()]);
        let prefixes = store.get(Shelf::TwoPeople, &id)?.unwrap_or_default();
        Ok::<_, Problem>(Listed {
            id,
            names,
            prefixes,
        })
    };

    Ok(Prefixes {
        for_agreements: load("", config.two_people.clone())?,
        for_all_changes: load(
            "all changes:",
            config.two_people_for.keys().cloned().collect(),
        )?,
    })
}

impl Listed {
    /// For the keys outside the rulebook, pass [`ALL_SPACES`].
    fn has(&self, name: &str, rulebook: &ActiveRulebook) -> bool {
        if self.names.is_empty() {
            return false;
        }
        if covers(&self.names, name) || name == ALL_SPACES {
            return true;
        }
        rulebook
            .named(name)
            .is_some_and(|space| self.prefixes.contains(&space.prefix[..]))
    }
}

impl Desk {
    /// Returns how many people a change in the space `name` can need.
    pub(crate) fn approvers_max(&self, name: &str, rulebook: &ActiveRulebook) -> usize {
        let all = self.prefixes();
        1 + usize::from(
            all.for_agreements.has(name, rulebook) || all.for_all_changes.has(name, rulebook),
        )
    }

    /// Returns how many different people must approve an agreement or a draft.
    pub(super) async fn approvers_needed(
        &self,
        case: &Case,
        rulebook: &ActiveRulebook,
    ) -> Result<usize, Problem> {
        let is_listed = |name: &String| self.prefixes().for_agreements.has(name, rulebook);
        let terms = terms_of(case.opened.as_ref().unwrap_or(&case.sealed));
        let needs_two = case.spaces.iter().any(is_listed)
            || case
                .draft
                .as_ref()
                .is_some_and(|draft| draft.needs_two_people)
            || self.needs_two_people(&terms, None, rulebook).await?;
        Ok(1 + usize::from(needs_two))
    }

    /// Fails unless `caller` alone may have `terms` written.
    pub(crate) async fn require_one_person(
        &self,
        terms: &Update,
        caller: &Caller,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        require_known(self.config.two_people_for.keys(), rulebook)?;
        if self.needs_two_people(terms, Some(caller), rulebook).await? {
            return Err(Code::NeedsApproval.because(
                "two people must approve these changes, so nothing was written. Send them to \
                 /v1/proposals, with an empty list of parties if they need no partner",
            ));
        }
        Ok(())
    }

    /// Applies `[two_people_for]`. A limit does not help an `author` from whom its field is hidden,
    /// because the answer would tell them on which side of it the amount lies.
    pub(super) async fn needs_two_people(
        &self,
        terms: &Update,
        author: Option<&Caller>,
        rulebook: &ActiveRulebook,
    ) -> Result<bool, Problem> {
        let changes = terms.outline().changes;
        let mut names = BTreeSet::from_iter(changes.iter().map(|(key, _)| rulebook.name_for(key)));
        names.retain(|name| self.prefixes().for_all_changes.has(name, rulebook));

        let thresholds = &self.config.two_people_for;
        for name in names {
            if let Some(space) = rulebook.named(name)
                && let Some(threshold) = thresholds.get(name).or(thresholds.get(ALL_SPACES))
                && let (Some(field), Some(limit)) = (&threshold.field, threshold.limit())
                && author.is_none_or(|author| author.sees(rulebook, name, field))
                && Box::pin(self.is_within(terms, space, field, limit)).await?
            {
                continue;
            }
            return Ok(true);
        }
        Ok(false)
    }

    pub(crate) async fn remember_two_people(
        &self,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        let mut all = self.prefixes().clone();
        for listed in [&mut all.for_agreements, &mut all.for_all_changes] {
            let count_before = listed.prefixes.len();
            let spaces = listed.names.iter().filter_map(|name| rulebook.named(name));
            listed
                .prefixes
                .extend(spaces.map(|space| space.prefix.to_vec()));
            if listed.prefixes.len() > count_before {
                self.store
                    .put(Shelf::TwoPeople, &listed.id, &listed.prefixes, CENTURY)
                    .await?;
            }
        }

        *self.prefixes() = all;
        Ok(())
    }

    fn prefixes(&self) -> MutexGuard<'_, Prefixes> {
        lock(&self.two_people_prefixes)
    }
}

/// Fails if one of the `names` is no space, because a renamed space would lose its protection.
pub(super) fn require_known<'c>(
    names: impl Iterator<Item = &'c String>,
    rulebook: &ActiveRulebook,
) -> Result<(), Problem> {
    let Some(name) = unknown_space(names, rulebook) else {
        return Ok(());
    };
    Err(Code::Unavailable.because(format!(
        "the desk cannot sign this until its operator has corrected `two_people` or \
         `two_people_for`, because the rulebook has no space '{name}'"
    )))
}
