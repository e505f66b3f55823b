//! Downloads forgettable values, of which the ledger stores only a salted digest (the *stand-in*).
//!
//! Invariants:
//! - A read never returns bytes that do not match the digest. Enforced by `forgettable_with_salt`.

use bytes::Bytes;
use consortium_api::ForgettableValue;
use consortium_application::records::{digest_in, stand_in};

use crate::error::malformed;
use crate::{AskError, Members};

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
}

/// Returns the route that uploads and downloads the values of `key`.
pub(crate) fn path(key: &[u8]) -> String {
    format!("/v1/forgettable?key={}&encoding=hex", hex::encode(key))
}
