//! Downloads forgettable values, of which the ledger stores only a salted digest (the *stand-in*).
//!
//! Invariants:
//! - A read never returns bytes that do not match the digest. Enforced by `forgettable_with_salt`.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Encoding, ForgettableValue};
use consortium_application::records::{LIMIT_MAX, Query, digest_in, stand_in};
use consortium_committee::Height;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::withheld::since;
use crate::error::malformed;
use crate::{Api, AskError, Members, TrustRoot};

/// The result of reading a key in a forgettable space, which is a prefix with erasable values.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Forgettable {
    /// The value, which matches the salted digest on the ledger.
    Value(Bytes),
    /// The ledger still has the salted digest, but the value was erased at its owner's request.
    Forgotten,
    /// The key does not exist.
    Absent,
}

/// The newest versions of a key, as far as a writer of forgettable values needs them.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct History {
    pub(crate) versions: Vec<StoredVersion>,
    /// Whether these are all retained versions, in a state that is recent enough.
    pub(crate) is_whole: bool,
}

#[derive(PartialEq, Eq)]
pub(crate) struct StoredVersion {
    /// `None` for a deletion.
    pub(crate) value: Option<Bytes>,
    pub(crate) is_forgotten: bool,
}

/// A response to `GET /v1/history` without a proof.
#[derive(Deserialize)]
struct HistoryPage {
    height: Height,
    entries: Vec<ListedVersion>,
    next: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct ListedVersion {
    state: String,
    value: Option<String>,
    #[serde(default)]
    encoding: Encoding,
}

impl Members {
    /// Downloads the forgettable value of `key`. `stored` is the salted digest that the ledger
    /// has in its place, as a query or an event shows it. Returns `None` if the value was erased.
    ///
    /// # Errors
    ///
    /// Fails like [`Members::ask`], and with [`AskError::Malformed`] if `stored` is not a salted
    /// digest or the members return bytes that do not match it.
    pub async fn forgettable(&self, key: &[u8], stored: &[u8]) -> Result<Option<Bytes>, AskError> {
        let salted = self.forgettable_with_salt(key, stored).await?;
        Ok(salted.map(|(_, value)| value))
    }

    /// Like [`Members::forgettable`], but also returns the salt, with which others can check it.
    #[doc(hidden)]
    pub async fn forgettable_with_salt(
        &self,
        key: &[u8],
        stored: &[u8],
    ) -> Result<Option<([u8; 32], Bytes)>, AskError> {
        let digest = digest_in(stored).ok_or_else(|| {
            malformed(
                "the value is not a salted digest, which the ledger should hold in place of a \
                 forgettable (erasable) value",
            )
        })?;

        let path = &format!("{}&digest={digest}", path(key));
        let asked = self.ask(|api, limit| async move {
            let given: ForgettableValue = api.get(path, limit).await?;
            let salt = hex::decode(&given.salt).ok();
            let salt: Option<[u8; 32]> = salt.and_then(|salt| salt.try_into().ok());
            let both = salt.zip(given.encoding.read(&given.value));
            let both = both.filter(|(salt, value)| stand_in(key, salt, value) == stored);
            both.ok_or_else(|| {
                malformed("the value does not match its salted digest on the ledger")
            })
        });

        match asked.await {
            Ok((salt, value)) => Ok(Some((salt, value.into()))),
            Err(error) if error.has_code("forgotten") => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the history of `key` at the height `known` or later. A credential for a prefix gets
    /// no proof of it, and accepts the one that f + 1 members give.
    pub(crate) async fn stored_history(
        &self,
        key: &Bytes,
        known: Height,
        rules: &TrustRoot,
    ) -> Result<History, AskError> {
        let query = Query::History {
            key: key.clone(),
            from: None,
            limit: LIMIT_MAX,
        };
        let page = match self.query_since(known, query, rules).await {
            Err(error) if error.is_proof_withheld() => {
                let question = |api| unproved_history(api, key, known, self.limit);
                let agreed = Box::pin(self.agreed(rules.faults(), question, History::eq));
                return Ok(agreed.await?.pop().unwrap_or_default());
            }
            page => page?,
        };

        let is_whole = page.answer.next.is_none() && page.height >= known;
        let mut versions = Vec::new();
        for entry in page.answer.entries {
            versions.extend(entry.version.map(|version| StoredVersion {
                value: version.value,
                is_forgotten: version.is_forgotten,
            }));
        }
        Ok(History { versions, is_whole })
    }
}

async fn unproved_history(
    api: Api,
    key: &[u8],
    known: Height,
    limit: Duration,
) -> Result<History, AskError> {
    let key = hex::encode(key);
    let path = format!("/v1/history?key={key}&encoding=hex&limit={LIMIT_MAX}");
    let height = |page: &HistoryPage| page.height;
    let page = since(known, || api.get(&path, limit), height).await?;

    let mut versions = Vec::new();
    for listed in page.entries {
        let decode = |text: String| {
            let value = listed.encoding.read(&text).map(Bytes::from);
            value.ok_or_else(|| malformed("a value is not in the stated encoding"))
        };
        versions.push(StoredVersion {
            value: listed.value.map(decode).transpose()?,
            is_forgotten: listed.state == "forgotten",
        });
    }

    let is_whole = page.next.is_none();
    Ok(History { versions, is_whole })
}

/// Returns the route that uploads and downloads the values of `key`.
pub(crate) fn path(key: &[u8]) -> String {
    format!("/v1/forgettable?key={}&encoding=hex", hex::encode(key))
}
