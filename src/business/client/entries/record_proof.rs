//! Collects the file that proves a record with its private fields.
//!
//! It first gathers everything that the verifier asks for and the reader can get. It then drops
//! whatever is needed neither for the requested fields nor for the results of rules.

use bytes::Bytes;
use consortium_blocks::proof::PROOF_BYTES_MAX;
use consortium_records::Query;

use super::reader::content_of;
use super::{Entries, Error};
use crate::Page;
use crate::confidential::record_proof::{Evidence, Lack, PARTS_MAX, STATES_MAX};
use crate::confidential::{
    ConfidentialError, DisclosureFile, ProvedRecord, RecordFile, is_private,
};

/// A file that proves private fields of a record, and what it shows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordProof {
    /// The text of the file, for `consortium verify --proof`. Anyone who has it can read the
    /// disclosed fields, and [`Entries::forget`] cannot erase them there.
    pub file: String,
    /// The file's verified content. For rules, it can have
    /// [further parts](ProvedRecord::further_parts).
    pub shown: ProvedRecord,
}

/// The evidence so far, with the files of its parts in the same order.
struct Collection {
    evidence: Evidence,
    files: Vec<DisclosureFile>,
}

/// The results of rules that a proof file must show.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Any breach, unless the caller has chosen the fields.
    Breaches,
    /// The result of every rule.
    Rules,
}

impl Entries {
    /// Returns a file that proves one `version` of the record at `key`, by default the newest.
    ///
    /// It discloses the parts that have one of `fields`. If that list is empty, it discloses all
    /// that the reader can read, and also what a verifier needs to confirm a breach. The result is
    /// `None` if there is neither a private field to disclose nor a breach to prove.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::history`], with [`ConfidentialError::Absent`] if the version is not
    /// retained, and with [`Error::Invalid`] if one of `fields` cannot be disclosed, or only
    /// together with a field that is not among them.
    pub async fn prove_record(
        &self,
        key: impl AsRef<[u8]>,
        version: Option<u64>,
        fields: &[&str],
    ) -> Result<Option<RecordProof>, Error> {
        self.prove_scope(key.as_ref(), version, fields, Scope::Breaches)
            .await
    }

    /// Like [`Entries::prove_record`], but the file also has what the private rules read, so that a
    /// verifier can confirm that they are met. **That discloses private fields of other records
    /// and of the previous version**, which [`ProvedRecord::further_parts`] lists.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::prove_record`].
    pub async fn prove_record_with_inputs(
        &self,
        key: impl AsRef<[u8]>,
        version: Option<u64>,
        fields: &[&str],
    ) -> Result<Option<RecordProof>, Error> {
        self.prove_scope(key.as_ref(), version, fields, Scope::Rules)
            .await
    }

    #[crate::compiled_once]
    async fn prove_scope(
        &self,
        key: &[u8],
        version: Option<u64>,
        fields: &[&str],
        scope: Scope,
    ) -> Result<Option<RecordProof>, Error> {
        let key = Bytes::copy_from_slice(key);
        self.require_records()?;
        if is_private(&key) {
            return Ok(None);
        }

        let mut collection = Box::pin(self.collect(&key, version)).await?;
        let Ok(all) = collection.evidence.weigh(&mut Vec::new()) else {
            return Ok(None);
        };
        if !fields.is_empty() {
            collection.keep_only(&all, fields, scope)?;

            // Only the rulebooks since a part was written show that no dropped part replaces it.
            let is_state = |lack: &Lack| matches!(lack, Lack::State(_));
            Box::pin(self.supply_all(&mut collection, is_state)).await?;
        }

        let mut shown = collection.trim(scope);
        if collection.files.is_empty() && shown.breaches().next().is_none() {
            return Ok(None);
        }

        if let Some(less) = Box::pin(self.drop_previous(&mut collection, &shown)).await? {
            shown = less;
        }

        let file = Box::pin(self.finish(collection)).await?;
        Ok(Some(RecordProof { file, shown }))
    }

    async fn collect(&self, key: &Bytes, version: Option<u64>) -> Result<Collection, Error> {
        let query = Query::History {
            key: key.clone(),
            from: version,
            limit: 2,
        };
        let record = self.page_about(key, query).await?;
        let found = record.answer.entries.first();
        let found = found.and_then(|entry| entry.version.as_ref());
        if found.is_none_or(|found| version.is_some_and(|number| number != found.number)) {
            let key = key.clone();
            return Err(Error::Confidential(ConfidentialError::Absent { key }));
        }

        self.include(record.height);
        let mut collection = Collection {
            evidence: Evidence::new(record),
            files: Vec::new(),
        };
        self.supply_all(&mut collection, |_| true).await?;
        Ok(collection)
    }

