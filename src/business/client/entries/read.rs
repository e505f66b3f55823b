//! The calls that read and prove entries.

use bytes::Bytes;
use consortium_blocks::Genesis;
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use consortium_consensus::EngineChoice;
use consortium_crypto::PublicKey;
use consortium_records::{Query, Range, references_in};

use super::listing::PAGE_ITEMS;
use super::reader::{Reader, Stored};
use super::source::{ClosedValue, Live, Origin};
use super::{
    Content, Entries, Entry, Error, Listing, QueryOptions, SaltedValue, StoredForm, Unreadable,
};
use crate::PagesFile;
use crate::confidential::{ConfidentialError, DisclosureFile, Place};

/// An entry, with a file that proves its content to anyone who has the genesis file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntryProof {
    /// The entry.
    pub entry: Entry,
    /// The text of the file, for `consortium verify --proof`. It contains the plain value.
    pub file: String,
    /// Whether that value is confidential or forgettable, so that the file must be protected.
    pub reveals_secret: bool,
}

/// The result of looking up one key.
struct Found {
    entry: Entry,
    /// The proof of what the ledger stores for the key.
    proof: Option<Proof>,
    /// The value in that proof, unless the proof shows that it was forgotten.
    stored_value: Option<Bytes>,
    is_confidential: bool,
}

impl Found {
    fn unproved(entry: Entry) -> Self {
        Self {
            entry,
            proof: None,
            stored_value: None,
            is_confidential: false,
        }
    }

    /// Returns whether the stored value is a public record, from which the entry's value differs.
    fn is_record(&self) -> bool {
        if self.entry.breach.is_some() {
            return true;
        }

        let (Content::Value(value), Some(stored)) = (&self.entry.content, &self.stored_value)
        else {
            return false;
        };
        value != stored && !self.is_confidential && references_in(stored).is_some()
    }
}

impl Entries {
    /// Returns the entry of `key`, verified against the genesis file.
    ///
    /// A token that may read only a prefix gets no proof that a key is absent or closed, or of
    /// the value of a closed key. These answers are then accepted if f + 1 members give them.
    ///
    /// # Errors
    ///
    /// [`Error::Read`] or [`Error::Archive`] if there is no valid answer, or if it
    /// [`is_not_current`](Error::is_not_current). An entry that is absent, forgotten,
    /// unreadable or closed is not an error.
    pub async fn read(&self, key: impl AsRef<[u8]>) -> Result<Entry, Error> {
        let key = Bytes::copy_from_slice(key.as_ref());
        let entries = self.source_of(&key).await?;
        let found = Box::pin(entries.look_up(&key, false)).await?;
        Ok(found.entry)
    }

    /// Lists the entries under `prefix` that are not absent. The proofs show that none is left out.
    ///
    /// The entries come in the order of their keys, except in a space that hides names. There, the
    /// whole space is read, and an entry whose name is unknown is listed for any prefix.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::read`], and with [`Error::Confidential`] if `prefix` selects among
    /// hidden names and there is no reader's key. A token must be allowed to read all keys.
    pub async fn list(&self, prefix: impl AsRef<[u8]>) -> Result<Listing, Error> {
        let (prefix, entries) = self.records_under(prefix.as_ref()).await?;
        let query = Query::List(Range::of(prefix), self.at);
        Box::pin(entries.listing(query)).await
    }

