//! What the ledger holds under a key, proved from the genesis document on.
//!
//! Source: `docs/use/proofs.md`. In: a key. Out: its value or absence, with the offline proof.
//! Holds: nothing of an answer is believed but what its proof shows; one member alone does not
//! settle that a key is absent, or that it holds what it did at a height below the known one.
//! Elsewhere: what a proof shows (`rules`), who is asked when (`hedge`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::hedge::{Hedge, is_no};
use super::rules::{Shown, check_proof, unproved};
use super::{Api, AskError, Client, ClientError, Members, Shared};
use crate::api::{Problem, Value};
use crate::blocks::Genesis;
use crate::blocks::proof::Proof;
use crate::committee::{Height, Sizes};
use crate::crypto::Digest;

/// What the ledger held under a key at a certified height.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertifiedValue {
    /// The value; none where the key is proved absent.
    pub value: Option<Bytes>,
    /// The height after which it was so.
    pub height: Height,
    /// The root of the application's map there.
    pub state_root: Digest,
    /// Shows the same to anybody who has the genesis document, offline: see [`check_proof`].
    pub proof: Proof,
}

/// What a member proved of one certified state.
pub(super) trait Proved {
    /// The height of that state.
    fn height(&self) -> Height;

    /// Whether it lacks something that a later state may have, so that all members are asked.
    fn has_absence(&self) -> bool;
}

impl Proved for CertifiedValue {
    fn height(&self) -> Height {
        self.height
    }

    fn has_absence(&self) -> bool {
        self.value.is_none()
    }
}

impl Proved for Vec<CertifiedValue> {
    fn height(&self) -> Height {
        self.first().map_or(Height(0), Proved::height)
    }

    fn has_absence(&self) -> bool {
        self.iter().any(Proved::has_absence)
    }
}

impl CertifiedValue {
    /// What `proof` shows of `key`, as `check` judges it.
    fn of(
        proof: Option<Proof>,
        key: &[u8],
        check: impl Fn(&Proof) -> Result<Shown, ClientError>,
    ) -> Result<Self, AskError> {
        let bad = |reason: &str| AskError::Malformed(reason.to_owned());
        let proof = proof.ok_or_else(|| bad("it holds no proof"))?;
        match check(&proof).map_err(|error| bad(&error.to_string()))? {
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
            }),
            Shown::State { .. } | Shown::Transaction(_) => {
                Err(bad("its proof is of something else"))
            }
        }
    }
}

/// Has members `prove` what the ledger holds until one does, at `known` or above where there is
/// such a proof. Where all who answer refuse, gives what they say.
pub(super) async fn read<T: Proved, F>(
    (hedge, limit, known): (&Hedge, Duration, Height),
    prove: impl Fn(usize, Duration) -> F,
) -> Result<T, Vec<AskError>>
where
    F: Future<Output = Result<T, AskError>>,
{
    let start = Instant::now();
    let first = hedge.first(limit, &prove).await.map(|(_, found)| found);
    match &first {
        Ok(found) if !found.has_absence() && found.height() >= known => {
            return first.map_err(|heard| vec![heard]);
        }
        Err(heard) if !is_no(heard) => return first.map_err(|heard| vec![heard]),
        // It was so at that height for certain; another member may prove a later one. And one that
        // refuses alone decides nothing.
        Ok(_) | Err(_) => {}
    }
    // A refusal is an answer too: whoever is silent is waited for no longer.
    let settle = |member, limit| {
        let answer = prove(member, limit);
        async move {
            match answer.await {
                Err(error) if !is_no(&error) => Err(error),
                told => Ok(told),
            }
        }
    };
    let left = limit.saturating_sub(start.elapsed());
    // Any n − f have a correct one that stored whatever is durable: absence needs no more of them.
    let enough = match &first {
        Ok(found) if found.height() >= known => hedge.count() - Sizes::of(hedge.count()).f,
        Ok(_) | Err(_) => hedge.count(),
    };
    let answers = hedge.until(enough, left, settle).await;
    let answers = answers.into_iter().flatten();
    let (mut proved, mut refused) = (Vec::new(), Vec::new());
    for answer in answers {
        match answer {
            Ok(found) => proved.push(found),
            Err(heard) => refused.push(heard),
        }
    }
    match first {
        Ok(found) => proved.push(found),
        Err(heard) if refused.is_empty() => refused.push(heard),
        Err(_) => {} // Who refused was asked again.
    }
    let newest = proved.into_iter().max_by_key(Proved::height);
    newest.ok_or(refused)
}

impl Members {
    /// What the ledger of `genesis` holds under `key`, from the first member that proves it.
    ///
    /// Errors: as [`Members::ask`]; [`AskError::Malformed`] where a proof does not hold.
    pub async fn certified(
        &self,
        key: &[u8],
        genesis: &Genesis,
    ) -> Result<CertifiedValue, AskError> {
        let question = |api: Api, limit| async move { api.value(key, true, limit).await };
        self.certified_by((key, genesis), question).await
    }

