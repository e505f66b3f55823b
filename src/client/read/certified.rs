//! Reads the value of a key with a proof that leads back to the genesis file.
//!
//! The client trusts nothing in a response except what its proof shows. The `freshness` module
//! decides how many members are asked and which response is used.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_application::{Service, offers};
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use consortium_crypto::Digest;

use super::freshness::{Proved, Read, State, read};
use super::prover::{Prover, Request};
use crate::connect::challenge::Attested;
use crate::connect::hedge::Hedge;
use crate::error::malformed;
use crate::verify::proof_file::is_of_map;
use crate::verify::trust_root::{Shown, TrustRoot};
use crate::{AskError, ClientError, Members};

/// Why an absence for which [`CertifiedValue::may_be_closed`] is true is not returned.
pub(crate) const MAY_BE_CLOSED: &str =
    "the key is absent or closed, and only the client of the ledger's application can tell which";

/// The value of a key at a certified height, verified against the genesis file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertifiedValue {
    /// The value, or `None` if the proof shows that the key does not exist.
    pub value: Option<Bytes>,
    /// The height of the state that was read.
    pub height: Height,
    /// The root of the application's state at that height.
    pub state_root: Digest,
    /// The proof, which anyone who has the genesis file can verify offline with
    /// [`check_proof`](crate::check_proof), unless [short proofs](TrustRoot::with_short_proofs)
    /// were asked for.
    pub proof: Proof,
    /// The member's proof that confirms an absence, which has not been verified.
    record_map: Option<String>,
}

impl Proved for CertifiedValue {
    fn proof(&self) -> &Proof {
        &self.proof
    }
}

impl CertifiedValue {
    /// Returns whether this is an absence that a query must confirm, because the Merkle map also
    /// lacks the keys that the members have dropped.
    pub fn may_be_closed(&self, rules: &TrustRoot) -> bool {
        let application = rules
            .genesis()
            .map(|genesis| genesis.parameters.application_name());
        self.value.is_none()
            && is_of_map(&self.proof)
            && application.is_some_and(|name| offers(name, Service::Queries))
    }

    /// Verifies `proof` with the closure `check`, and returns the proved value of `key`.
    pub fn of(
        proof: Option<Proof>,
        key: &[u8],
        check: impl Fn(&Proof) -> Result<Shown, ClientError>,
    ) -> Result<Self, AskError> {
        let proof = proof.ok_or_else(|| malformed("it contains no proof"))?;
        match check(&proof).map_err(malformed)? {
            Shown::State {
                key: proved,
                value,
                height,
                root,
                ..
            } if proved == key => Ok(Self {
                value,
                height,
                state_root: root,
                proof,
                record_map: None,
            }),
            Shown::State { .. } | Shown::Transaction(_) => Err(malformed(
                "the member responded, but its proof does not match the request",
            )),
        }
    }
}

/// Removes the unverified proof of a query that came with `absence`, and returns it.
pub fn take_query_proof(absence: &mut CertifiedValue) -> Option<Proof> {
    let map = const_hex::decode(absence.record_map.take()?).ok()?;
    let Proof::State(mut proof) = absence.proof.clone() else {
        return None;
    };
    proof.key = Bytes::new();
    proof.map = map.into();
    Some(Proof::State(proof))
}

/// Returns the `value` that the caller has computed from the verified `proof` of a query.
pub fn value_of_query(value: Option<Bytes>, proof: Proof) -> CertifiedValue {
    CertifiedValue {
        value,
        height: proof.header().height,
        state_root: proof.header().state.unwrap_or_default(),
        proof,
        record_map: None,
    }
}

impl Prover {
    /// Requests the value of `key` from one member, and verifies its proof.
    pub(crate) async fn certified(
        &self,
        request: Request,
        key: &[u8],
    ) -> Result<Attested<CertifiedValue>, AskError> {
        let check = |proof: &Proof| self.rules.check_proof(proof);
        let found = self.value(request, key).await?;
        let mut found = found.try_map(|proof| CertifiedValue::of(proof, key, check))?;
        if found.answer.may_be_closed(&self.rules) {
            found.answer.record_map = found.record_map.take();
        }
        Ok(found)
    }
}

impl Members {
    /// Returns the current value of `key` in the ledger of `rules`.
    ///
    /// # Errors
    ///
    /// Fails like [`Members::ask`], and with [`AskError::Malformed`] if a proof is invalid and no
    /// member gives a valid one. If no quorum confirms the value, the error
    /// [`is_not_current`](AskError::is_not_current). Up to format 6, it also fails for an absent
    /// key of `records`, which only `consortium-client` can tell from a closed one.
    pub async fn certified(
        &self,
        key: &[u8],
        rules: &TrustRoot,
    ) -> Result<CertifiedValue, AskError> {
        let found = ProofReader::new(self, rules).map_value(key).await?;
        if found.may_be_closed(rules) {
            return Err(malformed(MAY_BE_CLOSED));
        }
        Ok(found)
    }
}

/// The current members, as one read of proofs uses them.
pub struct ProofReader {
    /// Requests a proof from one member.
    pub prover: Prover,
    /// Chooses the members.
    pub hedge: Arc<Hedge>,
    limit: Duration,
}

impl ProofReader {
    /// Begins a read whose proofs are verified against `rules`.
    pub fn new(members: &Members, rules: &TrustRoot) -> Self {
        let members = members.current();
        Self {
            prover: Prover::of(&members.apis, rules.clone()),
            hedge: members.hedge,
            limit: members.limit,
        }
    }

    /// Returns the current value of `key`, without confirming an absence from a Merkle map.
    pub async fn map_value(&self, key: &[u8]) -> Result<CertifiedValue, AskError> {
        let prove = |request| self.prover.certified(request, key);
        self.read(State::Newest(Height(0)), prove).await
    }

    /// Requests a proof from several members, and returns the newest verified answer.
    pub async fn read<T: Proved, F>(
        &self,
        state: State,
        prove: impl Fn(Request) -> F,
    ) -> Result<T, AskError>
    where
        F: Future<Output = Result<Attested<T>, AskError>>,
    {
        let options = Read {
            hedge: &self.hedge,
            limit: self.limit,
            rules: &self.prover.rules,
            state,
        };
        let found = read(options, prove).await;
        found.map_err(|errors| errors.into_iter().next().unwrap_or(AskError::Silent))
    }
}
