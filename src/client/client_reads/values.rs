//! Reads the values of single keys.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::StateProofs;
use consortium_application::records::{Query, digest_in};
use consortium_blocks::proof::Proof;
use futures_util::future::try_join_all;

use crate::connect::denial::PROOF_WITHHELD;
use crate::error::{invalid, malformed};
use crate::read::freshness::Answer;
use crate::write::forgettable::NO_SPACE;
use crate::{
    AskError, CertifiedValue, Client, ClientError, Forgettable, Proved, StaleReason, TrustRoot,
};

/// How many absent keys [`Client::get_many`] confirms concurrently.
const CONFIRMED_AT_ONCE: usize = 8;

/// The values of several keys, all read from the same state. The list is never empty.
struct Several(Vec<CertifiedValue>);

impl Several {
    /// Verifies `proofs`, which cover some keys from the start of `keys`.
    fn of(proofs: StateProofs, keys: &[Bytes], rules: &TrustRoot) -> Result<Self, AskError> {
        let value = |(proof, key): (_, &Bytes)| {
            let check = |proof: &Proof| rules.check_proof(proof);
            CertifiedValue::of(Some(Proof::State(proof)), key, check)
        };
        let values = proofs.each(keys).zip(keys).map(value);
        let values = values.collect::<Result<Vec<_>, _>>()?;
        if values.is_empty() {
            return Err(malformed("it contains no proof"));
        }
        Ok(Self(values))
    }
}

impl Proved for Several {
    fn proof(&self) -> &Proof {
        &self.0[0].proof
    }

    fn set_stale_for(&mut self, age: Duration) {
        self.0.iter_mut().for_each(|value| value.set_stale_for(age));
    }
}

impl Answer for Several {
    fn set_stale_reason(&mut self, reason: StaleReason) {
        for value in &mut self.0 {
            value.set_stale_reason(reason);
        }
    }
}

impl Client {
    /// Returns the current value of `key`, verified against the genesis file. See
    /// [`CertifiedValue::stale_for`] for what happens if no quorum confirms that it is current.
    ///
    /// A write that [`Client::submit`] has reported only as ordered or executed may still be
    /// missing for a moment.
    ///
    /// A token that may read only a prefix gets no proof for an absent key, so this method then
    /// fails with the code `proof_withheld`. Use [`Client::get_value`] with such a token.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unproved`] if the client's [`TrustRoot`] has no
    /// genesis file or no proof is valid, [`ClientError::Refused`] if f + 1 members reject the
    /// request or all deny access, and otherwise [`ClientError::TimedOut`] or
    /// [`ClientError::Unreachable`].
    pub async fn get(&self, key: &[u8]) -> Result<CertifiedValue, ClientError> {
        let link = &self.shared.link();
        let prove = |request| link.prover.certified(request, key);
        let found = self.read_from(link, self.newest_state(), prove).await;
        self.confirmed(key, found).await
    }

    /// Reads several keys like [`Client::get`], and returns their values in the same order.
    ///
    /// This is much cheaper than separate calls, because about a hundred keys share one request and
    /// one certificate. It is not an atomic snapshot: later keys may be read from a newer state. On
    /// a ledger that runs `records`, each absent key takes one more request.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`], at the first key that cannot be read.
    pub async fn get_many(&self, keys: &[Bytes]) -> Result<Vec<CertifiedValue>, ClientError> {
        let link = &self.shared.link();
        let rules = &self.shared.rules;
        let mut found = Vec::with_capacity(keys.len());
        let mut is_offered = true;

        while let keys @ [first, ..] = &keys[found.len()..] {
            if !is_offered {
                found.push(self.get(first).await?);
                continue;
            }

            let prove = |request| async move {
                let found = link.prover.proofs(request, keys).await?;
                found.try_map(|proofs| Several::of(proofs, keys, rules))
            };

            match self.read_from(link, self.newest_state(), prove).await {
                Ok(Several(several)) => {
                    let mut several = several.into_iter();
                    for keys in keys[..several.len()].chunks(CONFIRMED_AT_ONCE) {
                        let mut reads = Vec::new();
                        for (key, value) in keys.iter().zip(&mut several) {
                            reads.push(self.confirmed(key, Ok(value)));
                        }
                        found.extend(try_join_all(reads).await?);
                    }
                }
                Err(error) if error.is_closed_key() => found.push(self.get(first).await?),
                // Members of earlier releases can prove only one key per request.
                Err(_) => is_offered = false,
            }
        }

        Ok(found)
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
            Err(ClientError::Refused { problem }) if problem.code == PROOF_WITHHELD => {}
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

    /// Reads `key` in a forgettable space. The salted digest on the ledger is verified as in
    /// [`Client::get`], and the downloaded value is checked against that digest.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`], and with [`ClientError::Refused`] if no member has the value or
    /// the key is not in a forgettable space.
    pub async fn get_forgettable(&self, key: &[u8]) -> Result<Forgettable, ClientError> {
        let page = self.query(Query::Get(Bytes::copy_from_slice(key), None));
        let entry = page.await?.answer.entries.pop();
        let version = entry.and_then(|entry| entry.version);
        let stored = match version.map(|version| (version.value, version.is_forgotten)) {
            Some((Some(_), true)) => return Ok(Forgettable::Forgotten),
            Some((Some(stored), false)) if digest_in(&stored).is_some() => stored,
            Some((Some(_), false)) => return Err(invalid(NO_SPACE)),
            Some((None, _)) | None => return Ok(Forgettable::Absent),
        };

        let value = self.members()?.forgettable(key, &stored).await;
        let value = value.map_err(|error| self.failed(error))?;
        Ok(value.map_or(Forgettable::Forgotten, Forgettable::Value))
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
            Err(error) if error.is_closed_key() => Err(error),
            // A custom transport need not support queries.
            Err(_) if self.shared.link().transport.doors().is_empty() => found,
            Err(error) => Err(found.err().unwrap_or(error)),
        }
    }
}
