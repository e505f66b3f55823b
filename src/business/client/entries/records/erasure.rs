//! Erases the erasable private fields of a record, in all its versions, and keeps them erased.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::sha256;
use consortium_records::unstable::{erasure_count_key, stated_erasures};
use consortium_records::{
    FieldSpace, LIMIT_MAX, Query, Range, Transaction, record_of_part, references_in,
};
use consortium_rulebook::{Group, Space};

use super::open::{Opening, block_of, read_boxed, stored_value};
use super::rulebooks::FUTURE;
use super::together::in_batches;
use crate::confidential::{PRIVATE, is_private};
use crate::entries::source::Origin;
use crate::entries::write::Action;
use crate::entries::{Content, Entries, Error, Hidden, Source, StoredForm, Written};

const NO_BOOK: &str = "the private fields of this record are closed, and none of the members that \
    were asked serves their book, so nothing was erased. Name an archive that has it with \
    `consortium forget KEY --archive URL`, or have one of those members run `archive`";

/// The erasable parts of all versions of one record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErasableParts {
    /// The keys of the parts that the signer's company can erase.
    pub own: BTreeSet<Bytes>,
    /// The keys of the other parts.
    pub others: BTreeSet<Bytes>,
    /// The companies that can erase the other parts, for example those from before a hand-over.
    pub other_companies: BTreeSet<String>,
    /// Those of them whose parts have not been erased yet.
    pub pending_companies: BTreeSet<String>,
    /// The companies that may have further parts, which are closed and could not be looked up.
    pub unchecked_companies: BTreeSet<String>,
}

impl Entries {
    /// Returns a clone that reads closed keys from the books of `archive`, for example to erase
    /// them. All other keys still come from the members.
    #[must_use]
    pub fn with_books(&self, archive: Arc<dyn Source>) -> Self {
        Self {
            books: Some(archive),
            ..self.clone()
        }
    }

    /// Returns the book from [`Entries::with_books`] that has all keys under `prefix`.
    pub(in crate::entries) async fn dropped_book(
        &self,
        prefix: &Bytes,
    ) -> Result<Option<Origin>, Error> {
        let Some(archive) = self.books.clone().map(Origin::Archive) else {
            return Ok(None);
        };

        // The book of a closing that was cancelled would lack the later writes.
        let query = Query::Get(prefix.clone(), None);
        let members = self.ledger_reader().origin();
        if members.closing_at(&query).await.is_none() {
            return Ok(None);
        }
        archive.book(prefix).await
    }

    /// Returns the parts that `forget` has to erase, or `None` if it has to erase `key` itself.
    /// Fails with [`Error::NothingToErase`] if it can do neither.
    pub async fn parts_to_forget(&self, key: &Bytes) -> Result<Option<ErasableParts>, Error> {
        if is_private(key) || !self.reader.has_spaces() || self.reader.secret.is_none() {
            return Ok(None);
        }

        // The request for the versions names the key, which could be a mistyped hidden name.
        let opening = Opening::new(&self.withholding());
        let parts = match opening.ledger.ever_erasable(key).await {
            Ok(fields) if fields.is_empty() => None,
            Ok(_) => Box::pin(self.parts_of_versions(&opening, key)).await?,
            Err(Error::Read(error)) if error.is_beyond_scopes() => return Ok(None),
            Err(error) => return Err(error),
        };
        if parts.is_some() {
            return Ok(parts);
        }

        // A space with private fields is never forgettable, so the ledger would record the erasure
        // and reject it. The rulebooks were listed above, and a failure must not stop an erasure.
        if let Ok(Some(rulebook)) = Box::pin(opening.ledger.recent_rulebook()).await
            && rulebook
                .space_of(key)
                .is_some_and(Space::has_private_fields)
        {
            return Err(Error::NothingToErase { key: key.clone() });
        }
        Ok(None)
    }

