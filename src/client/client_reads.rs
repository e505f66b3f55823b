//! The verified reads of a [`Client`].
//!
//! They differ from those of `Members` in `read` because they share the client's state. They work
//! with any transport, and notice a state that is older than one that the client has seen.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use consortium_api::ProblemCode;
use tokio::time::Instant;

use crate::connect::challenge::Attested;
use crate::error::{timed_out, unproved};
use crate::read::certified::MAY_BE_CLOSED;
use crate::read::freshness::{Proved, Read, State, read};
use crate::read::prover::Request;
use crate::write::known_members::KnownMembers;
use crate::{AskError, CertifiedValue, Client, ClientError, Shared};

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
    ///
    /// It also fails for an absent key of `records`, which only `consortium-client` can tell from a
    /// closed one.
    pub async fn get(&self, key: &[u8]) -> Result<CertifiedValue, ClientError> {
        let found = self.shared.map_value(key).await?;
        if found.may_be_closed(&self.shared.rules) {
            return Err(unproved(MAY_BE_CLOSED));
        }
        Ok(found)
    }

    /// Returns the value of `key`, or `None` if the key does not exist.
    ///
    /// This is [`Client::get`] for a token that may read only a prefix. A value is always proved.
    /// But the members withhold from such a token the proof that a key is absent, and absence is
    /// then accepted if f + 1 members report it, or all members if the client knows fewer.
    ///
    /// # Errors
    ///
    /// Fails like [`Client::get`].
    pub async fn get_value(&self, key: &[u8]) -> Result<Option<Bytes>, ClientError> {
        match self.get(key).await {
            Err(error) if error.has_code(ProblemCode::ProofWithheld) => {
                self.shared.withheld_value(key, self.get(key)).await
            }
            found => Ok(found?.value),
        }
    }
}

impl Shared {
    /// Returns the current value of `key` in the Merkle map, which lacks closed keys.
    pub async fn map_value(&self, key: &[u8]) -> Result<CertifiedValue, ClientError> {
        let members = &self.known_members();
        let prove = |request| members.prover.certified(request, key);
        let state = State::Newest(self.known_height());
        self.read_from(members, state, prove).await
    }

    /// Returns `None` if enough members report that `key` is absent. Otherwise the key has just
    /// been written and has a proof now, so this runs `read_again`.
    pub async fn withheld_value(
        &self,
        key: &[u8],
        read_again: impl Future<Output = Result<CertifiedValue, ClientError>>,
    ) -> Result<Option<Bytes>, ClientError> {
        let members = self.members()?;
        let absence = members.agreed_absence(key, self.rules.faults(), self.known_height());
        match absence.await.map_err(|error| self.failed(error))? {
            Some(_) => Ok(None),
            None => Ok(read_again.await?.value),
        }
    }

    /// Requests a proof from several members, and returns the newest verified answer.
    pub async fn read_from<T: Proved, F>(
        &self,
        members: &KnownMembers,
        state: State,
        prove: impl Fn(Request) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Attested<T>, AskError>>,
    {
        let start = Instant::now();
        if self.rules.genesis().is_none() {
            return Err(unproved(
                "a verified read needs the genesis file; pass it to TrustRoot::of and create the \
                 client with the result",
            ));
        }

        let options = Read {
            hedge: &members.hedge,
            limit: self.options.limit,
            rules: &self.rules,
            state,
        };
        let errors = match read(options, prove).await {
            Ok(found) => {
                // Remember the height, so that later reads can detect an older state.
                self.height
                    .fetch_max(found.header().height.0, Ordering::Relaxed);
                return Ok(found);
            }
            Err(errors) => errors,
        };

        // A rejection counts only if f + 1 members give the same code.
        for error in &errors {
            if let AskError::Problem(problem) = error {
                let is_same = |other: &&AskError| {
                    other.is_rejection() && other.has_code(problem.code.clone())
                };
                let is_agreed = errors.iter().filter(is_same).count() > self.rules.faults();
                let is_final = error.is_proof_withheld() || error.has_code(ProblemCode::Closed);
                if is_agreed || error.is_access_denied() || is_final {
                    let problem = problem.clone();
                    return Err(ClientError::Refused { problem });
                }
            }
        }

        let first = errors.into_iter().next().unwrap_or(AskError::Silent);
        if let AskError::Problem(problem) = &first
            && !first.is_not_current()
        {
            return Err(timed_out(start.elapsed(), &problem.message));
        }
        Err(first.into_client_error(start.elapsed()))
    }
}
