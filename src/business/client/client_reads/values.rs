//! Reads the values of single keys.

use bytes::Bytes;
use consortium_api::ProblemCode;
use consortium_records::Query;

use crate::{CertifiedValue, Client, ClientError};

impl Client {
    /// Returns the current value of `key`, verified against the genesis file.
    ///
    /// A write that [`Client::submit`] has reported only as ordered or executed may still be
    /// missing for a moment.
    ///
    /// A token that may read only a prefix gets no proof for an absent key, so this method then
    /// fails with the code `proof_withheld`. Use [`Client::get_value`] with such a token.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unproved`] if the client's [`crate::TrustRoot`] has no
    /// genesis file or no proof is valid, [`ClientError::Refused`] if f + 1 members reject the
    /// request or all deny access, [`ClientError::NotCurrent`] if no quorum confirms the value, and
    /// otherwise [`ClientError::TimedOut`] or [`ClientError::Unreachable`].
    pub async fn get(&self, key: &[u8]) -> Result<CertifiedValue, ClientError> {
        let link = &self.shared.link();
        let prove = |request| link.prover.certified(request, key);
        let found = self.read_from(link, self.newest_state(), prove).await;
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
            Err(ClientError::Refused { problem }) if problem.code == ProblemCode::ProofWithheld => {
            }
            Err(error) if error.is_closed_key() => return self.closed_value(key, error).await,
            found => return Ok(found?.value),
        }

        let members = self.members()?;
        let shared = &self.shared;
        let absence = members.agreed_absence(key, shared.rules.faults(), shared.known_height());
        match absence.await.map_err(|error| self.failed(error))? {
            Some(_) => Ok(None),
            // The key has just been written, so it has a proof now.
            None => Ok(self.get(key).await?.value),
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
            && let Some(page) = absence.take_confirmation(key, rules)
        {
            return Ok(CertifiedValue::of_page(page, found.ok(), rules));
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
            Ok(page) => Ok(CertifiedValue::of_page(page, found.ok(), rules)),
            Err(error) if error.is_closed_key() || error.is_not_current() => Err(error),
            // A custom transport need not support queries.
            Err(_) if self.shared.link().transport.doors().is_empty() => found,
            Err(error) => Err(found.err().unwrap_or(error)),
        }
    }
}