    /// Returns the fields that are erased in any retained version of the record at `key`, even if
    /// the reader could never read them.
    pub async fn erased_fields(&self, key: &Bytes) -> Result<BTreeSet<String>, Error> {
        let opening = Opening::finding_erasures(self);
        let versions = Box::pin(opening.stored_versions(key, None, usize::MAX)).await?;

        let mut names = BTreeSet::new();
        for version in &versions {
            let block = block_of(version).unwrap_or(FUTURE);
            if let Some(stored) = stored_value(version)
                && let Some(mut record) = opening.record(key, stored, block).await?
            {
                record.hidden.retain(|_, why| *why == Hidden::Forgotten);
                names.extend(record.hidden.into_keys());
            }
        }
        Ok(names)
    }

    /// Returns the erasable parts of all versions of the record at `key`, if it has any.
    #[crate::compiled_once]
    async fn parts_of_versions(
        &self,
        opening: &Opening,
        key: &Bytes,
    ) -> Result<Option<ErasableParts>, Error> {
        let versions = match opening.stored_versions(key, None, usize::MAX).await {
            Err(error) if error.claims_closed() => Vec::new(),
            versions => versions?,
        };
        if versions
            .iter()
            .all(|version| stored_value(version).is_none())
        {
            return opening.ledger.parts_by_prefix(key).await;
        }

        let mut references = Vec::new();
        for version in &versions {
            let found = stored_value(version).and_then(|value| references_in(value));
            let block = block_of(version).unwrap_or(FUTURE);
            if let Some(found) = found
                && opening.governing(key, block).await?.is_some()
            {
                references.extend(
                    found
                        .into_values()
                        .filter(|reference| reference.space.is_erasable),
                );
            }
        }
        if references.is_empty() {
            return Ok(None);
        }

        let own_name = self.writer()?.own_name().await?;
        let company = own_name.member().unwrap_or_default();
        self.warn_of_agreements(key).await?;

        let mut parts = ErasableParts::default();
        let by_key = references
            .into_iter()
            .map(|reference| (reference.key(key), reference.space));
        for (part, space) in BTreeMap::from_iter(by_key) {
            if opening.ledger.is_removed(&part).await {
                continue;
            }
            opening
                .ledger
                .add_part(&mut parts, part, &space, company)
                .await;
        }

        let has_parts = !parts.own.is_empty() || !parts.others.is_empty();
        Ok(has_parts.then_some(parts))
    }

    /// Returns whether a current read proves that a vote has removed `part`. The ledger would
    /// reject its erasure, which would stop that of the other parts.
    async fn is_removed(&self, part: &Bytes) -> bool {
        let entry = read_boxed(self, part.clone()).await;
        entry.is_ok_and(|entry| entry.version == Some(0) && entry.content == Content::Absent)
    }

    /// Adds a `part` in `space` to those that `company` or others have to erase. It belongs to its
    /// parties, and not to a company that has written it in order to hand the record over.
    async fn add_part(
        &self,
        parts: &mut ErasableParts,
        part: Bytes,
        space: &FieldSpace,
        company: &str,
    ) {
        if space.parties.contains(company) {
            parts.own.insert(part);
            return;
        }
        parts.others.insert(part.clone());
        parts.other_companies.extend(space.parties.clone());

        // A failed read must not stop an erasure, so that part counts as remaining.
        if !space.parties.is_subset(&parts.pending_companies) {
            let entry = read_boxed(self, part).await;
            if !entry.is_ok_and(|entry| entry.content == Content::Forgotten) {
                parts.pending_companies.extend(space.parties.clone());
            }
        }
    }

