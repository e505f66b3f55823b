//! Finds repeated keys, and decides what to do with the rows whose keys are already on the ledger.
//!
//! The sorted keys are merged with the ledger's verified listing, so an import into an empty space
//! needs one request, and neither side has to fit into memory. The listing is read as it is
//! stored, so that only the values under the file's own keys are fetched and decrypted.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::kv::KEY_BYTES_MAX;
use consortium_client::entries::{Content, StoredForm};
use consortium_records::{Answer, LIMIT_MAX, Next, Query, Range, Version};
use consortium_sheets::{Entry, is_same_value};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::decision::{Decision, filled_fields};
use super::plan::{Found, Plan};
use super::private::{self, Records};
use super::rows::Rows;
use super::spool::Spool;
use super::update::{Refusal, merge};
use super::{Error, Event, Existing, Importer, Judge, Problem};
use crate::procedure::Reporter;

/// The size of a page after one that had none of the file's keys.
const PAGE_ENTRIES_MIN: usize = 16;
/// How many forgettable values are fetched at once.
const FETCHES_MAX: usize = 8;
/// How many removed fields are named. Without a rulebook, each entry can have different ones.
const REMOVED_FIELDS_MAX: usize = 32;

/// A row whose key is on the ledger.
struct Match {
    offset: u64,
    stored_key: Bytes,
    version: Version,
}

/// The effects of the rows on existing entries.
#[derive(Default)]
struct Effects {
    /// The number of entries that lose each field.
    removed: BTreeMap<String, u64>,
    /// The most that the fields which an update keeps add to any row.
    kept_bytes_max: usize,
    /// The number of rows that are skipped because of an erasure, although they have other changes.
    dropped_rows: u64,
}

impl Importer<'_> {
    /// Reports repeated keys, and marks each row whose key is on the ledger with its plan.
    pub(super) async fn compare(
        &self,
        rows: &mut Rows,
        report: Reporter<'_, Event>,
    ) -> Result<(), Error> {
        let mut page = Answer::default();
        let mut matches = Vec::new();
        let mut effects = Effects::default();
        page.next = Some(Next::Key(Bytes::new()));
        let mut previous: Option<(Bytes, u64)> = None;

        for (done, item) in (1..).zip(rows.keys.sorted()?) {
            let (key, offset) = item?;

            if let Some((_, first)) = previous.as_ref().filter(|(earlier, _)| *earlier == key) {
                report(Event::Problem(Problem::Repeated {
                    entry: rows.spool.get(offset)?,
                    first_line: rows.spool.get(*first)?.line,
                }));
                continue;
            }

            if matches!(&page.next, Some(Next::Key(next)) if next[..] <= key[..]) {
                let limit = (4 * matches.len()).clamp(PAGE_ENTRIES_MIN, LIMIT_MAX.into());
                self.mark(&rows.spool, std::mem::take(&mut matches), &mut effects)
                    .await?;
                let range = Range {
                    prefix: Bytes::copy_from_slice(&rows.stored_prefix),
                    from: key.clone(),
                    limit: limit as u16,
                };
                page = self
                    .judge
                    .client
                    .query_contents(Query::List(range, None))
                    .await?
                    .answer;
                report(Event::Compared { rows: done });
            }

            if let Ok(index) = page.entries.binary_search_by(|entry| entry.key.cmp(&key)) {
                let entry = &mut page.entries[index];
                matches.extend(entry.version.take().map(|version| Match {
                    offset,
                    stored_key: entry.key.clone(),
                    version,
                }));
            }
            previous = Some((key, offset));
        }

        self.mark(&rows.spool, matches, &mut effects).await?;
        rows.overhead_bytes += effects.kept_bytes_max;
        report(Event::Removes(effects.removed));
        report(Event::DropsChanges {
            rows: effects.dropped_rows,
        });
        Ok(())
    }

    /// Marks the rows with their plans, and adds to the `effects`.
    async fn mark(
        &self,
        spool: &Spool<Entry>,
        matches: Vec<Match>,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let versions = Vec::from_iter(
            matches
                .iter()
                .map(|found| (&found.stored_key, &found.version)),
        );
        let records = &self.judge.open_records(&versions).await?;

        let mark = async |found: Match| {
            let entry = spool.get(found.offset)?;
            let decision = self
                .judge
                .plan(&entry, &found.stored_key, &found.version, records)
                .await?;
            spool.mark(found.offset, decision.plan.to_mark())?;
            let merged_bytes = decision.merged.as_ref().map_or(0, Vec::len);
            let kept_bytes = merged_bytes.saturating_sub(entry.value.len());
            Ok::<_, Error>((decision.removed_fields, kept_bytes, decision.drops_changes))
        };

        let marked = stream::iter(matches)
            .map(mark)
            .buffer_unordered(FETCHES_MAX);
        let marked: Vec<(Vec<String>, usize, bool)> = marked.try_collect().await?;
        for (names, kept_bytes, drops_changes) in marked {
            effects.dropped_rows += u64::from(drops_changes);
            effects.kept_bytes_max = effects.kept_bytes_max.max(kept_bytes);
            for name in names {
                let removed = &mut effects.removed;
                if removed.len() < REMOVED_FIELDS_MAX || removed.contains_key(&name) {
                    *removed.entry(name).or_default() += 1;
                }
            }
        }
        Ok(())
    }
}

