//! Decrypts the answers to queries and the operations in events, and makes disclosures.
//!
//! An envelope that does not open never fails an answer, because one hostile writer could then stop
//! every list of its space. It stays as it is, and is reported with its signer.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_committee::Height;
use consortium_confidential::{Header, Names, Space};
use consortium_crypto::PublicKey;
use consortium_records::{
    Answer, Entry, LIMIT, Query, Transaction, Version, digest_in, sealed_epoch,
};

use super::error::Unreadable;
use super::forms::Form;
use super::opener::{Failed, Opener, Pages};
use super::{ConfidentialError, DisclosureFile, Place, forms, is_private};
use crate::{ClientError, Page};

/// All pages of an answer, decrypted.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OpenedAnswer<E = ClientError> {
    /// The items. If the query lies in a space with hidden names, they are sorted by those names.
    pub answer: Answer,
    /// The versions in `answer` that could not be decrypted.
    pub unreadable: Vec<Unreadable<E>>,
    /// The height of the certified state that was read.
    pub height: Height,
    /// The first page, as the ledger stores and proves it.
    pub first: Page,
}

/// The result of looking up the plain name of a stored key that has no envelope.
pub(crate) enum Name {
    /// The key as its writer gave it.
    Known(Bytes),
    /// It has the form of a hidden name, but no recent version shows which.
    Unknown,
    /// It is a plain name in a space that hides names, so it never concerns the entry of that name.
    False,
}

impl<P: Pages> Opener<P> {
    /// Returns the envelope in `version`, or its stand-in unless that was forgotten. An entry from
    /// before format 3 can have a plain value instead, or the stand-in of one.
    async fn sealed_in(&self, key: &[u8], version: &Version) -> Result<Option<Bytes>, Failed<P>> {
        let Some(value) = &version.value else {
            return Ok(None);
        };
        if version.is_forgotten {
            return Ok(None);
        }

        let is_sealed = Header::read(value).is_ok()
            || digest_in(value).is_some() && self.of_stored(key, 1).await?.is_some();
        Ok(is_sealed.then(|| value.clone()))
    }

    /// Reads and decrypts all pages of the answer to `query`.
    pub async fn query(&self, query: Query) -> Result<OpenedAnswer<P::Error>, Failed<P>> {
        let place = self.place_of(&query).await?;
        let stored = self.stored_query_at(&place, query.clone()).await?;
        let first = self.first(stored).await?;
        let hidden = place.widened_range(&query);

        let mut all = Answer::default();
        let mut unreadable = Vec::new();
        let mut next = Some(first.clone());
        while let Some(page) = next {
            next = self.next(&page).await?;
            let mut answer = page.answer;
            if matches!(place, Place::Unused { .. }) {
                answer = Answer::default();
            }

            let failed = self.open_answer(&mut answer).await?;

            if let Some(range) = &hidden {
                // An entry whose name is unknown may be in the range.
                let unknown = BTreeSet::from_iter(failed.iter().map(|version| &version.key));
                let is_kept = |key: &Bytes| {
                    key.starts_with(&range.prefix) && *key >= range.from || unknown.contains(key)
                };
                answer.entries.retain(|entry| is_kept(&entry.key));
                answer
                    .differences
                    .retain(|difference| is_kept(&difference.key));
            }

            all.entries.append(&mut answer.entries);
            all.differences.append(&mut answer.differences);
            unreadable.extend(failed);
        }

        // The hidden name of a forgotten version has been erased with it.
        if let Query::Get(key, _) | Query::History { key, .. } = &query {
            for entry in &mut all.entries {
                entry.key = key.clone();
            }
        }
        if hidden.is_some() {
            all.entries.sort_by(|one, next| one.key.cmp(&next.key));
            all.differences.sort_by(|one, next| one.key.cmp(&next.key));
        }

        Ok(OpenedAnswer {
            answer: all,
            unreadable,
            height: first.height,
            first,
        })
    }

