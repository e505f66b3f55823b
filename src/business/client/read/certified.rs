//! Reads the value of a key with a proof that leads back to the genesis file.
//!
//! The client trusts nothing in a response except what its proof shows. The `freshness` module
//! decides how many members are asked and which response is used.

use bytes::Bytes;
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use consortium_crypto::Digest;

use super::freshness::{Proved, Read, State, read};
use super::prover::{Prover, Request};
use crate::connect::challenge::Attested;
use crate::error::malformed;
use crate::verify::trust_root::{Shown, TrustRoot};
use crate::{AskError, ClientError, Members};

/// The value of a key at a certified height, verified against the genesis file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertifiedValue {
    /// The value, or `None` if the proof shows that the key does not exist.
    pub value: Option<Bytes>,
    /// The height of the state that was read.
    pub height: Height,
    /// The root of the application's Merkle map at that height.
    pub state_root: Digest,
    /// The proof, which anyone who has the genesis file can verify offline with
    /// [`check_proof`](crate::check_proof), unless [short proofs](TrustRoot::with_short_proofs)
    /// were asked for.
    pub proof: Proof,
    /// The member's proof that confirms an absence, until `take_confirmation` verifies it.
    pub(super) record_map: Option<String>,
}

impl Proved for CertifiedValue {
    fn proof(&self) -> &Proof {
        &self.proof
    }
}

impl CertifiedValue {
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
    /// [`is_not_current`](AskError::is_not_current).
    pub async fn certified(
        &self,
        key: &[u8],
        rules: &TrustRoot,
    ) -> Result<CertifiedValue, AskError> {
        let members = self.current();
        let prover = &Prover::of(&members.apis, rules.clone());
        let prove = |request| prover.certified(request, key);
        let found = members.read(rules, State::Newest(Height(0)), prove);
        self.confirmed(key, found.await, rules).await
    }

    /// Requests a proof from several members, and returns the newest verified answer.
    pub(crate) async fn read<T: Proved, F>(
        &self,
        rules: &TrustRoot,
        state: State,
        prove: impl Fn(Request) -> F,
    ) -> Result<T, AskError>
    where
        F: Future<Output = Result<Attested<T>, AskError>>,
    {
        let options = Read {
            hedge: &self.hedge,
            limit: self.limit,
            rules,
            state,
        };
        let found = read(options, prove).await;
        found.map_err(|errors| errors.into_iter().next().unwrap_or(AskError::Silent))
    }
}