impl Judge {
    /// Keeps the file's own spelling of the key if a record has exactly that key. A normalised key
    /// would create a second record whose key looks the same.
    pub async fn match_spelling(&self, entry: &mut Entry) -> Result<(), Error> {
        let Some(written) = entry.written_key.take() else {
            return Ok(());
        };
        if written.len() > KEY_BYTES_MAX {
            return Ok(());
        }

        let (_, newest) = self.newest_version(&written).await?;
        // An erased record counts too, because its row must be skipped.
        if newest.is_some_and(|version| version.value.is_some() || version.is_forgotten) {
            entry.key = written;
        }
        Ok(())
    }

    /// Returns the decision for a row whose key was never written. A caller may assume that of a
    /// key that a listing lacks, provided that it calls [`Judge::decide`] if the write is rejected.
    pub fn assume_new(&self, entry: &Entry) -> Decision {
        if self.is_update(entry) {
            return self.plan_creation(entry, 0);
        }
        let space = self.private_space(&entry.key);
        Decision::new(Plan::Write { version: 0 }, &entry.value, None, space)
    }

    /// Reads the row's key, and decides. Unlike a listing, this also sees that the key was deleted.
    pub async fn decide(&self, entry: &Entry) -> Result<Decision, Error> {
        let (stored_key, newest) = self.newest_version(&entry.key).await?;
        match newest {
            Some(version) => {
                let records = self.open_records(&[(&stored_key, &version)]).await?;
                self.plan(entry, &stored_key, &version, &records).await
            }
            None => Ok(self.assume_new(entry)),
        }
    }

    /// Returns `key` as the ledger stores it, with its newest version.
    async fn newest_version(&self, key: &[u8]) -> Result<(Bytes, Option<Version>), Error> {
        let stored_key = self.entries.placement(key).await?.stored_key;
        let query = Query::Get(stored_key.clone(), None);
        let mut page = self.client.query_contents(query).await?;
        Ok((
            stored_key,
            page.answer.entries.pop().and_then(|found| found.version),
        ))
    }

