//! Decrypts the puts and deletions of a feed for one reader.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use consortium_application::records::Query;
use consortium_committee::Height;
use consortium_crypto::SecretKey;
use tokio::time::{Instant, sleep};

use super::{Change, UNKNOWN_NAME, unreadable};
use crate::confidential::{ConfidentialError, Fetched, Name, Opener, Pages};
use crate::error::malformed;
use crate::{AskError, Members, Page, TrustRoot};

/// The number of remembered hidden names at which the cache starts over.
const NAMES_MAX: usize = 4096;
const RETRY: Duration = Duration::from_millis(50);

pub(super) struct Decrypter {
    opener: Opener<RecentPages>,
    /// The keys behind stored keys. A space may not retain the version that names a deleted key.
    names: BTreeMap<Bytes, Bytes>,
}

/// Reads states that include the current event. An older one could lack its space or its epoch.
struct RecentPages {
    members: Members,
    rules: TrustRoot,
    floor: Height,
}

impl Pages for RecentPages {
    type Error = AskError;

    async fn first(&self, query: Query) -> Result<Page, AskError> {
        let start = Instant::now();
        let members = &self.members;
        while start.elapsed() < members.limit {
            let page = members.query_since(self.floor, query.clone(), &self.rules);
            let page = page.await?;
            if page.height >= self.floor {
                return Ok(page);
            }
            sleep(RETRY).await;
        }

        Err(AskError::Silent)
    }

    async fn next(&self, page: &Page) -> Result<Option<Page>, AskError> {
        self.members.next_page(page, &self.rules).await
    }

    async fn envelope(&self, key: &[u8], stand_in: &[u8]) -> Result<Fetched, AskError> {
        Fetched::ask(&self.members, key, stand_in).await
    }
}

impl Decrypter {
    pub(super) fn new(members: Members, rules: TrustRoot, secret: SecretKey) -> Self {
        let chain = *rules.chain();
        let floor = Height(0);
        let pages = RecentPages {
            members,
            rules,
            floor,
        };
        Self {
            opener: Opener::new(pages, chain, Some(secret)),
            names: BTreeMap::new(),
        }
    }

    /// Decrypts a put or a deletion. Returns `None` for the deletion of a key that cannot exist.
    pub(super) async fn open(&mut self, mut change: Change) -> Result<Option<Change>, AskError> {
        self.opener.pages.floor = change.height;
        let stored_key = change.stored_key.clone();
        self.opener.expire_below(&stored_key, change.height);

        let mut problem = None;
        if let Some(envelope) = &change.value
            && let Some(client) = &change.client
        {
            match self.opener.open(&stored_key, client, envelope).await {
                Ok(opened) => {
                    change.key = opened.key.into();
                    change.value = Some(opened.value.into());
                    self.remember(&change);
                    return Ok(Some(change));
                }
                Err(error) if error.is_about_content() => problem = Some(error.to_string()),
                Err(error) => return Err(failed(error)),
            }
        }

        let name = match self.names.get(&stored_key) {
            Some(name) => Name::Known(name.clone()),
            None => self.opener.name_of(&stored_key).await.map_err(failed)?,
        };
        change.key = match name {
            Name::Known(name) => name,
            Name::False if problem.is_none() => return Ok(None),
            Name::False | Name::Unknown => {
                problem.get_or_insert_with(|| UNKNOWN_NAME.to_owned());
                Bytes::new()
            }
        };

        Ok(Some(match problem {
            Some(problem) => unreadable(change, &problem),
            None => change,
        }))
    }

    fn remember(&mut self, change: &Change) {
        if self.names.len() >= NAMES_MAX {
            self.names.clear();
        }

        if change.key != change.stored_key {
            // A slice would keep its whole transaction in memory.
            let stored_key = Bytes::copy_from_slice(&change.stored_key);
            self.names.insert(stored_key, change.key.clone());
        }
    }
}

fn failed(error: ConfidentialError<AskError>) -> AskError {
    if let ConfidentialError::Client(error) = error {
        return error;
    }
    malformed(error)
}