    /// Finds the erasable parts of a record that the members no longer have, because it is closed.
    async fn parts_by_prefix(&self, key: &Bytes) -> Result<Option<ErasableParts>, Error> {
        let writer = self.writer()?;
        let own_name = writer.own_name().await?;
        let company = own_name.member().unwrap_or_default();

        let mut parts = ErasableParts::default();
        for space in Box::pin(self.erasable_spaces()).await? {
            let is_own = space.parties.contains(company);
            match Box::pin(self.parts_in(&space, key)).await {
                Ok(found) => {
                    for part in found {
                        self.add_part(&mut parts, part, &space, company).await;
                    }
                }
                Err(error) if !error.claims_closed() => return Err(error),
                Err(_) if is_own => return Err(Error::invalid(NO_BOOK)),
                Err(_) => parts.unchecked_companies.extend(space.parties),
            }
        }

        if !parts.unchecked_companies.is_empty() {
            let names = Vec::from_iter(parts.unchecked_companies.iter().cloned()).join(", ");
            writer.client.shared.warn(&format!(
                "'{}' may have private fields that only {names} can erase. Theirs are closed, so \
                 checking that needs an archive",
                key.escape_ascii()
            ));
        }

        let has_parts = !parts.own.is_empty() || !parts.other_companies.is_empty();
        if has_parts {
            return Ok(Some(parts));
        }

        // The ledger would only answer that the record's own space is not forgettable.
        let origin = self.ledger_reader().origin();
        let query = Query::Get(key.clone(), None);
        let closed = Box::pin(origin.closing_at(&query)).await;
        if closed.is_some_and(|(closing, _)| !closing.is_forgettable) {
            return Err(Error::invalid(format!(
                "found no erasable private fields of the closed key '{}', so nothing was sent. \
                 Check its spelling",
                key.escape_ascii()
            )));
        }
        Ok(None)
    }

    /// Returns the erasable field spaces of all companies.
    async fn erasable_spaces(&self) -> Result<Vec<FieldSpace>, Error> {
        let origin = self.ledger_reader().origin();
        let mut spaces = Vec::new();
        let mut next = Some(origin.page(Query::Spaces(Range::of(PRIVATE))).await?);
        while let Some(page) = next {
            for space in &page.answer.spaces {
                if let Some((space, [])) = FieldSpace::of(&space.prefix)
                    && space.is_erasable
                {
                    spaces.push(space);
                }
            }
            next = origin.page_after(&page).await?;
        }
        Ok(spaces)
    }

    /// Returns the keys of the parts of the record at `key` in `space`, without opening them.
    async fn parts_in(&self, space: &FieldSpace, key: &Bytes) -> Result<Vec<Bytes>, Error> {
        let prefix = Bytes::from([&space.prefix()[..], &key[..], &b"/"[..]].concat());
        let source = self.source_of(&prefix).await?;
        let origin = source.reader.origin();

        let mut keys = Vec::new();
        let mut next = Some(origin.page(Query::List(Range::of(prefix), None)).await?);
        while let Some(page) = next {
            keys.extend(page.answer.entries.iter().map(|entry| entry.key.clone()));
            next = origin.page_after(&page).await?;
        }

        keys.retain(|part| record_of_part(part) == Some(&key[..]));
        Ok(keys)
    }

    /// Returns the fields of the space of `key` that any rulebook has declared as erasable.
    pub(super) async fn ever_erasable(&self, key: &[u8]) -> Result<BTreeSet<String>, Error> {
        let mut groups = groups_of_all_rulebooks(self, key).await?;
        groups.retain(|group| group.is_erasable);
        Ok(groups.into_iter().flat_map(|group| group.fields).collect())
    }

    /// Warns of each open agreement of the signer's company that has an erasable value or part for
    /// the stored `key`. Such a value is not an entry yet, so it cannot be erased.
    #[crate::compiled_once]
    pub(in crate::entries) async fn warn_of_agreements(&self, key: &Bytes) -> Result<(), Error> {
        let own_name = self.writer()?.own_name().await?;
        let query = Query::Agreements {
            member: own_name.member().unwrap_or_default().to_owned(),
            from: Bytes::new(),
            limit: LIMIT_MAX,
        };

        let origin = self.ledger_reader().origin();
        let mut next = Some(origin.page(query).await?);
        while let Some(page) = next {
            for agreement in &page.answer.agreements {
                let terms = agreement.ordinary_terms();
                if has_erasable_value(terms, key) || has_erasable_part(terms, key) {
                    self.writer()?.client.shared.warn(&format!(
                        "the open agreement {} has its own copy of erasable values of '{}', so \
                         reject it",
                        agreement.id,
                        key.escape_ascii()
                    ));
                }
            }
            next = origin.page_after(&page).await?;
        }
        Ok(())
    }

