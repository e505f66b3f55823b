//! Reads the spaces and closings around a step, and decides which of them it removes or erases.
//!
//! The decisions mirror those of `records`, which `docs/operate/quotas.md` describes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use consortium_records::unstable::is_held_by_others;
use consortium_records::{
    FieldSpace, Keep, LIMIT_MAX, Operation, Phase, Query, RULEBOOK, Range, Space, SpaceChange,
    is_for_fields,
};
use consortium_rulebook::{Edition, Rulebook};

use super::findings::account_of;
use super::{Effect, ErasedBook, Reason, Subject, check_room};
use crate::ledger::Scan;

/// The spaces, closings and requests for closings that overlap a prefix.
#[derive(Default)]
pub(super) struct Catalog {
    /// The ledger bounds their number.
    spaces: BTreeMap<Bytes, Space>,
    pub(super) closings: Vec<Closed>,
    /// The account that has requested each prefix. The ledger bounds their number.
    requests: BTreeMap<Bytes, String>,
    /// Whether the rulebook protects each prefix that it declares. This is read only for the
    /// removal of an account.
    declared: BTreeMap<Bytes, bool>,
    /// Whether the ledger's format lets the records of others outlast the removal of an account.
    pub(super) has_protections: bool,
    /// The prefixes that such a removal keeps, each with whether it loses its owner's records.
    lasting: BTreeMap<Bytes, bool>,
    pub(super) is_complete: bool,
}

/// The facts about a closing that matter here. Its whole record can be far larger.
pub(super) struct Closed {
    pub(super) prefix: Bytes,
    /// Whether dropping has begun, so that the closing can no longer be cancelled.
    pub(super) is_final: bool,
    account: String,
    dropped_keys: u64,
}

/// Returns the prefix within which `operation` can remove or freeze data, if it can.
pub(super) fn scope_of(operation: &Operation) -> Option<Bytes> {
    if let Operation::Close(prefix)
    | Operation::RemoveSpace(prefix)
    | Operation::ClearSpace(prefix)
    | Operation::Forget(prefix) = operation
    {
        return Some(prefix.clone());
    }
    if let Operation::ChangeSpace(prefix, change) = operation
        && shortens(change, Keep::default())
    {
        return Some(prefix.clone());
    }
    matches!(operation, Operation::RemoveAccount(_)).then(Bytes::new)
}

/// Returns whether `change` retains less than `keep`. A limit of 0 stands for no limit.
pub(super) fn shortens(change: &SpaceChange, keep: Keep) -> bool {
    let is_lower = |new: Option<u32>, old: u32| match new {
        None | Some(0) => false,
        Some(new) => old == 0 || new < old,
    };
    is_lower(change.keep_versions, keep.versions) || is_lower(change.keep_seconds, keep.seconds)
}

/// Returns the rulebook in effect, if there is one that this release can read.
pub(super) async fn rulebook(scan: &Scan<'_>) -> Result<Option<Rulebook>, Reason> {
    let text = scan.value(RULEBOOK).await?;
    Ok(text.and_then(|text| Rulebook::parse(&String::from_utf8_lossy(&text)).ok()))
}

impl Catalog {
    pub(super) async fn read(&mut self, scan: &Scan<'_>, scope: &Bytes) -> Result<(), Reason> {
        let range = Range::of(scope.clone());
        let spaces = Query::Spaces(range.clone()).limited(LIMIT_MAX);
        scan.each_page(spaces, |page| {
            for space in &page.answer.spaces {
                self.spaces.insert(space.prefix.clone(), space.clone());
            }
        })
        .await?;

        let requests = Query::ClosingRequests(range.clone()).limited(LIMIT_MAX);
        scan.each_page(requests, |page| {
            for request in &page.answer.closing_requests {
                let signer = request.requested_by.signer.as_deref();
                let account = signer.map_or("", account_of).to_owned();
                self.requests.insert(request.prefix.clone(), account);
            }
        })
        .await?;

        let closings = Query::Closings(range).limited(LIMIT_MAX);
        let mut next = scan.first(closings).await?;
        while let Some(page) = next {
            for closing in &page.answer.closings {
                check_room(self.closings.len())?;
                self.closings.push(Closed {
                    prefix: Bytes::copy_from_slice(&closing.prefix),
                    is_final: closing.phase >= Phase::Dropping,
                    account: closing.account.clone(),
                    dropped_keys: closing.dropped_keys,
                });
            }
            next = scan.next(&page).await?;
        }

        if scope.is_empty() {
            self.read_rulebook(scan).await?;
        }
        Ok(())
    }