    async fn plan(
        &self,
        entry: &Entry,
        stored_key: &Bytes,
        now: &Version,
        records: &Records,
    ) -> Result<Decision, Error> {
        // The key was unused when the row got it, so its record says nothing about the row.
        if entry.takes_number {
            return Ok(Decision::refused(Refusal::NumberTaken, now.value.is_some()));
        }

        let without_figures = self.without_outdated_figures(entry, now.number);
        let entry = without_figures.as_ref().unwrap_or(entry);
        let existing = self.existing;
        if self.is_update(entry) {
            return Box::pin(self.plan_update(entry, stored_key, now, records)).await;
        }

        let (mut found, content) = match records.get(stored_key) {
            Some(record) => (self.compare_record(entry, record), record.content.clone()),
            None => self.find(entry, stored_key, now).await?,
        };

        // An export of the current version cannot have anything that was forgotten before it.
        let is_current = entry.exported_version == Some(now.number);
        if found == Found::Other
            && existing != Existing::Keep
            && (private::fills_erased_field(entry, records.get(stored_key))
                || !is_current && self.was_ever_forgotten(stored_key, now, None).await?)
        {
            found = Found::Forgotten;
        }

        let plan = Plan::of(found, now.number, entry.exported_version, existing);
        let old: Option<&[u8]> = if let Content::Value(value) = &content {
            Some(&value[..])
        } else {
            // A value that we cannot read is replaced like one without fields.
            now.value.is_some().then_some(b"{}".as_slice())
        };
        let space = self.private_space(&entry.key);
        let new = self.filled_from(&entry.key, &entry.value, old.unwrap_or_default());
        if found == Found::Forgotten
            && let Content::Value(old) = &content
            && let Some((_, mut changed)) = merge(old, &new)
        {
            let stated = filled_fields(&new);
            let is_removed =
                |name: &String| !stated.contains_key(name) && !entry.hidden_fields.contains(name);
            changed.extend(filled_fields(old).into_keys().filter(is_removed));
            return self.keep_erased(&entry.key, &changed).await;
        }

        let mut decision = Decision::new(plan, &new, old, space);

        if plan.version().is_some()
            && self.may_have_old_figures(entry)
            && let Some((_, changed)) = old.and_then(|old| merge(old, &entry.value))
        {
            let value = entry.value.clone();
            decision.merged = Some(self.without_computed(&entry.key, value, &changed));
        }
        Ok(decision)
    }

    /// Compares a row with the version `now`.
    pub(super) async fn find(
        &self,
        entry: &Entry,
        stored_key: &Bytes,
        now: &Version,
    ) -> Result<(Found, Content), Error> {
        let content = self.entries.open_version(stored_key, now).await?;

        let mut values = [&entry.value].into_iter().chain(&entry.untyped_value);
        let is_same = |value: &[u8], found: &[u8]| {
            is_same_value(&self.filled_from(&entry.key, value, found), found)
        };
        let found = if let Content::Value(found) = &content
            && values.any(|value| is_same(value, found))
        {
            Found::Same
        } else if content == Content::Forgotten {
            Found::Forgotten
        } else {
            Found::Other
        };
        Ok((found, content))
    }

    /// Returns whether a version before `now` was forgotten, or has lost private fields. If there
    /// are `fields`, only the loss of those counts.
    ///
    /// The ledger would reject such a row in any case. This lets the import skip it and continue.
    pub(super) async fn was_ever_forgotten(
        &self,
        stored_key: &[u8],
        now: &Version,
        fields: Option<&[String]>,
    ) -> Result<bool, Error> {
        if Box::pin(self.has_forgotten_fields(stored_key, fields)).await? {
            return Ok(true);
        }

        let is_ordinary = |version: &Version| {
            version
                .value
                .as_ref()
                .is_some_and(|value| StoredForm::of(stored_key, value) != StoredForm::Digest)
        };

        let history = Query::History {
            key: Bytes::copy_from_slice(stored_key),
            from: None,
            limit: LIMIT_MAX,
        };
        let mut next = (now.number > 1 && !is_ordinary(now)).then_some(history);
        while let Some(query) = next {
            let answer = self.client.query_contents(query.clone()).await?.answer;
            let mut versions = answer.versions();
            if let Some(decisive) =
                versions.find(|version| version.is_forgotten || is_ordinary(version))
            {
                return Ok(decisive.is_forgotten);
            }
            next = query.after(&answer);
        }

        Ok(false)
    }
}
