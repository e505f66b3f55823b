//! Decrypts the rows that members share for an audience. See `docs/reference/tables.md`.
//!
//! Invariants:
//! - Nothing that an audience's owner writes causes an error. Only a failed request does. Enforced
//!   by `content`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use consortium_api::DetailedEvent;
use consortium_application::records::{Query, Transaction, Version, digest_in, without_epoch};
use consortium_client::confidential::{self, ConfidentialError, Opener, Pages, is_private};
use consortium_client::{AskError, Members, Page, Rules};
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_tables::{DELETED, Part, audience_of, page_since, space_of};

use crate::Plan;

/// Reads states that include the current event. An older one could lack its space or its epoch.
#[derive(Clone)]
struct RecentPages {
    members: Members,
    rules: Rules,
    floor: Rc<Cell<Height>>,
}

impl Pages for RecentPages {
    type Error = AskError;

    async fn first(&self, query: Query) -> Result<Page, AskError> {
        page_since(self.floor.get(), query, &self.members, &self.rules).await
    }

    async fn next(&self, page: &Page) -> Result<Option<Page>, AskError> {
        self.members.next_page(page, &self.rules).await
    }
}

/// The changes of one transaction to one audience.
pub(crate) struct Opened {
    pub(crate) part: Part,
    /// Whether all of them could be decrypted.
    pub(crate) is_whole: bool,
}

/// One change of a transaction, with the word that describes its effect.
type Sealed<'a> = (&'a Bytes, Option<&'a Bytes>, &'a str);

pub(crate) struct Audiences {
    pages: RecentPages,
    opener: Opener<RecentPages>,
    has_reader: bool,
}

impl Audiences {
    pub(crate) fn new(plan: &Plan<'_>) -> Self {
        let pages = RecentPages {
            members: plan.members.clone(),
            rules: plan.rules.clone(),
            floor: Rc::new(Cell::new(Height(0))),
        };
        Self {
            opener: Opener::new(pages.clone(), *plan.rules.chain(), plan.reader.clone()),
            has_reader: plan.reader.is_some(),
            pages,
        }
    }

    /// Makes all further reads include the block at `height`.
    pub(crate) fn include(&self, height: Height) {
        self.pages.floor.set(height);
    }

    /// Forgets who reads which space.
    pub(crate) fn expire(&self) {
        self.opener.expire();
    }

    /// Decrypts the changes of `transaction` to the wanted audiences that our key reads.
    pub(crate) async fn open(
        &self,
        event: &DetailedEvent,
        transaction: &Transaction,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<String, Opened>, AskError> {
        let mut sealed = BTreeMap::<String, Vec<Sealed<'_>>>::new();
        let effects = event.event.result.value.split(' ');
        for ((key, value), effect) in transaction.changes.iter().zip(effects) {
            if let Some(owner) = audience_of(key)
                && self.has_reader
                && is_wanted(&owner)
            {
                let changes = sealed.entry(owner).or_default();
                changes.push((key, value.as_ref(), effect));
            }
        }

        let mut all = BTreeMap::new();
        for (owner, changes) in sealed {
            // Only a present or former reader can compute a hidden name.
            let probe = space_of(&owner) + DELETED;
            let stored = content(self.opener.stored_key(probe.as_bytes()).await)?;
            if stored.is_none_or(|stored| stored == probe) {
                continue;
            }

            let opened = self
                .open_part(&owner, &event.event.client, &changes)
                .await?;
            if let Some(opened) = opened {
                all.insert(owner, opened);
            }
        }

        Ok(all)
    }

    /// Returns `None` if our key is no longer a reader.
    async fn open_part(
        &self,
        owner: &str,
        signer: &PublicKey,
        changes: &[Sealed<'_>],
    ) -> Result<Option<Opened>, AskError> {
        let prefix = space_of(owner);
        let mut part = Part::default();
        let mut is_whole = true;
        let mut deleted = BTreeMap::new();
        let mut names = Vec::new();

        for &(stored_key, envelope, effect) in changes {
            let Some(envelope) = envelope else {
                if effect != "-" {
                    deleted.insert(stored_key, effect);
                }
                continue;
            };

            let opened = match self.decrypt(stored_key, signer, envelope).await {
                Err(ConfidentialError::NotReader { .. }) => return Ok(None),
                opened => content(opened)?,
            };
            let named =
                opened.and_then(|opened| Some((String::from_utf8(opened.key).ok()?, opened.value)));
            let (key, value) = named.unwrap_or_default();
            match key.strip_prefix(&prefix) {
                Some(DELETED) => names = value,
                Some(name) => part.add_change(owner, name, Some(value.into()), effect),
                None => is_whole = false,
            }
        }

        let names = str::from_utf8(&names).unwrap_or_default();
        for name in names.split_terminator('\0').take(changes.len()) {
            let key = [&prefix, name].concat();
            let stored_key = content(self.opener.stored_key(key.as_bytes()).await)?;
            if let Some(stored_key) = stored_key
                && let Some(effect) = deleted.remove(&stored_key)
            {
                part.add_change(owner, name, None, effect);
            }
        }

        is_whole &= deleted.is_empty();
        Ok(Some(Opened { part, is_whole }))
    }

    /// Decrypts an envelope, unless it is forgettable, because `forget` could not reach our copy.
    async fn decrypt(
        &self,
        stored_key: &Bytes,
        signer: &PublicKey,
        envelope: &[u8],
    ) -> Result<confidential::Opened, ConfidentialError<AskError>> {
        if digest_in(without_epoch(envelope)).is_some() {
            let key = stored_key.clone();
            let signer = *signer;
            return Err(ConfidentialError::Unreadable { key, signer });
        }
        self.opener.open(stored_key, signer, envelope).await
    }

    /// Returns the first version that `query` finds, decrypted if it belongs to an audience.
    pub(crate) async fn version(&self, mut query: Query) -> Result<Option<Version>, AskError> {
        if let Query::Get(key, _) | Query::History { key, .. } = &mut query
            && is_private(key)
        {
            let Some(stored_key) = content(self.opener.stored_key(key).await)? else {
                return Ok(None);
            };
            *key = stored_key;
        }

        let entries = self.pages.first(query).await?.answer.entries;
        let Some(entry) = entries.into_iter().next() else {
            return Ok(None);
        };
        let Some(mut version) = entry.version else {
            return Ok(None);
        };

        if is_private(&entry.key)
            && let Some(envelope) = version.value.take()
        {
            let decrypted = self.decrypt(&entry.key, &version.client, &envelope).await;
            let Some(opened) = content(decrypted)? else {
                return Ok(None);
            };
            version.value = Some(opened.value.into());
        }
        Ok(Some(version))
    }
}

/// Separates a failed request, which is worth repeating, from content that cannot be read.
fn content<T>(result: Result<T, ConfidentialError<AskError>>) -> Result<Option<T>, AskError> {
    match result {
        Err(ConfidentialError::Client(error)) => Err(error),
        other => Ok(other.ok()),
    }
}