    async fn read_rulebook(&mut self, scan: &Scan<'_>) -> Result<(), Reason> {
        // If the text is from a later release, every space counts as removed, which is the worse
        // case.
        let Some(rulebook) = rulebook(scan).await? else {
            return Ok(());
        };

        for space in rulebook.spaces() {
            // A confidential space needs no protection, because its prefix rules out plain text.
            let is_protected = space.readers.is_none()
                && (space.settings.is_forgettable || space.has_private_fields());
            self.declared.insert(space.prefix.clone(), is_protected);
        }
        if !self.has_protections || rulebook.edition() == Edition::First {
            return Ok(());
        }

        for space in rulebook.spaces() {
            let is_own = rulebook.is_own(space);
            self.lasting.insert(space.prefix.clone(), is_own);
            if let Some(prefix) = space.documents_prefix() {
                self.lasting.insert(prefix.into(), is_own);
            }
        }
        for prefix in self.spaces.keys().filter(|prefix| is_for_fields(prefix)) {
            self.lasting.insert(prefix.clone(), false);
        }
        Ok(())
    }

    /// Returns the prefixes whose records outlast the removal that is `subject`.
    fn spared(&self, subject: &Subject) -> BTreeSet<Bytes> {
        let mut spared = BTreeSet::new();
        for (prefix, is_own) in &self.lasting {
            let space = self.spaces.get(prefix);
            if !(*is_own && space.is_some_and(|space| covers(subject, space))) {
                spared.insert(prefix.clone());
            }
        }

        let undeclared = self.spaces.values();
        let shared = undeclared.filter(|space| self.is_undeclared_and_shared(subject, space));
        spared.extend(shared.map(|space| space.prefix.clone()));
        spared
    }

    fn is_undeclared_and_shared(&self, subject: &Subject, space: &Space) -> bool {
        let Subject::Account(account) = subject else {
            return false;
        };
        self.has_protections
            && !self.lasting.contains_key(&space.prefix)
            && is_held_by_others(space, account)
    }

    fn removes(&self, subject: &Subject, space: &Space) -> bool {
        covers(subject, space)
            && !self.lasting.contains_key(&space.prefix)
            && !self.is_undeclared_and_shared(subject, space)
    }

    /// Returns whether `subject` removes `space` together with the entries of all its writers.
    pub(super) fn clears(&self, subject: &Subject, space: &Space) -> bool {
        let takes_entries =
            space.rules.is_forgettable || matches!(subject, Subject::SpaceWithEntries(_));
        takes_entries && self.removes(subject, space)
    }

    /// Takes the spaces that the rulebook protects out of the removed ones. This must follow the
    /// counting, because a forgettable space loses its entries even if it stays.
    pub(super) fn apply_rulebook(&self, effect: &mut Effect) {
        for (prefix, is_protected) in &self.declared {
            if !effect.spaces.contains(prefix) {
                continue;
            }

            if *is_protected {
                effect.spaces.remove(prefix);
                effect.kept_spaces.insert(prefix.clone());

                // The values in closed books are erased only once their space is gone.
                let books = &mut effect.erased_books;
                books.retain(|book| !book.prefix.starts_with(prefix));
            } else {
                effect.declared_spaces.insert(prefix.clone());
            }
        }
    }