    /// Erases each of `parts` of the record at `key`, and returns the last erasure.
    pub(crate) async fn forget_parts(
        &self,
        key: &Bytes,
        parts: ErasableParts,
        id: Option<&str>,
    ) -> Result<Written, Error> {
        let key = key.escape_ascii();
        let others = Vec::from_iter(parts.other_companies).join(", ");

        let mut last = None;
        for part in parts.own {
            let id = id.map(|id| format!("part {}", sha256(&[id.as_bytes(), &part])));
            last = Some(Box::pin(self.execute(Action::Forget(part), id.as_deref(), false)).await?);
        }
        let Some(mut written) = last else {
            return Err(Error::invalid(format!(
                "only {others} can erase the private fields of '{key}', so nothing was sent"
            )));
        };

        written.unerased_by = &parts.pending_companies | &parts.unchecked_companies;
        if !parts.pending_companies.is_empty() {
            let others = Vec::from_iter(parts.pending_companies).join(", ");
            self.writer()?.client.shared.warn(&format!(
                "some versions of '{key}' have private fields that only {others} can erase"
            ));
        }
        Ok(written)
    }

    /// Fails if the sealed `terms` of an agreement could restore an erased value. This only tells a
    /// party in advance what the ledger would answer.
    #[crate::compiled_once]
    pub(super) async fn refuse_erased(&self, terms: &Transaction) -> Result<(), Error> {
        let changed = terms.changed_keys();
        let erasable = changed.filter(|key| has_erasable_value(terms, key));
        let keys = BTreeSet::from_iter(
            erasable.map(|key| key.slice_ref(record_of_part(key).unwrap_or(key))),
        );

        let stated = stated_erasures(terms);
        let ledger = &Opening::new(self).ledger;
        let mut checks = Vec::new();
        for key in keys {
            let known = stated.get(&erasure_count_key(&key)).copied().unwrap_or(0);
            checks.push(async move {
                let count = match ledger.erasure_count(&key).await {
                    Err(Error::Read(error)) if error.is_beyond_scopes() => return Ok(()),
                    count => count?,
                };
                if count == known {
                    return Ok(());
                }
                let message = "it has been erased since these terms were proposed, so reject them";
                Err(Error::whole_record(&key, message))
            });
        }
        in_batches(checks).await?;
        Ok(())
    }
}

/// Returns the groups of private fields that any rulebook has declared for the space of `key`.
pub(super) async fn groups_of_all_rulebooks(
    entries: &Entries,
    key: &[u8],
) -> Result<Vec<Group>, Error> {
    let mut all = Vec::new();
    let mut block = FUTURE;
    while let Some((adopted, groups)) = entries.groups_before(key, block).await? {
        all.extend(groups.iter().cloned());
        block = adopted;
    }
    Ok(all)
}

/// Returns whether the sealed `terms` give a forgettable value to the stored `key`.
fn has_erasable_value(terms: &Transaction, key: &Bytes) -> bool {
    terms.changes.iter().any(|(changed, value)| {
        let is_digest = |value: &Bytes| StoredForm::of(key, value) == StoredForm::Digest;
        changed == key && value.as_ref().is_some_and(is_digest)
    })
}

/// Returns whether the sealed `terms` have an erasable part of the record at `key`.
fn has_erasable_part(terms: &Transaction, key: &Bytes) -> bool {
    terms.changes.iter().any(|(changed, _)| {
        record_of_part(changed) == Some(&key[..])
            && FieldSpace::of(changed).is_some_and(|(space, _)| space.is_erasable)
    })
}
