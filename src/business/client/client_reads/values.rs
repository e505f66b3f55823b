//! Reads the values of single keys.

use bytes::Bytes;
use consortium_api::ProblemCode;
use consortium_records::Query;

use crate::read::closed::{take_confirmation, value_in};
use crate::{CertifiedValue, Client, ClientError};

impl Client {
    /// Returns the current value of `key`, verified against the genesis file.
    ///
    /// Unlike the engine's [`get`](consortium_engine_client::Client::get), it also reads a closed
    /// key, and proves that an absent one is not closed.
    ///
    /// # Errors
    ///
    /// Fails like the engine's `get`.
    pub async fn get(&self, key: &[u8]) -> Result<CertifiedValue, ClientError> {
        let found = self.shared.map_value(key).await;
        self.confirmed(key, found).await
    }

    /// Returns the value of `key`, or `None` if the key does not exist.
    ///
    /// This is [`Client::get`] for a token that may read only a prefix. The value of an open key
    /// is always proved. But the members withhold from such a token the proof that a key is absent,
    /// and absence is then accepted if f + 1 members report it, or all members if the client knows
    /// fewer. A closed key has no proof either, and f + 1 members must serve the same value.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn get_value(&self, key: &[u8]) -> Result<Option<Bytes>, ClientError> {
        match self.get(key).await {
            Err(error) if error.has_code(ProblemCode::ProofWithheld) => {
                self.shared.withheld_value(key, self.get(key)).await
            }
            Err(error) if error.is_closed_key() => self.closed_value(key, error).await,
            found => Ok(found?.value),
        }
    }

    /// Returns the value of `key` on which enough members agree, or else the error `closed`.
    async fn closed_value(
        &self,
        key: &[u8],
        closed: ClientError,
    ) -> Result<Option<Bytes>, ClientError> {
        let Ok(members) = self.members() else {
            return Err(closed);
        };
        let shared = &self.shared;
        let agreed = members.agreed_closed_value(key, &shared.rules, shared.known_height());
        let Some(agreed) = agreed.await else {
            return Err(closed);
        };

        match agreed.value {
            Some(text) => Ok(Some(agreed.encoding.read(&text).ok_or(closed)?.into())),
            None => Ok(None),
        }
    }

    /// Reads `key` through the ordered tree, if the map calls it absent or closed.
    #[crate::compiled_once]
    async fn confirmed(
        &self,
        key: &[u8],
        mut found: Result<CertifiedValue, ClientError>,
    ) -> Result<CertifiedValue, ClientError> {
        let rules = &self.shared.rules;
        if let Ok(absence) = &mut found
            && let Some(page) = take_confirmation(absence, key, rules)
        {
            return Ok(value_in(page, found.ok(), rules));
        }

        let is_unsure = match &found {
            Ok(value) => value.may_be_closed(rules),
            Err(error) => error.is_closed_key(),
        };
        if !is_unsure {
            return found;
        }

        let query = Query::Get(Bytes::copy_from_slice(key), None);
        match self.query(query).await {
            Ok(page) => Ok(value_in(page, found.ok(), rules)),
            Err(error) if error.is_closed_key() || error.is_not_current() => Err(error),
            // A custom transport need not support queries.
            Err(_) if self.shared.known_members().transport.doors().is_empty() => found,
            Err(error) => Err(found.err().unwrap_or(error)),
        }
    }
}
