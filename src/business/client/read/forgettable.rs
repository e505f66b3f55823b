//! Downloads forgettable values, of which the ledger stores only a salted digest (the *stand-in*).
//!
//! Invariants:
//! - A read never returns bytes that do not match the digest. Enforced by `download`.
//! - One faulty member cannot make an entry seem forgotten. Tested by
//!   `one_member_cannot_call_a_value_forgotten`.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::{ForgettableValue, ProblemCode};
use consortium_committee::{Height, Sizes};
use consortium_engine_client::unstable::malformed;
use consortium_records::{LIMIT_MAX, Query, digest_in, stand_in};

use crate::{Api, AskError, Members, TrustRoot};

type SaltAndValue = ([u8; 32], Bytes);
type Downloaded = Result<SaltAndValue, AskError>;

/// The values of the newest versions of a key, with `None` for a deletion.
pub(crate) type History = Vec<Option<Bytes>>;

impl Members {
    /// Downloads the forgettable value of `key`. `stored` is the salted digest that the ledger
    /// has in its place, as a query or an event shows it. Returns `None` if the value was erased.
    ///
    /// # Errors
    ///
    /// Fails like [`ask`](consortium_engine_client::Members::ask), and with [`AskError::Malformed`]
    /// if `stored` is not a salted digest or the members return bytes that do not match it.
    pub async fn forgettable(&self, key: &[u8], stored: &[u8]) -> Result<Option<Bytes>, AskError> {
        let salted = self.forgettable_with_salt(key, stored).await?;
        Ok(salted.map(|(_, value)| value))
    }

    /// Like [`Members::forgettable`], but also returns the salt, with which others can check it.
    pub async fn forgettable_with_salt(
        &self,
        key: &[u8],
        stored: &[u8],
    ) -> Result<Option<([u8; 32], Bytes)>, AskError> {
        let path = &download_path(key, stored)?;
        let asked = self.ask(|api, limit| download(api, path, key, stored, limit));
        none_if_forgotten(asked.await)
    }

    /// Like [`Members::forgettable_with_salt`], but the answer that the value is gone needs f + 1
    /// members. It has no proof, and callers stop waiting for such a value.
    #[crate::compiled_once]
    pub(crate) async fn confirmed_forgettable(
        &self,
        key: &[u8],
        stored: &[u8],
        faults: usize,
    ) -> Result<Option<SaltAndValue>, AskError> {
        let found = self.forgettable_with_salt(key, stored).await;
        let is_gone = match &found {
            Ok(value) => value.is_none(),
            Err(error) => {
                error.has_code(ProblemCode::Absent) || error.has_code(ProblemCode::Closed)
            }
        };
        let listed = self.current_apis().len();
        let is_one_enough = listed <= 1 || faults.max(Sizes::of(listed).f) == 0;
        if !is_gone || is_one_enough {
            return found;
        }

        let path = &download_path(key, stored)?;
        let question = |api| async move {
            match download(api, path, key, stored, self.limit()).await {
                Err(error) if error.is_rejection() => Ok(Err(error)),
                answer => answer.map(Ok),
            }
        };
        let agreed = Box::pin(self.agreed(faults, question, is_same_answer));
        none_if_forgotten(agreed.await?.pop().ok_or(AskError::Silent)?)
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
        let page = match self.query_since(known, query.clone(), rules).await {
            Err(error) if error.is_proof_withheld() => {
                self.agreed_page(&query, known, rules).await?
            }
            page => page?.into(),
        };

        let entries = page.answer.entries.into_iter();
        Ok(entries
            .filter_map(|entry| Some(entry.version?.value))
            .collect())
    }
}

fn download_path(key: &[u8], stored: &[u8]) -> Result<String, AskError> {
    let digest = digest_in(stored).ok_or_else(|| {
        malformed(
            "the value is not a salted digest, which the ledger should hold in place of a \
             forgettable (erasable) value",
        )
    })?;
    let key = hex::encode(key);
    Ok(format!(
        "/v1/forgettable?key={key}&encoding=hex&digest={digest}"
    ))
}

#[crate::compiled_once]
async fn download(api: Api, path: &str, key: &[u8], stored: &[u8], limit: Duration) -> Downloaded {
    let given: ForgettableValue = api.get(path, limit).await?;
    let salt = hex::decode(&given.salt).ok();
    let salt: Option<[u8; 32]> = salt.and_then(|salt| salt.try_into().ok());

    match salt.zip(given.encoding.read(&given.value)) {
        Some((salt, value)) if stand_in(key, &salt, &value) == stored => Ok((salt, value.into())),
        Some(_) | None => Err(malformed(
            "the value does not match its salted digest on the ledger",
        )),
    }
}

fn is_same_answer(one: &Downloaded, other: &Downloaded) -> bool {
    match one {
        Ok(_) => other.is_ok(),
        Err(AskError::Problem(problem)) => {
            matches!(other, Err(error) if error.has_code(problem.code.clone()))
        }
        Err(_) => false,
    }
}

fn none_if_forgotten(downloaded: Downloaded) -> Result<Option<SaltAndValue>, AskError> {
    match downloaded {
        Err(error) if error.has_code(ProblemCode::Forgotten) => Ok(None),
        downloaded => downloaded.map(Some),
    }
}
