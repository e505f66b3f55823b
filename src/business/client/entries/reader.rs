//! Turns what the ledger stores for a key into its content. Every kind of read comes through here.
//!
//! A stored value usually shows what it is. From format 3, only a forgettable space accepts a value
//! with the form of a salted digest, and every value under `_private/` is encrypted. A ledger that
//! is older, or continues an older one, can also have plain values there. Its spaces are therefore
//! looked up.
//!
//! Invariants:
//! - Ciphertext and salted digests are never returned as [`Content::Value`]. Tested by
//!   `only_plain_values_are_values`.
//! - A value that does not open fails no call, because one hostile writer could otherwise stop
//!   every listing of its space. Enforced by `content_of`.

use std::collections::BTreeSet;
use std::sync::Mutex;

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::{PublicKey, SecretKey};
use consortium_engine_client::unstable::lock;
use consortium_records::{self as records, Query, digest_in, without_epoch};

use super::source::Origin;
use super::{Content, Entry, Error, Unreadable};
use crate::TrustRoot;
use crate::confidential::{
    ConfidentialError, Fetched, Header, Opener, Place, is_possible, is_private,
};
use crate::private_prefix::has_older_data;

/// The number of remembered forgettable spaces at which the cache starts over.
const PREFIXES_MAX: usize = 1024;

/// What a stored value looks like. Before format 3, a plain value can look like any of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoredForm {
    /// It is certainly the value itself.
    Plain,
    /// An encrypted value.
    Envelope,
    /// The salted digest of a forgettable value, which may also be encrypted.
    Digest,
}

impl StoredForm {
    /// Returns the form of the `value` that the state or an operation has for `key`.
    pub fn of(key: &[u8], value: &[u8]) -> Self {
        let is_private = is_private(key);
        if digest_in(value).is_some() || is_private && digest_in(without_epoch(value)).is_some() {
            Self::Digest
        } else if is_private && Header::read(value).is_ok() {
            Self::Envelope
        } else {
            Self::Plain
        }
    }
}

/// Which forgettable values a read fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fetching {
    All,
    /// Only those that are also confidential. Anything else that looks like a salted digest is
    /// withheld without a request.
    Encrypted,
    Nothing,
}

/// One value as the ledger stores it.
#[derive(Clone, Copy)]
pub(super) struct Stored<'a> {
    pub(super) key: &'a Bytes,
    pub(super) value: &'a Bytes,
    /// The key that signed it, without which it cannot be decrypted.
    pub(super) client: Option<PublicKey>,
    /// The height of a state that has it.
    pub(super) height: Height,
}

/// The most erasable parts that a reader fetches at once. Each takes a connection of its own.
const SINGLE_FETCHES_MAX: usize = 32;

/// A source, with one reader's key and what is known about the spaces.
pub(super) struct Reader {
    pub(super) opener: Opener<Origin>,
    pub(super) secret: Option<SecretKey>,
    /// The prefixes of spaces that were found to be forgettable.
    forgettable: Mutex<BTreeSet<Bytes>>,
    pub(super) rulebooks: super::records::Rulebooks,
    pub(super) sound_versions: super::records::SoundVersions,
    pub(super) histories: super::records::Histories,
    pub(super) saved_sums: super::records::SavedSums,
    pub(super) single_fetches: tokio::sync::Semaphore,
    /// The company of `secret` if it was found, and when it was looked up.
    pub(super) company: tokio::sync::Mutex<Option<(tokio::time::Instant, Option<String>)>>,
}

impl Reader {
    pub(super) fn new(origin: Origin, mut secret: Option<SecretKey>) -> Self {
        // Without a genesis file, a member could make up the keys of a space.
        let trust = origin.trust();
        if trust.genesis().is_none() {
            secret = None;
        }

        let chain = *trust.chain();
        Self {
            opener: Opener::new(origin, chain, secret.clone()),
            secret,
            forgettable: Mutex::default(),
            rulebooks: Default::default(),
            sound_versions: Default::default(),
            histories: Default::default(),
            saved_sums: Default::default(),
            single_fetches: tokio::sync::Semaphore::new(SINGLE_FETCHES_MAX),
            company: Default::default(),
        }
    }

    pub(super) fn origin(&self) -> &Origin {
        &self.opener.pages
    }

    pub(super) fn require_genesis(&self) -> Result<(), Error> {
        self.trust().genesis().map(drop).ok_or(Error::NeedsGenesis)
    }

    pub(super) fn trust(&self) -> &TrustRoot {
        self.origin().trust()
    }

    /// Returns whether the ledger's application has spaces and queries, or may have them.
    pub(super) fn has_spaces(&self) -> bool {
        is_possible(self.trust().genesis())
    }

    /// Returns whether confidential spaces can exist, and can be verified.
    fn finds_spaces(&self) -> bool {
        self.trust().genesis().is_some() && self.has_spaces()
    }

    pub(super) async fn place(&self, key: &[u8]) -> Result<Place, Error> {
        if !self.finds_spaces() {
            return Ok(Place::Plain);
        }
        Ok(Box::pin(self.opener.place(key)).await?)
    }

    pub(super) async fn place_of(&self, query: &Query) -> Result<Place, Error> {
        if !self.finds_spaces() {
            return Ok(Place::Plain);
        }
        Ok(Box::pin(self.opener.place_of(query)).await?)
    }

    pub(super) fn form(&self, key: &[u8], value: &[u8]) -> StoredForm {
        let form = StoredForm::of(key, value);
        if form != StoredForm::Plain && self.has_spaces() {
            return form;
        }
        StoredForm::Plain
    }

