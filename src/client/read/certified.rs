//! Reads the value of a key with a proof that leads back to the genesis file.
//!
//! The client trusts nothing in a response except what its proof shows. The `freshness` module
//! decides how many members are asked and which response is used.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{CLOSED_CODE, Condition};
use consortium_blocks::Genesis;
use consortium_blocks::proof::Proof;
use consortium_committee::Height;
use consortium_crypto::Digest;
use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::freshness::{Proved, Read, State, read};
use super::prover::Prover;
use crate::error::{malformed, timed_out, unproved};
use crate::verify::trust_root::{Shown, TrustRoot};
use crate::write::link::Link;
use crate::{AskError, Client, ClientError, Members};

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
    /// `None` if the value is known to be current. Otherwise the value may be out of date, and this
    /// is the age of the block that it was read from. That happens if the client has several
    /// members' addresses but fewer than f + 1 responded. It also happens if the client has only
    /// one address and that member has lost contact with a quorum.
    pub stale_for: Option<Duration>,
}

/// How long a member may take to say whether it is in contact with a quorum.
const CONTACT_LIMIT: Duration = Duration::from_secs(2);

/// How many absent keys [`Client::get_many`] confirms concurrently.
const CONFIRMED_AT_ONCE: usize = 8;

impl Proved for CertifiedValue {
    fn proof(&self) -> &Proof {
        &self.proof
    }

    fn set_stale_for(&mut self, age: Duration) {
        self.stale_for = Some(age);
    }
}

/// The values of several keys, all read from the same state. The list is never empty.
struct Several(Vec<CertifiedValue>);

impl Proved for Several {
    fn proof(&self) -> &Proof {
        &self.0[0].proof
    }

    fn set_stale_for(&mut self, age: Duration) {
        self.0.iter_mut().for_each(|value| value.set_stale_for(age));
    }
}

impl CertifiedValue {
    /// Verifies `proof` with the closure `check`, and returns the proved value of `key`.
    #[doc(hidden)]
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
                stale_for: None,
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
        member: usize,
        key: &[u8],
        limit: Duration,
    ) -> Result<CertifiedValue, AskError> {
        let proof = self.value(member, key, limit).await?;
        CertifiedValue::of(proof, key, |proof| self.rules.check_proof(proof))
    }
}

impl Members {
    /// Returns the value of `key` in the ledger of `genesis`. It collects proofs from f + 1 members
    /// and uses the newest. See [`CertifiedValue::stale_for`] for what happens if fewer answer.
    ///
    /// # Errors
    ///
    /// Fails like [`Members::ask`], and with [`AskError::Malformed`] if a proof is invalid and no
    /// member gives a valid one.
    pub async fn certified(
        &self,
        key: &[u8],
        genesis: &Genesis,
    ) -> Result<CertifiedValue, AskError> {
        let rules = TrustRoot::of(genesis).map_err(malformed)?;
        self.certified_by(key, &rules).await
    }

    /// Like [`Members::certified`], but fetches only the committee changes that `rules` lacks.
    ///
    /// # Errors
    ///
    /// Fails like [`Members::certified`].
    pub async fn certified_by(
        &self,
        key: &[u8],
        rules: &TrustRoot,
    ) -> Result<CertifiedValue, AskError> {
        let members = self.current();
        let prover = &Prover::of(&members.apis, rules.clone());
        let prove = |member, limit| prover.certified(member, key, limit);
        let found = members.read(rules.faults(), State::Newest(Height(0)), prove);
        self.confirmed(key, found.await, rules).await
    }

    /// Requests a proof from several members, and returns the newest verified answer.
    pub(crate) async fn read<T: Proved, F>(
        &self,
        faults: usize,
        state: State,
        prove: impl Fn(usize, Duration) -> F,
    ) -> Result<T, AskError>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let options = Read {
            hedge: &self.hedge,
            limit: self.limit,
            faults,
            state,
        };
        let is_in_contact = |member: usize| self.apis[member].is_ready(CONTACT_LIMIT);
        let found = read(options, prove, is_in_contact).await;
        found.map_err(|errors| errors.into_iter().next().unwrap_or(AskError::Silent))
    }
}