    /// Returns whether `prefix` is a field space that the removal of an account leaves in place, if
    /// the ledger's format has that rule.
    pub(super) fn has_closed_parts(&self, prefix: &[u8]) -> bool {
        let is_lasting = FieldSpace::of(prefix).is_some_and(|(space, _)| !space.is_erasable);
        let mut closings = self.closings.iter();
        is_lasting && closings.any(|closed| closed.is_final && closed.prefix.starts_with(prefix))
    }

    /// Returns the space that contains `key`.
    pub(super) fn space_of(&self, key: &[u8]) -> Option<&Space> {
        let mut earlier = self.spaces.range::<[u8], _>((Unbounded, Included(key)));
        let (prefix, space) = earlier.next_back()?;
        key.starts_with(prefix).then_some(space)
    }

    /// Returns what `operation` removes or freezes. If its space could not be read, this assumes
    /// the worse case.
    pub(super) fn subject_of(&self, operation: &Operation) -> Option<Subject> {
        if let Operation::Close(prefix) = operation {
            return Some(Subject::Closing(prefix.clone()));
        }
        if let Operation::RemoveAccount(account) = operation {
            return Some(Subject::Account(account.clone()));
        }
        if let Operation::Forget(key) = operation {
            return Some(Subject::Values(key.clone()));
        }

        let prefix = scope_of(operation)?;
        let space = self.spaces.get(&prefix);
        if space.is_none() && self.is_complete {
            return None;
        }

        if let Operation::ChangeSpace(_, change) = operation {
            let keep = space.map(|space| space.rules.keep).unwrap_or_default();
            return shortens(change, keep).then_some(Subject::History(prefix));
        }

        let is_plain = space.is_some_and(|space| !space.rules.is_forgettable);
        if is_plain && matches!(operation, Operation::RemoveSpace(_)) {
            return Some(Subject::Space(prefix));
        }
        Some(Subject::SpaceWithEntries(prefix))
    }

    /// Returns the part of an effect that follows from the spaces and closings alone.
    pub(super) fn outline(&self, subject: Subject) -> Effect {
        let mut effect = Effect::new(subject);
        let subject = &effect.subject;
        let spaces = self.spaces.values();
        let removed = spaces.filter(|space| self.removes(subject, space));
        effect.spaces = removed.map(|space| space.prefix.clone()).collect();
        effect.spared = self.spared(subject);

        if let Subject::SpaceWithEntries(prefix) = subject
            && let Some(space) = self.spaces.get(prefix)
        {
            effect.leaves_private_fields = space.rules.has_private_fields();
        }

        for (prefix, account) in &self.requests {
            let is_ended = self
                .space_of(prefix)
                .is_some_and(|space| self.removes(subject, space))
                || matches!(subject, Subject::Account(name) if name == account)
                || matches!(subject, Subject::Closing(other) if other != prefix);
            if is_ended {
                effect.cancelled_closings.push(prefix.clone());
            }
        }

        for closing in &self.closings {
            let space = self.space_of(&closing.prefix);
            let is_cleared = space.is_some_and(|space| self.clears(subject, space));
            let is_own = matches!(subject, Subject::Account(name) if *name == closing.account);
            if !closing.is_final && (is_cleared || is_own) {
                effect.cancelled_closings.push(closing.prefix.clone());
                continue;
            }

            let has_key =
                matches!(subject, Subject::Values(key) if key.starts_with(&closing.prefix));
            if let Some(space) = space
                && space.rules.is_forgettable
                && (is_cleared || has_key)
            {
                effect.erased_books.push(ErasedBook {
                    prefix: closing.prefix.clone(),
                    entries: None,
                    dropped_keys: closing.dropped_keys,
                    writers: space.rules.writers.clone(),
                });
            }
        }
        effect
    }
}

fn covers(subject: &Subject, space: &Space) -> bool {
    match subject {
        Subject::SpaceWithEntries(prefix) | Subject::Space(prefix) => space.prefix == *prefix,
        // A joint space stays with its other owners, because their names differ from `account`.
        Subject::Account(account) => space.owner.member() == Some(account.as_str()),
        Subject::Closing(_) | Subject::History(_) | Subject::Values(_) => false,
    }
}