    /// Opens one item of an answer from the state at `height`.
    pub(super) async fn open_version(
        &self,
        item: &records::Entry,
        height: Height,
        fetching: Fetching,
    ) -> Result<Entry, Error> {
        let without_value = |content| Entry::new(item.key.clone(), content);
        let Some(version) = &item.version else {
            return Ok(without_value(Content::Unreadable(Unreadable::NotRetained)));
        };

        let entry = match &version.value {
            None => without_value(Content::Absent),
            Some(_) if version.is_forgotten => without_value(Content::Forgotten),
            // An outsider would otherwise ask for its grants again with every entry of a listing.
            Some(value)
                if fetching != Fetching::Nothing
                    && StoredForm::of(&item.key, value) == StoredForm::Digest
                    && let Some(prefix) = self.opener.known_to_exclude(&item.key, height) =>
            {
                without_value(Content::unopened(ConfidentialError::NotReader { prefix }))
            }
            Some(value) => {
                let stored = Stored {
                    key: &item.key,
                    value,
                    client: Some(version.client),
                    height,
                };
                self.open(stored, fetching).await?
            }
        };
        Ok(entry.written_as(version))
    }

    /// Returns the plain key and the content of `stored`.
    pub(super) async fn open(
        &self,
        stored: Stored<'_>,
        fetching: Fetching,
    ) -> Result<Entry, Error> {
        let mut entry = Entry::new(stored.key.clone(), Content::Value(stored.value.clone()));

        // The boxes keep the future small for the many values that need no request.
        let form = self.form(stored.key, stored.value);
        let opened = match form {
            StoredForm::Plain => return Ok(entry),
            StoredForm::Envelope => Box::pin(self.decrypt(stored, &mut entry.key)).await,
            StoredForm::Digest => Box::pin(self.fetch(stored, fetching, &mut entry.key)).await,
        };

        entry.content = opened.or_else(content_of)?;
        entry.has_erasable_value = form == StoredForm::Digest;
        Ok(entry)
    }

    /// Decrypts an envelope or the stand-in of one, and sets `name` to the key that it contains.
    async fn decrypt(&self, stored: Stored<'_>, name: &mut Bytes) -> Result<Content, Error> {
        let (Some(_), Some(client)) = (&self.secret, &stored.client) else {
            return Ok(self.without_space(stored.key));
        };

        let opened = self.opener.open(stored.key, client, stored.value).await?;
        *name = opened.key.into();
        Ok(Content::Value(opened.value.into()))
    }

    /// Returns the content behind a value that looks like a salted digest.
    async fn fetch(
        &self,
        stored: Stored<'_>,
        fetching: Fetching,
        name: &mut Bytes,
    ) -> Result<Content, Error> {
        let key = stored.key;
        if self.is_encrypted(key).await? {
            if fetching == Fetching::Nothing {
                return Ok(Content::Withheld);
            }
            return self.decrypt(stored, name).await;
        }

        if fetching == Fetching::Encrypted {
            return Ok(Content::Withheld);
        }
        if !self.is_forgettable(key, stored.height).await? {
            // Under `_private/`, a vote may have removed every trace of the value's space.
            if is_private(key) {
                return Ok(self.without_space(key));
            }
            return Ok(Content::Value(stored.value.clone()));
        }
        self.download(key, stored.value, fetching).await
    }

    /// Returns the content behind the salted digest `stand_in`, whose value is not encrypted.
    pub(super) async fn download(
        &self,
        key: &[u8],
        stand_in: &[u8],
        fetching: Fetching,
    ) -> Result<Content, Error> {
        if fetching != Fetching::All {
            return Ok(Content::Withheld);
        }

        Ok(match self.opener.fetch(key, stand_in).await? {
            Fetched::Envelope(value) if StoredForm::of(key, &value) == StoredForm::Envelope => {
                self.without_space(key)
            }
            Fetched::Envelope(value) => Content::Value(value),
            Fetched::Forgotten => Content::Forgotten,
            Fetched::Lacking | Fetched::Absent => Content::Unreadable(Unreadable::Unavailable),
        })
    }

    /// Returns the content of an encrypted value for which there is no key to try.
    fn without_space(&self, key: &[u8]) -> Content {
        match self.secret {
            Some(_) => Content::unopened(ConfidentialError::no_space(key)),
            None => Content::Unreadable(Unreadable::NoReader),
        }
    }

    /// Returns whether the salted digest under the stored `key` stands for an envelope.
    async fn is_encrypted(&self, key: &[u8]) -> Result<bool, Error> {
        if !is_private(key) || !has_older_data(self.trust()) {
            return Ok(is_private(key));
        }

        Ok(self.opener.of_stored(key, 1).await?.is_some())
    }

    /// Returns whether a value under `key` that looks like a salted digest is one.
    async fn is_forgettable(&self, key: &Bytes, height: Height) -> Result<bool, Error> {
        if !has_older_data(self.trust()) {
            return Ok(true);
        }

        let covers = |prefix: &Bytes| key.starts_with(prefix);
        if lock(&self.forgettable).iter().any(covers) {
            return Ok(true);
        }

        let Some(prefix) = self.origin().forgettable_prefix(key, height).await? else {
            return Ok(false);
        };

        let mut known = lock(&self.forgettable);
        if known.len() >= PREFIXES_MAX {
            known.clear();
        }
        // A slice would keep its whole proof in memory.
        known.insert(Bytes::copy_from_slice(&prefix));
        Ok(true)
    }
}

/// Returns the content that `error` stands for, if it concerns only one entry.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other errors concern the request"
)]
pub(super) fn content_of(error: Error) -> Result<Content, Error> {
    match error {
        Error::Confidential(error) if error.is_about_content() => Ok(Content::unopened(error)),
        Error::NoBook => Ok(Content::Closed),
        error => Err(error),
    }
}