    /// Decrypts the keys and values in `answer`, and returns the versions that do not open.
    pub async fn open_answer(
        &self,
        answer: &mut Answer,
    ) -> Result<Vec<Unreadable<P::Error>>, Failed<P>> {
        let mut entries: Vec<&mut Entry> = answer.entries.iter_mut().collect();
        for difference in &mut answer.differences {
            entries.extend(difference.before.as_mut());
            entries.extend(difference.after.as_mut());
        }
        entries.retain(|entry| is_private(&entry.key));

        let mut names = BTreeMap::new();
        let mut unreadable = Vec::new();
        for Entry { key, version, .. } in entries.iter_mut().map(|entry| &mut **entry) {
            let Some(version) = version else { continue };
            let Some(envelope) = self.sealed_in(key, version).await? else {
                continue;
            };

            match self.open(key, &version.client, &envelope).await {
                Ok(opened) => {
                    names.insert(key.clone(), Bytes::from(opened.key));
                    version.value = Some(opened.value.into());
                }
                // It was erased after the state was read.
                Err(ConfidentialError::Forgotten { .. }) => version.is_forgotten = true,
                Err(error) if error.is_about_content() => unreadable.push(Unreadable {
                    key: key.clone(),
                    version: version.number,
                    client: version.client,
                    signer: version.signer.clone(),
                    error,
                }),
                Err(error) => return Err(error),
            }
        }

        for entry in entries {
            let is_deletion = entry
                .version
                .as_ref()
                .is_some_and(|version| version.value.is_none());
            if is_deletion && !names.contains_key(&entry.key) {
                let name = match self.name_of(&entry.key).await? {
                    Name::Known(name) => name,
                    Name::Unknown | Name::False => entry.key.clone(),
                };
                names.insert(entry.key.clone(), name);
            }
        }

        let rename = |key: &mut Bytes| *key = names.get(key).unwrap_or(key).clone();
        for entry in &mut answer.entries {
            rename(&mut entry.key);
        }
        for difference in &mut answer.differences {
            rename(&mut difference.key);
            let sides = difference.before.iter_mut().chain(&mut difference.after);
            sides.for_each(|entry| rename(&mut entry.key));
        }
        for version in &mut unreadable {
            rename(&mut version.key);
        }

        Ok(unreadable)
    }

    /// Decrypts the keys and values of the transaction that `signer` has proposed. It fails if any
    /// of its envelopes or hidden names does not open.
    pub async fn open_transaction(
        &self,
        sealed: &Transaction,
        signer: &PublicKey,
    ) -> Result<Transaction, Failed<P>> {
        let (all, errors) = self.open_changes(sealed, signer, true).await?;
        match errors.into_iter().next() {
            Some(error) => Err(error),
            None => Ok(all),
        }
    }

    /// Decrypts what it can of a transaction, and also returns why the rest does not open.
    async fn open_changes(
        &self,
        sealed: &Transaction,
        signer: &PublicKey,
        is_agreement: bool,
    ) -> Result<(Transaction, Vec<Failed<P>>), Failed<P>> {
        let unnamed = |key: &Bytes| ConfidentialError::Unnamed {
            key: key.clone(),
            signer: *signer,
        };

        let mut all = sealed.clone();
        let mut names = BTreeMap::new();
        let mut errors = Vec::new();
        for (key, value) in &mut all.changes {
            let stored_key = key.clone();
            match value {
                _ if !is_private(key) => continue,
                // An operation from before format 3 can have a plain value.
                Some(plain) if sealed_epoch(plain).is_none() => {}
                Some(envelope) => match self.open(key, signer, envelope).await {
                    Ok(opened) => {
                        *key = opened.key.into();
                        *envelope = opened.value.into();
                    }
                    Err(error) if error.is_about_content() => errors.push(error),
                    Err(error) => return Err(error),
                },
                None => match self.key_to_show(key, is_agreement).await? {
                    Some(name) => *key = name,
                    None => errors.push(unnamed(key)),
                },
            }
            names.insert(stored_key, key.clone());
        }

        for (key, _) in all.conditions.iter_mut().filter(|(key, _)| is_private(key)) {
            let name = match names.get(key) {
                Some(name) => Some(name.clone()),
                None => self.key_to_show(key, is_agreement).await?,
            };
            match name {
                Some(name) => *key = name,
                None => errors.push(unnamed(key)),
            }
        }

        Ok((all, errors))
    }