    /// As [`Members::certified`], and `question` asks a member for the key with its proof.
    pub(crate) async fn certified_by<F>(
        &self,
        (key, genesis): (&[u8], &Genesis),
        question: impl Fn(Api, Duration) -> F,
    ) -> Result<CertifiedValue, AskError>
    where
        F: Future<Output = Result<Value, AskError>>,
    {
        let prove = |member: usize, limit| {
            let answer = question(self.doors[member].clone(), limit);
            let check = |proof: &Proof| check_proof(proof, genesis);
            async move { CertifiedValue::of(answer.await?.proof, key, check) }
        };
        let found = read((&self.hedge, self.limit, Height(0)), prove).await;
        found.map_err(|heard| heard.into_iter().next().unwrap_or(AskError::Silent))
    }
}

impl Client {
    /// What the ledger holds under `key`, proved from the genesis document on.
    ///
    /// A member proves its newest certified state: what [`Client::submit`] told to be
    /// [durable](crate::api::Wait::Durable) may be missing for a moment. Where one member shows a
    /// state below the height that the client knows, all are asked and the newest counts.
    ///
    /// Errors: [`ClientError::Unproved`] where the client's [`Rules`](super::Rules) hold no genesis
    /// document, or a member's proof does not hold; [`ClientError::Refused`] where f + 1 members
    /// say so; else [`ClientError::TimedOut`] or [`ClientError::Unreachable`].
    pub async fn get(&self, key: &[u8]) -> Result<CertifiedValue, ClientError> {
        let Shared {
            transport, rules, ..
        } = &*self.shared;
        self.read_from(self.shared.present(), |member, limit| async move {
            let answer = transport.value(member, key, true, limit).await?;
            CertifiedValue::of(answer.proof, key, |proof| rules.check_proof(proof))
        })
        .await
    }

    /// [`Client::get`] of each of `keys`, in their order, and far cheaper: about a hundred share a
    /// request and a certificate. Later ones may be of a later state than earlier ones.
    ///
    /// Errors: as [`Client::get`], for the first key that fails.
    pub async fn get_many(&self, keys: &[Bytes]) -> Result<Vec<CertifiedValue>, ClientError> {
        let Shared {
            transport, rules, ..
        } = &*self.shared;
        let (mut found, mut is_offered) = (Vec::with_capacity(keys.len()), true);
        while let keys @ [first, ..] = &keys[found.len()..] {
            if is_offered {
                let several = self.read_from(self.shared.present(), |member, limit| async move {
                    let proofs = transport.proofs(member, keys, limit).await?;
                    let value = |(proof, key): (_, &Bytes)| {
                        let check = |proof: &Proof| rules.check_proof(proof);
                        CertifiedValue::of(Some(Proof::State(proof)), key, check)
                    };
                    let values = proofs.each(keys).zip(keys).map(value);
                    let values = values.collect::<Result<Vec<_>, _>>()?;
                    let none = || AskError::Malformed("it holds no proof".into());
                    (!values.is_empty()).then_some(values).ok_or_else(none)
                });
                match several.await {
                    Ok(several) => found.extend(several),
                    // Members of an earlier release know one key at a time.
                    Err(_) => is_offered = false,
                }
            } else {
                found.push(self.get(first).await?);
            }
        }
        Ok(found)
    }

    /// What a member can `prove`, asked as [`Client::get`] describes for the height `known`.
    pub(super) async fn read_from<T: Proved, F>(
        &self,
        known: Height,
        prove: impl Fn(usize, Duration) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let (shared, start) = (&self.shared, Instant::now());
        let none = || unproved("a read is checked against the genesis document: take Rules::of");
        shared.rules.genesis().ok_or_else(none)?;
        let how = (&shared.hedge, shared.options.limit, known);
        let heard = match read(how, prove).await {
            Ok(found) => {
                // Later reads do not go back behind this one.
                shared.height.fetch_max(found.height().0, Ordering::Relaxed);
                return Ok(found);
            }
            Err(heard) => heard,
        };
        // Those that say the same.
        let count = |said: &Problem| {
            let is_same = |other: &&AskError| {
                is_no(other) && matches!(other, AskError::Problem(other) if other.code == said.code)
            };
            heard.iter().filter(is_same).count()
        };
        let refused = heard.iter().find_map(|heard| match heard {
            AskError::Problem(said) if count(said) > shared.rules.faults() => Some(said.clone()),
            AskError::Problem(_)
            | AskError::Broken(_)
            | AskError::Malformed(_)
            | AskError::Silent => None,
        });
        if let Some(problem) = refused {
            return Err(ClientError::Refused { problem });
        }
        let timed_out = |last| ClientError::TimedOut {
            after_ms: u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX),
            last,
        };
        Err(match heard.into_iter().next().unwrap_or(AskError::Silent) {
            AskError::Silent => timed_out("silence".into()),
            AskError::Broken(reason) => ClientError::Unreachable { reason },
            AskError::Malformed(reason) => ClientError::Unproved { reason },
            AskError::Problem(problem) => timed_out(problem.message),
        })
    }
}
