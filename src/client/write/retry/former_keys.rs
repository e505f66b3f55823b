//! Recognises a retry whose first attempt was signed by a key that has since been replaced.
//!
//! The ledger remembers an id under the key that signed it, so it cannot recognise the retry.
//! Members therefore list the keys that have had the client's name, and the client looks each id up
//! under those keys before it signs. The list is cached, so a name that has had only one key needs
//! no further request. For other names, concurrent writes share one question whether their ids
//! are `unused`, and only an id that may be used is looked up by itself.
//!
//! The list has no proof. A member that added a key of its own could have a write skipped, and one
//! that left a key out could have it executed twice. The client therefore asks until 2f + 1 members
//! agree, and believes what f + 1 say. A refusal or an invalid response is no answer, and without
//! an answer the write is not signed.
//!
//! If the first attempt cannot be proved, as after pruning or a restore, the client asks about its
//! own operation with a probe that has the former key's sequence number.
//!
//! Invariants:
//! - A write is taken as executed only if f + 1 members list the key and one proves the
//!   transaction, or if f + 1 recognise a probe. Tested by
//!   `one_member_can_neither_skip_nor_block_nor_repeat_a_write`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{FormerKey, FormerKeys, IdOfKey, ProblemCode};
use consortium_committee::Sizes;
use consortium_crypto::PublicKey;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::decision::in_doubt;
use super::probe::{Execution, ProvedAttempt, Recalled};
use crate::connect::denial::Denials;
use crate::connect::gather::{Next, Patience, Plan, Response, gather};
use crate::error::timed_out;
use crate::write::ids::{ATTEMPTS_MAX, STALE_EPOCH_CODE, id_of_attempt};
use crate::write::known_members::KnownMembers;
use crate::write::safeguard::may_have_confidential_spaces;
use crate::{AskError, ClientError, Shared};

/// How long the list of a named key is cached. It can grow only if the key loses its name to
/// another one and then gets it back.
const NAMED_AGE: Duration = Duration::from_secs(60);
/// How long the client assumes that its key still has no name, which it can get at any moment.
const UNNAMED_AGE: Duration = Duration::from_secs(1);
/// The pause before the members are asked again, if none of them has responded.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The former keys that a client's clones share. It is locked while the members are asked.
pub(crate) type Cache = Mutex<Option<Cached>>;

pub(crate) struct Cached {
    keys: Vec<Listed>,
    /// Whether a correct member knows the name.
    is_complete: bool,
    expires_at: Instant,
}

#[derive(Clone, Copy)]
struct Listed {
    former: FormerKey,
    support: Support,
}

/// How well the members' answers support a claim that has no proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Support {
    /// A correct member makes it.
    Confirmed,
    /// Too few members have answered to either confirm or refute it.
    Open,
    /// No member makes it, or a correct one contradicts it.
    Refuted,
}

/// The answers of the members that have responded to one question.
pub(super) struct Poll<T> {
    answers: Vec<T>,
    /// The number of members whose word is enough: f + 1, or all if fewer are listed.
    needed: usize,
}

impl<T> Poll<T> {
    pub(super) fn support(&self, makes_claim: impl Fn(&T) -> bool) -> Support {
        let claims = self.answers.iter().filter(|answer| makes_claim(answer));
        let claims = claims.count();
        if claims >= self.needed {
            Support::Confirmed
        } else if claims == 0 || self.answers.len() - claims >= self.needed {
            Support::Refuted
        } else {
            Support::Open
        }
    }
}

/// What one member says about an id of a former key.
#[derive(PartialEq, Eq)]
enum Lookup {
    Proved(Box<ProvedAttempt>),
    /// It has executed, but its block is gone, or the client may not see or cannot verify it.
    Unproved,
    Absent,
}

impl Shared {
    /// Returns the transaction that a former key of this client's name has executed with `id`.
    /// Fails with [`in_doubt`] if there seems to be one, but that cannot be proved, and also if
    /// the list of keys is full, because it may then lack the one that has used `id`.
    pub(super) async fn attempt_of_former_key(
        self: &Arc<Self>,
        id: &str,
        start: Instant,
    ) -> Result<Option<ProvedAttempt>, ClientError> {
        let listed = self.former_keys(start).await?;
        for some in listed.chunks(IdOfKey::KEYS_MAX) {
            let keys = Vec::from_iter(some.iter().map(|listed| listed.former.key));
            if self.is_unused_by(keys, id, start).await {
                continue;
            }

            for Listed { former, support } in some {
                // This rare step has a large future.
                match Box::pin(self.last_attempt(former, id, start)).await? {
                    Some(attempt) if *support == Support::Confirmed => return Ok(Some(attempt)),
                    Some(_) => return Err(in_doubt()),
                    None => {}
                }
            }
        }

        if listed.len() >= FormerKeys::KEYS_MAX {
            let problem = FormerKeys::too_many();
            return Err(ClientError::Refused { problem });
        }
        Ok(None)
    }