    /// Lists the retained versions of `key`, newest first. A deletion is [`Content::Absent`].
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::list`].
    pub async fn history(&self, key: impl AsRef<[u8]>) -> Result<Listing, Error> {
        let (key, entries) = self.records_under(key.as_ref()).await?;
        let mut from = None;
        if self.at.is_some() {
            let then = entries.withholding().read(&key).await?;
            from = Some(then.version.unwrap_or(0));
        }

        let limit = PAGE_ITEMS;
        Box::pin(entries.listing(Query::History { key, from, limit })).await
    }

    /// Lists the retained versions of all keys under `prefix`. The keys come as in
    /// [`Entries::list`], and the versions of each key come newest first. If earlier ones are not
    /// retained, an entry with [`Unreadable::NotRetained`] follows them.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::list`].
    pub async fn histories(&self, prefix: impl AsRef<[u8]>) -> Result<Listing, Error> {
        let (prefix, entries) = self.records_under(prefix.as_ref()).await?;
        Box::pin(entries.listing(Query::histories(prefix, self.at))).await
    }

    /// Returns one file that proves all that [`Entries::histories`] lists, as the ledger stores it.
    /// The file has no plain text of a confidential or forgettable value. If the names are hidden,
    /// it covers their whole space.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::histories`] and [`Entries::prove_queries`].
    pub async fn prove_histories(&self, prefix: impl AsRef<[u8]>) -> Result<PagesFile, Error> {
        let (prefix, entries) = self.records_under(prefix.as_ref()).await?;
        let query = Query::histories(prefix, self.at);
        let request = entries.request(query, QueryOptions::default()).await?;
        let stored = request.stored_query().clone();
        Box::pin(entries.prove_queries(&[stored])).await
    }

    /// Returns the entry of `key` with a file that proves its value, or that it is absent or
    /// forgotten.
    ///
    /// **The file contains the plain value**, also of a confidential or forgettable entry, and
    /// [`Entries::forget`] cannot erase it there. If a hidden name has no value, the file proves
    /// that only for its stored key, which an outsider cannot connect with the name.
    ///
    /// For a record with private fields, the file discloses all that the reader can read, and for a
    /// breach possibly those of other versions. `prove_record` says which, and can disclose fewer.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::read`], and with [`Error::NoValue`] if there is no proof of the
    /// entry's content. A key under `_private/` that has neither a space nor an entry is not sent
    /// to the members, so it fails with [`Error::Confidential`]. If the file would show other
    /// records, the error is [`Error::Neighbours`].
    pub async fn prove(&self, key: impl AsRef<[u8]>) -> Result<EntryProof, Error> {
        self.prove_entry(key.as_ref(), true).await
    }

    /// Like [`Entries::prove`], but the file has no private field of a record.
    pub async fn prove_without_parts(&self, key: &[u8]) -> Result<EntryProof, Error> {
        self.prove_entry(key, false).await
    }

    #[crate::compiled_once]
    async fn prove_entry(&self, key: &[u8], with_parts: bool) -> Result<EntryProof, Error> {
        let key = Bytes::copy_from_slice(key);
        let entries = self.source_of(&key).await?;
        let found = Box::pin(entries.look_up(&key, true)).await?;

        if with_parts
            && found.is_record()
            && let Some(proof) = Box::pin(self.prove_record(&key, found.entry.version, &[])).await?
        {
            return Ok(EntryProof {
                entry: found.entry,
                file: proof.file,
                reveals_secret: true,
            });
        }

        let file = Box::pin(entries.proof_file(&found)).await?;
        let reveals_secret = !found.is_record()
            && matches!(&found.entry.content, Content::Value(value)
                if found.is_confidential || found.stored_value.as_ref() != Some(value));
        Ok(EntryProof {
            entry: found.entry,
            file,
            reveals_secret,
        })
    }

    /// Returns the complete file that proves one version of a confidential value, by default the
    /// newest.
    pub async fn disclose(
        &self,
        key: &[u8],
        version: Option<u64>,
    ) -> Result<DisclosureFile, Error> {
        if self.confidential_prefix(key).await?.is_none() {
            return Err(Error::Confidential(ConfidentialError::no_space(key)));
        }

        let mut file = Box::pin(self.reader.opener.disclose(key, version)).await?;
        self.prepare_for_file(file.proof_mut()).await?;
        Ok(file)
    }

    /// Checks that `proof` may be saved, and adds the committee changes since genesis.
    pub(super) async fn prepare_for_file(&self, proof: &mut Proof) -> Result<(), Error> {
        self.neighbours.check(proof)?;
        self.reader.origin().complete(proof).await
    }

    /// Returns the prefix of the confidential space of `key`, which may have been removed.
    pub async fn confidential_prefix(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(match self.reader.place(key).await? {
            Place::Space(seen) => Some(seen.space.prefix.clone()),
            Place::Plain | Place::Unused { .. } => None,
        })
    }

    /// Returns the key under which the ledger stores `key`, or `None` if it is under `_private/`
    /// but has neither a space nor an entry. Such a key may be a hidden name, so do not send it.
    pub async fn stored_key(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.reader.place(key).await? {
            Place::Plain => Ok(Some(Bytes::copy_from_slice(key))),
            Place::Unused { .. } => Ok(None),
            Place::Space(seen) => {
                let stored_key = Box::pin(self.reader.opener.stored_key_in(&seen, key)).await?;
                Ok(Some(stored_key))
            }
        }
    }

    /// Returns the plain key and the content of a `value` that the caller has read itself, from the
    /// state or the event at `height`. Decrypting it needs the key of the `client` that signed it.
    pub async fn open(
        &self,
        stored_key: &Bytes,
        value: &Bytes,
        client: Option<PublicKey>,
        height: Height,
    ) -> Result<Entry, Error> {
        let stored = Stored {
            key: stored_key,
            value,
            client,
            height,
        };
        self.reader.open(stored, self.fetching).await
    }

    /// Returns the entries from which to read the keys under `prefix`. In an archive, these are the
    /// closed books if it has them, so that no block needs to be executed.
    pub(super) async fn source_of(&self, prefix: &Bytes) -> Result<Self, Error> {
        self.reader.require_genesis()?;
        self.require_entries()?;

        let book = self.reader.origin().book(prefix).await?;
        let book = match book {
            None if self.books.is_some() => Box::pin(self.dropped_book(prefix)).await?,
            book => book,
        };

        let mut entries = self.clone();
        if let Some(book) = book {
            entries.root = Some(self.ledger_reader().clone());
            entries.reader = Reader::new(book, self.reader.secret.clone()).into();
        }
        Ok(entries)
    }

    pub(super) async fn listing(&self, query: Query) -> Result<Listing, Error> {
        let request = self.request(query, QueryOptions::default()).await?;
        let request = request.limited(PAGE_ITEMS);
        let first = request.first_page().await;
        request.listing_or_closed(first).await
    }

    #[crate::compiled_once]
    async fn look_up(&self, key: &Bytes, is_for_proof: bool) -> Result<Found, Error> {
        let query = Query::Get(key.clone(), self.at);
        let request = match self.request(query, QueryOptions::default()).await {
            // Only a reader can compute the stored key of a hidden name.
            Err(Error::Confidential(error)) if error.is_about_content() && !is_for_proof => {
                let content = match self.reader.secret {
                    Some(_) => Content::unopened(error),
                    None => Content::Unreadable(Unreadable::NoReader),
                };
                return Ok(Found::unproved(Entry::new(key.clone(), content)));
            }
            request => request?,
        };

        // A proof would have to name the key, which may be a hidden name with a mistyped prefix.
        if is_for_proof && request.is_unused() {
            return Err(Error::Confidential(ConfidentialError::no_space(key)));
        }

        if self.at.is_some() {
            self.require_records()?;
        } else if !self.reader.has_spaces() {
            return self.look_up_in_map(key).await;
        }

        // The proof of a query can show neighbouring keys, which a narrow token may not see.
        let first = request.first_page().await;
        let is_withheld = matches!(&first, Err(Error::Read(error)) if error.is_proof_withheld());
        if is_withheld && self.at.is_none() && request.is_plain() {
            return self.look_up_in_map(key).await;
        }

        let version = first
            .as_ref()
            .ok()
            .and_then(|page| page.answer.entries.first()?.version.as_ref());
        let retained = version.filter(|version| !version.is_forgotten);
        let stored_value = retained.and_then(|version| version.value.clone());
        let is_confidential = request.is_confidential();
        let stored_key = request.stored_key();
        let listing = request.listing_or_closed(first).await?;

        let page = listing.page();
        let never_written = || Entry {
            key: key.clone(),
            version: Some(0),
            ..Entry::new(stored_key, Content::Absent)
        };
        Ok(Found {
            entry: listing
                .page_entries()
                .first()
                .cloned()
                .unwrap_or_else(never_written),
            proof: Some(page.proof.clone()),
            stored_value,
            is_confidential,
        })
    }

    /// Reads only the value of a key that is stored as it is, which needs no right to query.
    async fn look_up_in_map(&self, key: &Bytes) -> Result<Found, Error> {
        let origin = self.reader.origin();
        let absent = Entry::new(key.clone(), Content::Absent);

        let mut value = origin.value(key).await;
        if let Origin::Members(live) = origin
            && matches!(&value, Err(Error::Read(error)) if error.is_proof_withheld())
        {
            if live.agrees_on_absence(key).await? {
                return Ok(Found::unproved(absent));
            }
            // The key has just been written, so it has a proof now.
            value = origin.value(key).await;
        }

        if let Origin::Members(live) = origin
            && self.reader.has_spaces()
            && value.as_ref().is_err_and(Error::claims_closed)
            && let Some(entry) = Box::pin(self.look_up_closed(live, key)).await?
        {
            return Ok(Found::unproved(entry));
        }

        let value = value?;
        let entry = match &value.value {
            Some(stored) => self.open(key, stored, None, value.height).await?,
            None => absent,
        };

        Ok(Found {
            entry,
            proof: Some(value.proof),
            stored_value: value.value,
            is_confidential: false,
        })
    }

    /// Reads a closed key without a proof. Returns `None` if too few members say that it is closed.
    async fn look_up_closed(&self, live: &Live, key: &Bytes) -> Result<Option<Entry>, Error> {
        let Some(ClosedValue { stored, height }) = live.closed_value(key).await else {
            let is_closed = live.agrees_on_closing(key).await?;
            return Ok(is_closed.then(|| Entry::new(key.clone(), Content::Closed)));
        };
        let Some(stored) = stored else {
            return Ok(Some(Entry::new(key.clone(), Content::Absent)));
        };

        // Closed entries outlast their space, and then only the closing shows whether a value that
        // looks like a salted digest is one. The token may not read that, so assume that it is.
        let mut entry = self.open(key, &stored, None, height).await?;
        let is_digest = self.reader.form(key, &stored) == StoredForm::Digest;
        if is_digest && entry.content == Content::Value(stored.clone()) {
            entry.content = self.reader.download(key, &stored, self.fetching).await?;
        }
        Ok(Some(entry))
    }

    async fn proof_file(&self, found: &Found) -> Result<String, Error> {
        let entry = &found.entry;
        let has_value = matches!(entry.content, Content::Value(_)) || entry.breach.is_some();
        // The state of a closed key does not show a later erasure.
        let shows_no_value = matches!(entry.content, Content::Absent | Content::Forgotten)
            && found.stored_value.is_none();
        if !has_value && !shows_no_value {
            return Err(entry.no_value());
        }
        let Some(proof) = &found.proof else {
            return Err(entry.no_value());
        };

        if has_value && found.is_confidential {
            return Ok(self.disclose(&entry.key, entry.version).await?.to_json());
        }

        let origin = self.reader.origin();
        let mut proof = proof.clone();
        self.prepare_for_file(&mut proof).await?;
        let text = proof_text(&proof, origin.trust().genesis());

        let (Content::Value(value), Some(stored)) = (&entry.content, &found.stored_value) else {
            return Ok(text);
        };
        if value == stored || found.is_record() {
            return Ok(text);
        }

        // The ledger has only a salted digest, so the file must carry the salt and the value.
        let content = match origin.forgettable(&entry.key, stored).await? {
            SaltedValue::Found(salt, value) => return Ok(attach(&text, &salt, &value)),
            SaltedValue::Forgotten => Content::Forgotten,
            SaltedValue::Missing => Content::Unreadable(Unreadable::Unavailable),
        };
        let key = entry.key.clone();
        Err(Error::NoValue { key, content })
    }

    /// Returns a copy of `prefix` and its source, for a query that only `records` answers.
    async fn records_under(&self, prefix: &[u8]) -> Result<(Bytes, Self), Error> {
        let prefix = Bytes::copy_from_slice(prefix);
        self.require_records()?;
        let entries = self.source_of(&prefix).await?;
        Ok((prefix, entries))
    }
}

/// Returns the text of the file for a complete proof, with its error probability if it has one.
fn proof_text(proof: &Proof, genesis: Option<&Genesis>) -> String {
    let chance = genesis.and_then(|genesis| {
        let members = proof.members_count(genesis);
        let engine = EngineChoice::parse(&genesis.parameters.group_engine).ok()?;
        engine.finality(members).ok()?.chance(members)
    });
    proof.to_json_with(chance)
}

/// Adds a forgettable value to the text of a proof, as `docs/reference/documents.md` specifies.
fn attach(text: &str, salt: &[u8], value: &[u8]) -> String {
    let rest = text
        .strip_prefix("{\n")
        .expect("a proof is an indented object");
    let attachment = hex::encode([salt, value].concat());
    format!("{{\n  \"attachment\": \"{attachment}\",\n{rest}")
}