impl Link {
    async fn is_in_contact(&self, member: usize) -> bool {
        if let Some(api) = self.transport.doors().get(member) {
            return api.is_ready(CONTACT_LIMIT).await;
        }

        self.transport.status(member).await.is_ok_and(|status| {
            let has_quorum = u64::from(status.views.reachable) >= status.order.quorum;
            has_quorum && status.views.condition == Condition::Live
        })
    }
}

impl Client {
    /// Returns the value of `key`, verified against the genesis file. It collects proofs from f + 1
    /// members and uses the newest. See [`CertifiedValue::stale_for`] for what happens if fewer
    /// answer.
    ///
    /// If that state is older than one that this client has seen, all members are asked. A write
    /// that [`Client::submit`] has just reported may still be missing for a moment.
    ///
    /// A token that may read only a prefix gets no proof for an absent key, so this method then
    /// fails with the code `proof_withheld`. Use [`Client::get_value`] with such a token.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unproved`] if the client's [`TrustRoot`] has no genesis file or no
    /// proof is valid, [`ClientError::Refused`] if f + 1 members reject the request or all deny
    /// access, and otherwise [`ClientError::TimedOut`] or [`ClientError::Unreachable`].
    pub async fn get(&self, key: &[u8]) -> Result<CertifiedValue, ClientError> {
        let link = &self.shared.link();
        let prove = |member, limit| link.prover.certified(member, key, limit);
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

            let prove = |member, limit| async move {
                let proofs = link.prover.proofs(member, keys, limit).await?;
                let value = |(proof, key): (_, &Bytes)| {
                    let check = |proof: &Proof| rules.check_proof(proof);
                    CertifiedValue::of(Some(Proof::State(proof)), key, check)
                };
                let values = proofs.each(keys).zip(keys).map(value);
                let values = values.collect::<Result<Vec<_>, _>>()?;
                if values.is_empty() {
                    return Err(malformed("it contains no proof"));
                }
                Ok(Several(values))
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

    pub(crate) fn newest_state(&self) -> State {
        State::Newest(self.shared.known_height())
    }

    /// Requests a proof from several members, and returns the newest verified answer.
    pub(crate) async fn read_from<T: Proved, F>(
        &self,
        link: &Link,
        state: State,
        prove: impl Fn(usize, Duration) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let shared = &self.shared;
        let start = Instant::now();
        if shared.rules.genesis().is_none() {
            return Err(unproved(
                "a verified read needs the genesis file; pass it to TrustRoot::of and create the \
                 client with the result",
            ));
        }

        let options = Read {
            hedge: &link.hedge,
            limit: shared.options.limit,
            faults: shared.rules.faults(),
            state,
        };
        let errors = match read(options, prove, |member| link.is_in_contact(member)).await {
            Ok(found) => {
                // Remember the height, so that later reads can detect an older state.
                shared
                    .height
                    .fetch_max(found.header().height.0, Ordering::Relaxed);
                return Ok(found);
            }
            Err(errors) => errors,
        };

        // A rejection counts only if f + 1 members give the same code.
        for error in &errors {
            if let AskError::Problem(problem) = error {
                let is_same =
                    |other: &&AskError| other.is_rejection() && other.has_code(&problem.code);
                let is_agreed = errors.iter().filter(is_same).count() > shared.rules.faults();
                let is_final = error.is_proof_withheld() || error.has_code(CLOSED_CODE);
                if is_agreed || error.is_access_denied() || is_final {
                    let problem = problem.clone();
                    return Err(ClientError::Refused { problem });
                }
            }
        }

        let first = errors.into_iter().next().unwrap_or(AskError::Silent);
        if let AskError::Problem(problem) = first {
            return Err(timed_out(start.elapsed(), problem.message));
        }
        Err(first.into_client_error(start.elapsed()))
    }
}