    /// Returns the keys that may have had this client's name.
    pub async fn listed_keys(self: &Arc<Self>) -> Result<Vec<PublicKey>, ClientError> {
        let listed = self.former_keys(Instant::now()).await?;
        Ok(listed.iter().map(|listed| listed.former.key).collect())
    }

    /// Replaces the cached list, and returns whether the new one is known to have all former keys.
    pub(super) async fn refresh_former_keys(
        self: &Arc<Self>,
        start: Instant,
    ) -> Result<bool, ClientError> {
        let asked = self.ask_former_keys(start).await?;

        // As in `former_keys`, only a separate task may wait for the lock.
        let shared = Arc::clone(self);
        let store = async move { shared.former_keys.lock().await.insert(asked).is_complete };
        tokio::spawn(store).await.map_err(|_| ClientError::Closed)
    }

    /// Asks whether a former key has executed `operation` with `id`. Returns the answer that
    /// decides the write, and the key that it is about.
    pub(super) async fn recall_of_former_key(
        self: &Arc<Self>,
        id: &str,
        operation: &Bytes,
    ) -> Result<Option<(PublicKey, Recalled)>, ClientError> {
        // A rejected attempt decides least, because a later key may have tried again.
        let mut deciding = None;
        for key in self.listed_keys().await? {
            match self.probe(&key, id, operation.clone()).await? {
                Recalled::Same(outcome) => {
                    let is_done = Execution::of(&outcome).is_some_and(|first| first.is_done);
                    let answer = Some((key, Recalled::Same(outcome)));
                    if is_done {
                        return Ok(answer);
                    }
                    deciding = deciding.or(answer);
                }
                Recalled::Other => deciding = Some((key, Recalled::Other)),
                Recalled::Unknown => {}
            }
        }
        Ok(deciding)
    }

    /// Returns the attempt of `former` that has decided the write with `id`.
    async fn last_attempt(
        &self,
        former: &FormerKey,
        id: &str,
        start: Instant,
    ) -> Result<Option<ProvedAttempt>, ClientError> {
        for number in 1..=ATTEMPTS_MAX {
            let id = id_of_attempt(id, number);
            let Some(attempt) = self.look_up(former, &id, start).await? else {
                return Ok(None);
            };

            let result = attempt.submitted.result.as_ref();
            let code = result.map_or(0, |result| result.code);
            if code == STALE_EPOCH_CODE && may_have_confidential_spaces(self.rules.genesis()) {
                continue;
            }

            // A key that had lost the name was probably rejected for just that reason.
            let counts = code == 0 || attempt.submitted.height < former.until;
            return Ok(counts.then_some(attempt));
        }
        Ok(None)
    }

    async fn look_up(
        &self,
        former: &FormerKey,
        id: &str,
        start: Instant,
    ) -> Result<Option<ProvedAttempt>, ClientError> {
        let members = self.known_members();
        let prover = &members.prover.short();
        let ask = |member, limit| async move {
            match prover.attempt(member, former.key, id, limit).await {
                Ok(attempt) => Ok(Lookup::Proved(Box::new(attempt))),
                Err(error) if error.has_code(ProblemCode::NotFound) => Ok(Lookup::Absent),
                Err(error) if is_unproved(&error) => Ok(Lookup::Unproved),
                Err(error) => Err(error),
            }
        };

        let is_proved = |lookup: &Lookup| matches!(lookup, Lookup::Proved(_));
        let mut poll = self.poll(&members, start, ask, is_proved).await?;
        let support = poll.support(|lookup| *lookup == Lookup::Unproved);
        match poll.answers.pop() {
            Some(Lookup::Proved(attempt)) => Ok(Some(*attempt)),
            _ if support == Support::Refuted => Ok(None),
            _ => Err(in_doubt()),
        }
    }

    async fn former_keys(self: &Arc<Self>, start: Instant) -> Result<Vec<Listed>, ClientError> {
        let fresh = |cached: &Option<Cached>| {
            let cached = cached.as_ref()?;
            (Instant::now() < cached.expires_at).then(|| cached.keys.clone())
        };
        let unlocked = self.former_keys.try_lock().ok();
        if let Some(keys) = unlocked.and_then(|cached| fresh(&cached)) {
            return Ok(keys);
        }

        // A separate task holds the lock, so that a caller that is not polled cannot block others.
        let shared = Arc::clone(self);
        let task = tokio::spawn(async move {
            let mut cached = shared.former_keys.lock().await;
            if let Some(keys) = fresh(&cached) {
                return Ok(keys);
            }
            let asked = shared.ask_former_keys(start).await?;
            Ok(cached.insert(asked).keys.clone())
        });
        task.await.unwrap_or(Err(ClientError::Closed))
    }

