//! Decrypts the puts and deletions of a feed for one reader.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_crypto::SecretKey;
use consortium_engine_client::unstable::malformed;

use super::{Change, UNKNOWN_NAME, unreadable};
use crate::confidential::{ConfidentialError, Name, Opener, Verified};
use crate::{AskError, Members, TrustRoot};

/// The number of remembered hidden names at which the cache starts over.
const NAMES_MAX: usize = 4096;

pub(super) struct Decrypter {
    opener: Opener<Verified>,
    /// The keys behind stored keys. A space may not retain the version that names a deleted key.
    names: BTreeMap<Bytes, Bytes>,
}

impl Decrypter {
    pub(super) fn new(members: Members, rules: TrustRoot, secret: SecretKey) -> Self {
        let chain = *rules.chain();
        let pages = Verified::new(members, rules);
        Self {
            opener: Opener::new(pages, chain, Some(secret)),
            names: BTreeMap::new(),
        }
    }

    /// Decrypts a put or a deletion. Returns `None` for the deletion of a key that cannot exist.
    pub(super) async fn open(&mut self, mut change: Change) -> Result<Option<Change>, AskError> {
        self.opener.pages.include(change.height);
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
                    change.is_decrypted = true;
                    self.remember(&change);
                    return Ok(Some(change));
                }
                Err(error) if error.is_about_content() => {
                    problem = Some(error.to_string());
                    change.error = error.without_request().ok().map(Box::new);
                }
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