    /// Decrypts what it can of an operation, and also returns why the rest does not open.
    pub async fn open_partly(
        &self,
        operation: &[u8],
        signer: &PublicKey,
    ) -> Result<(Bytes, Vec<Failed<P>>), Failed<P>> {
        let Some((form, sealed)) = forms::split(operation) else {
            return Ok((Bytes::copy_from_slice(operation), Vec::new()));
        };

        let is_agreement = matches!(form, Form::Propose(_) | Form::Accept(..));
        let (all, mut errors) = self.open_changes(&sealed, signer, is_agreement).await?;

        // Any signer can choose stored keys whose names are repeated or exceed a limit.
        let opened = forms::join::<P::Error>(form, all).unwrap_or_else(|_| {
            let key = forms::private_keys(operation).into_iter().next();
            let signer = *signer;
            errors.extend(key.map(|key| ConfidentialError::Unreadable { key, signer }));
            Bytes::copy_from_slice(operation)
        });
        Ok((opened, errors))
    }

    /// Returns the key to show for a condition or deletion, or `None` if it would mislead.
    ///
    /// A stored key whose name is unknown looks like a name of 64 hex digits. A party must know
    /// what it agrees to. Other events keep such a key, unless it is also the name of an entry.
    async fn key_to_show(
        &self,
        stored_key: &Bytes,
        is_agreement: bool,
    ) -> Result<Option<Bytes>, Failed<P>> {
        Ok(match self.name_of(stored_key).await? {
            Name::Known(name) => Some(name),
            Name::Unknown if !is_agreement && !self.is_name(stored_key).await? => {
                Some(stored_key.clone())
            }
            Name::Unknown | Name::False => None,
        })
    }

    /// Returns whether this reader can see that an entry has, or once had, the plain `key`.
    async fn is_name(&self, key: &Bytes) -> Result<bool, Failed<P>> {
        let stored_key = match self.stored_key(key).await {
            Err(error) if error.is_about_content() => return Ok(false),
            stored_key => stored_key?,
        };

        let page = self.first(Query::Get(stored_key, None)).await?;
        Ok(!page.answer.entries.is_empty())
    }

    /// Looks for the writer's key of a stored key in its recent versions.
    pub(crate) async fn name_of(&self, stored_key: &Bytes) -> Result<Name, Failed<P>> {
        let seen = self.of_stored(stored_key, 1).await?;
        let Some(seen) = seen.filter(|seen| seen.space.names == Names::Hidden) else {
            return Ok(Name::Known(stored_key.clone()));
        };
        if !Space::has_stored_form(&seen.space.prefix, Names::Hidden, stored_key) {
            return Ok(Name::False);
        }
        if !self.is_reader(&seen.space) {
            return Ok(Name::Unknown);
        }

        let query = Query::History {
            key: stored_key.clone(),
            from: None,
            limit: LIMIT,
        };
        let history = self.first(query).await?;
        for entry in history.answer.entries {
            let Some(version) = entry.version else {
                continue;
            };
            let Some(envelope) = self.sealed_in(stored_key, &version).await? else {
                continue;
            };

            match self.open(stored_key, &version.client, &envelope).await {
                Ok(opened) => return Ok(Name::Known(opened.key.into())),
                Err(error) if error.is_about_content() => {}
                Err(error) => return Err(error),
            }
        }

        Ok(Name::Unknown)
    }

    /// Returns the file that proves one version of `key`, by default the newest, to an outsider.
    pub async fn disclose(
        &self,
        key: &[u8],
        version: Option<u64>,
    ) -> Result<DisclosureFile, Failed<P>> {
        if self.find(key).await?.is_none() {
            return Err(ConfidentialError::no_space(key));
        }

        let absent = || ConfidentialError::Absent {
            key: Bytes::copy_from_slice(key),
        };

        let key = self.stored_key(key).await?;
        let page = self.first(Query::Provenance { key, version }).await?;
        let entry = page.answer.entries.first().ok_or_else(absent)?;
        let version = entry.version.as_ref().ok_or_else(absent)?;
        let held = version.value.as_ref().ok_or_else(absent)?;
        if version.is_forgotten {
            let key = entry.key.clone();
            return Err(ConfidentialError::Forgotten { key });
        }

        let envelope = self.behind(&entry.key, &version.client, held).await?;
        let opened = envelope.as_ref().unwrap_or(held);
        Ok(DisclosureFile {
            disclosure: self.opening(&entry.key, &version.client, opened).await?,
            envelope,
            state: page.proof,
        })
    }
}