    #[crate::compiled_once]
    async fn ask_former_keys(&self, start: Instant) -> Result<Cached, ClientError> {
        let members = self.known_members();
        let apis = members.transport.doors();
        let path = &format!("/v1/former-keys/{}", self.secret.public());
        let ask = |member: usize, limit| async move {
            // A custom transport has no HTTP addresses.
            let Some(api) = apis.get(member) else {
                return Ok(FormerKeys::default());
            };

            let mut listed: FormerKeys = api.get(path, limit).await?;
            listed.keys.truncate(FormerKeys::KEYS_MAX);
            listed.keys.sort_unstable();
            Ok(listed)
        };
        let poll = self.poll(&members, start, ask, |_| false).await?;

        let claimed = poll.answers.iter().flat_map(|answer| &answer.keys);
        let claimed: BTreeSet<FormerKey> = claimed.copied().collect();
        let listed = |former| Listed {
            support: poll.support(|answer| answer.keys.binary_search(&former).is_ok()),
            former,
        };
        let mut keys: Vec<Listed> = claimed.into_iter().map(listed).collect();
        keys.retain(|listed| listed.support != Support::Refuted);

        let is_known = poll.support(|answer| answer.name.is_some() || !answer.keys.is_empty());
        let is_complete = is_known == Support::Confirmed;

        let age = match poll.support(|answer| answer.name.is_some()) {
            Support::Confirmed => NAMED_AGE,
            Support::Open | Support::Refuted => UNNAMED_AGE,
        };
        let expires_at = Instant::now() + age;
        Ok(Cached {
            keys,
            is_complete,
            expires_at,
        })
    }

    /// Asks all members, until 2f + 1 of them agree or an answer `is_proved`, which is then the
    /// last one. Fails if no member answers in time, or if all deny access.
    pub(super) async fn poll<T: PartialEq, F>(
        &self,
        members: &KnownMembers,
        start: Instant,
        question: impl Fn(usize, Duration) -> F,
        is_proved: impl Fn(&T) -> bool,
    ) -> Result<Poll<T>, ClientError>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let listed = members.transport.members_count();
        let faults = self.rules.faults().max(Sizes::of(listed.max(1)).f);
        let needed = (faults + 1).min(listed).max(1);

        loop {
            let mut answers: Vec<T> = Vec::new();
            let mut denials = Denials::default();
            let mut last = AskError::Silent;
            let rule = |response: Response<T>| {
                match response.result {
                    Ok(answer) => answers.push(answer),
                    Err(error) if denials.note(&error) => {}
                    Err(error) => last = error,
                }
                let Some(newest) = answers.last() else {
                    return Next::AskAll(Patience::Full);
                };

                let agreeing = answers.iter().filter(|answer| *answer == newest).count();
                if is_proved(newest) || agreeing > 2 * faults {
                    Next::Done
                } else if agreeing + denials.count() + faults >= listed {
                    Next::AskAll(Patience::Brief)
                } else {
                    Next::AskAll(Patience::Long)
                }
            };
            gather(Plan::all(0..listed, self.time_left(start)), &question, rule).await;

            if !answers.is_empty() {
                return Ok(Poll { answers, needed });
            }
            if let Some(problem) = denials.of_all(listed) {
                return Err(ClientError::Refused { problem });
            }
            if self.time_left(start) < RETRY_PAUSE {
                return Err(without_answer(last, &denials, start));
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Returns whether a lookup has failed in a way that means that the transaction exists.
fn is_unproved(error: &AskError) -> bool {
    error.is_rejection()
        || error.has_code(ProblemCode::Forbidden)
        || matches!(error, AskError::Malformed(_))
}

fn without_answer(last: AskError, denials: &Denials, start: Instant) -> ClientError {
    if let AskError::Broken(reason) = last {
        let reason = denials.after(&reason);
        return ClientError::Unreachable { reason };
    }
    let last = format!("no member said whether a former key has used this id: {last}");
    timed_out(start.elapsed(), denials.after(&last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_needs_f_plus_one_members_to_be_confirmed_or_refuted() {
        for (answers, expected) in [
            (vec![true, true, false, false], Support::Confirmed),
            (vec![true, false, false], Support::Refuted),
            (vec![true, false], Support::Open),
            (vec![true], Support::Open),
            (vec![false], Support::Refuted),
            (vec![], Support::Refuted),
        ] {
            let poll = Poll { answers, needed: 2 };
            assert_eq!(poll.support(|says| *says), expected, "{:?}", poll.answers);
        }
    }
}