    /// Removes the record's previous version from `collection` if no rule needs it, and then
    /// returns what the rest shows.
    async fn drop_previous(
        &self,
        collection: &mut Collection,
        shown: &ProvedRecord,
    ) -> Result<Option<ProvedRecord>, Error> {
        let has_previous = collection.evidence.record.answer.entries.len() > 1;
        if !has_previous
            || shown
                .further_parts()
                .any(|(of, _)| of.key == shown.record.key)
        {
            return Ok(None);
        }

        // The query keeps its start, because only one without a start proves the newest version.
        let query = collection.evidence.record.query.clone().limited(1);
        let mut rest = collection.evidence.clone();
        rest.record = self.page_about(&shown.record.key, query).await?;

        match rest.weigh(&mut Vec::new()) {
            Ok(less) if less.record == shown.record && less.rules == shown.rules => {
                collection.evidence = rest;
                Ok(Some(less))
            }
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// Adds to `collection` what it lacks, as far as that `is_wanted` and can be had.
    async fn supply_all(
        &self,
        collection: &mut Collection,
        is_wanted: fn(&Lack) -> bool,
    ) -> Result<(), Error> {
        // One thing at a time, because a rulebook's proof often serves for several versions.
        let mut tried = Vec::new();
        while tried.len() < PARTS_MAX + STATES_MAX {
            let mut lacks = Vec::new();
            collection.evidence.weigh(&mut lacks).ok();
            lacks.retain(|lack| is_wanted(lack) && collection.has_room_for(lack));
            let Some(lack) = lacks.into_iter().find(|lack| !tried.contains(lack)) else {
                break;
            };

            if let Err(error) = self.supply(&lack, collection).await
                && !is_unobtainable(&error)
            {
                content_of(error)?;
            }
            tried.push(lack);
        }
        Ok(())
    }

    async fn supply(&self, lack: &Lack, collection: &mut Collection) -> Result<(), Error> {
        match lack {
            Lack::Part(_) if self.reader.secret.is_none() => {}
            Lack::Part(key) => {
                let file = self.source_of(key).await?.disclose(key, None).await?;
                let part = file.verify(self.reader.trust())?;
                collection.evidence.parts.push(part);
                collection.files.push(file);
            }
            Lack::State(query) => {
                query.to_bytes().map_err(Error::invalid)?;
                let page = self.reader.origin().page(query.clone()).await?;
                collection.evidence.add_state(page);
            }
        }
        Ok(())
    }

    /// Returns the first page of `query`, from the closed book of `key` if the source has one.
    async fn page_about(&self, key: &Bytes, query: Query) -> Result<Page, Error> {
        query.to_bytes().map_err(Error::invalid)?;
        let entries = self.source_of(key).await?;
        entries.reader.origin().page(query).await
    }

    async fn finish(&self, collection: Collection) -> Result<String, Error> {
        let Collection { evidence, files } = collection;
        let states = evidence.states.into_iter().map(|state| state.page.proof);
        let mut file = RecordFile {
            state: evidence.record.proof,
            parts: files,
            states: states.collect(),
        };
        for proof in file.states.iter_mut().chain([&mut file.state]) {
            self.prepare_for_file(proof).await?;
        }

        let text = file.to_json();
        if text.len() > PROOF_BYTES_MAX {
            return Err(Error::unsupported("the proof would be larger than 64 MiB"));
        }
        Ok(text)
    }
}

/// Returns whether `error` says that one part or entry cannot be had, so that it stays unshown.
fn is_unobtainable(error: &Error) -> bool {
    error.claims_closed()
        || matches!(
            error,
            Error::Invalid { .. } | Error::Confidential(ConfidentialError::Absent { .. })
        )
}

impl Collection {
    fn has_room_for(&self, lack: &Lack) -> bool {
        match lack {
            Lack::Part(_) => self.files.len() < PARTS_MAX,
            Lack::State(_) => self.evidence.states.len() < STATES_MAX,
        }
    }

    /// Drops the parts that have none of `fields`, apart from the inputs of rules if `scope` needs
    /// them. `all` is what the whole collection shows.
    fn keep_only(
        &mut self,
        all: &ProvedRecord,
        fields: &[&str],
        scope: Scope,
    ) -> Result<(), Error> {
        let mut kept = Vec::new();
        for name in fields {
            let mut parts = all.record.parts.iter();
            let Some(part) = parts.find(|part| part.fields.iter().any(|field| field == name))
            else {
                return Err(Error::invalid(format!(
                    "this version of '{}' has no private field {name} that this key can read",
                    all.record.key.escape_ascii()
                )));
            };
            if let Some(other) = part
                .fields
                .iter()
                .find(|own| !fields.contains(&own.as_str()))
            {
                return Err(Error::invalid(format!(
                    "{name} is encrypted together with {other}, so a proof would disclose both. \
                     To accept that, name all of {}",
                    part.fields.join(",")
                )));
            }
            kept.push(&part.key);
        }

        for index in (0..self.files.len()).rev() {
            let key = &self.evidence.parts[index].key;
            let is_own = all.record.parts.iter().any(|part| part.key == *key);
            if !kept.contains(&key) && (is_own || scope == Scope::Breaches) {
                self.evidence.parts.remove(index);
                self.files.remove(index);
            }
        }
        Ok(())
    }

    /// Drops each part and state without which all of `scope` is still shown.
    fn trim(&mut self, scope: Scope) -> ProvedRecord {
        let weigh = |evidence: &Evidence| evidence.weigh(&mut Vec::new());
        let mut shown = weigh(&self.evidence).expect("the version and its rulebook are known");
        let mut is_enough = |rest: &Evidence| {
            let Ok(less) = weigh(rest) else {
                return false;
            };
            let has_results = match scope {
                Scope::Breaches => less.breaches().eq(shown.breaches()),
                Scope::Rules => less.rules == shown.rules,
            };
            if !has_results || less.record != shown.record {
                return false;
            }
            shown = less;
            true
        };

        for index in (0..self.files.len()).rev() {
            let part = self.evidence.parts.remove(index);
            if is_enough(&self.evidence) {
                self.files.remove(index);
            } else {
                self.evidence.parts.insert(index, part);
            }
        }
        for index in (0..self.evidence.states.len()).rev() {
            let state = self.evidence.states.remove(index);
            if !is_enough(&self.evidence) {
                self.evidence.states.insert(index, state);
            }
        }
        shown
    }
}
